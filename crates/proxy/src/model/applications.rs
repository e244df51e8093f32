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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ServiceRoutes, with_placeholders};
    use crate::model::tests::{services, settings, tagged};
    use crate::model::{Grace, Instance, groups};

    #[test]
    fn route_stays_without_replicas_and_prefers_them_to_the_stable_address() {
        let replica = |healthy| Instance { healthy, ..tagged(&["corediscover-app", "urlprefix-a.test/"]) };
        for (instances, address, wanted) in [
            (vec![], None, ""),
            (vec![], Some([10, 188, 0, 63]), "10.188.0.63:80"),
            (vec![replica(false)], Some([10, 188, 0, 63]), "10.188.0.63:80"),
            (vec![replica(true)], Some([10, 188, 0, 63]), "10.0.0.1:80"),
        ] {
            let routes = ServiceRoutes {
                tags: [(80, ["urlprefix-a.test/".to_owned()].into())].into(),
                address: address.map(Into::into),
            };
            let all =
                with_placeholders(services(&[("a-web", instances)]), &[("a-web".to_owned(), routes)].into());
            let mut found = groups(&all, &settings()).groups;
            Grace::default().apply(&all, &mut found, Duration::ZERO);
            let served = found["a.test"].members.values().filter(|member| member.healthy);
            assert_eq!(served.map(|member| member.address.to_string()).collect::<String>(), wanted);
        }
    }
}
