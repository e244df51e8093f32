//! Finds service instances, both in the catalog and among the local services that are not synced yet.

use std::sync::Arc;

use corediscover_base::container::parts_of;
use corediscover_catalog::state::{Catalog, Check, Instance, Service, key_of};
use corediscover_registration::service::META_CONTAINER;

use super::Facts;

/// Minimum length of a container ID prefix. Shorter prefixes would match ordinary words.
const ID_CHARACTERS_MIN: usize = 4;

/// An instance of a service.
pub(super) struct FoundInstance<'a> {
    /// The node name.
    pub(super) node: &'a str,
    pub(super) service: &'a Arc<Service>,
    /// The checks of the instance and of its node.
    pub(super) checks: Vec<&'a Arc<Check>>,
    /// The catalog entry; `None` if the instance is only registered locally so far.
    pub(super) listed: Option<Instance<'a>>,
}

impl<'a> From<Instance<'a>> for FoundInstance<'a> {
    fn from(instance: Instance<'a>) -> Self {
        Self {
            node: &instance.node().node,
            service: instance.service,
            checks: instance.checks().collect(),
            listed: Some(instance),
        }
    }
}

/// All instances of the catalog.
pub(super) fn listed(catalog: &Catalog) -> impl Iterator<Item = Instance<'_>> {
    catalog.nodes().flat_map(|row| row.services.values().map(move |service| Instance { row, service }))
}

/// Returns the local instances that match `fits` and are not in the catalog.
pub(super) fn unlisted<'a>(facts: &Facts<'a>, fits: impl Fn(&Service) -> bool) -> Vec<FoundInstance<'a>> {
    let row = facts.view.catalog.node(facts.view.agent);
    let is_listed = |id: &str| row.is_some_and(|row| row.services.contains_key(id));
    let own = facts.services.values().filter(|service| fits(service) && !is_listed(&service.id));
    let found = own.map(|service| {
        let concerns = |check: &&Arc<Check>| check.is_node_level() || check.service_id == service.id;
        let checks = facts.checks.values().filter(concerns).collect();
        FoundInstance { node: facts.view.agent, service, checks, listed: None }
    });
    found.collect()
}

/// Returns the instances of a service, ignoring the case of `name`.
pub(super) fn of_service<'a>(facts: &Facts<'a>, name: &str) -> Vec<FoundInstance<'a>> {
    let key = key_of(name);
    let listed = facts.view.catalog.instances(name).map(FoundInstance::from);
    listed.chain(unlisted(facts, |service| key_of(&service.name) == key)).collect()
}

/// Returns the instances with this service ID, which several nodes may use.
pub(super) fn of_id<'a>(facts: &Facts<'a>, id: &str) -> Vec<FoundInstance<'a>> {
    that_fit(facts, |service| service.id == id)
}

/// Returns the instances of the container with this name or ID prefix.
pub(super) fn of_container<'a>(facts: &Facts<'a>, requested: &str) -> Vec<FoundInstance<'a>> {
    that_fit(facts, |service| {
        let has_name = || parts_of(&service.id).is_some_and(|(_, name)| name == requested);
        container_of(service).is_some_and(|id| is_id(id, requested) || has_name())
    })
}

fn that_fit<'a>(facts: &Facts<'a>, fits: impl Fn(&Service) -> bool) -> Vec<FoundInstance<'a>> {
    let listed =
        listed(facts.view.catalog).filter(|instance| fits(instance.service)).map(FoundInstance::from);
    listed.chain(unlisted(facts, &fits)).collect()
}

/// The short id of the container that offers the service.
pub(super) fn container_of(service: &Service) -> Option<&str> {
    service.meta.get(META_CONTAINER).map(String::as_str).filter(|id| !id.is_empty())
}

/// Whether `requested` is the container's full or abbreviated ID.
pub(super) fn is_id(id: &str, requested: &str) -> bool {
    requested.len() >= ID_CHARACTERS_MIN && (id.starts_with(requested) || requested.starts_with(id))
}
