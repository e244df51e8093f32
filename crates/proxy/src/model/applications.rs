//! Keeps the routes of an application while it has no containers.
//!
//! Each routed port of a service gets a placeholder: an instance that is never healthy. Its requests then get the status
//! 503, instead of reaching another service with a shorter route.

use std::collections::BTreeMap;

use corediscover_catalog::applications::ServiceRoutes;
use corediscover_catalog::network::OUTSIDE_CLIENT;
use corediscover_registration::application::TAG;

use super::groups::{InstanceId, Member, Services};
use super::instance::Instance;

/// Adds the placeholders to the catalog's services.
pub(crate) fn with_placeholders(
    mut services: Services,
    routes: &BTreeMap<String, ServiceRoutes>,
) -> Services {
    for (service, ServiceRoutes { tags, address }) in routes {
        for (position, (&port, tags)) in tags.iter().enumerate() {
            let placeholder = Instance {
                id: format!("{service}:{port}"),
                address: address.unwrap_or(OUTSIDE_CLIENT).to_string(),
                port,
                tags: tags.iter().cloned().chain([TAG.to_owned()]).collect(),
                ..Instance::default()
            };
            // The registrator names the ports of a container in the same way.
            let name = if position == 0 { service.clone() } else { format!("{service}-{port}") };
            let instances = services.entry(name).or_default();
            *instances = instances.iter().cloned().chain([placeholder]).collect();
        }
    }
    services
}

/// Whether a member is a placeholder at a stable address. The kernel forwards that address to any running container,
/// even before its first health check or while its agent is away, and otherwise refuses the connection.
pub(super) fn is_stable_address(id: &InstanceId, member: &Member) -> bool {
    id.node.is_empty() && member.address.ip() != OUTSIDE_CLIENT
}
