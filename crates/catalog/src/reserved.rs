//! Reserved ids and names, which have an owner even while no row uses them. A caller needs write access to
//! the owner to use one.
//!
//! Consul compares ids case-insensitively, and its clients may too, so case variants are also reserved.

use crate::acl::Resource;
use crate::health::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use crate::state::{CONSUL_SERVICE, Catalog, SERF_HEALTH};
use crate::sync::{GOSSIP_PORT_CHECK, STORAGE_CHECK};

/// Whether the cluster itself writes the check with this id for its members, so that no agent can run such a check.
pub fn is_built_in_check(check_id: &str) -> bool {
    [SERF_HEALTH, GOSSIP_PORT_CHECK, STORAGE_CHECK].contains(&check_id)
}

/// The resource on which a caller needs write access to give this id to a check of `service_id` on `node`.
pub fn owner_of_check<'a>(node: &'a str, check_id: &str, service_id: &str) -> Option<Resource<'a>> {
    let is = |reserved: &str| check_id.eq_ignore_ascii_case(reserved);
    if is(STORAGE_CHECK) {
        return Some(Resource::Service(CONSUL_SERVICE));
    }
    let is_foreign_maintenance =
        check_id.split_at_checked(SERVICE_MAINTENANCE_PREFIX.len()).is_some_and(|(prefix, id)| {
            prefix.eq_ignore_ascii_case(SERVICE_MAINTENANCE_PREFIX) && id != service_id
        });
    (is(SERF_HEALTH) || is(GOSSIP_PORT_CHECK) || is(NODE_MAINTENANCE) || is_foreign_maintenance)
        .then_some(Resource::Node(node))
}

/// The service names, besides `name`, on which a caller needs write access to register this instance.
///
/// Names that differ in case are one service in DNS and in the catalog, but ACL rules distinguish them.
/// Registering a new case variant therefore needs permission for the spelling that the catalog already has.
pub fn owners_of_service<'a>(
    catalog: &'a Catalog,
    id: &str,
    name: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let is_consul = id.eq_ignore_ascii_case(CONSUL_SERVICE) || name.eq_ignore_ascii_case(CONSUL_SERVICE);
    let other_spelling = catalog.service(name).filter(|row| {
        *row.name != *name && catalog.instances_of(row).all(|instance| instance.service.name != name)
    });
    is_consul.then_some(CONSUL_SERVICE).into_iter().chain(other_spelling.map(|row| &*row.name))
}
