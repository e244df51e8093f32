//! Finds instances: those of the catalog, and those that only the asked agent has yet.

use std::sync::Arc;

use super::Facts;
use crate::catalog::{Catalog, Check, Instance, Service, key_of};
use crate::registration::ownership::parts_of;
use crate::registration::service::META_CONTAINER;

/// Fewest characters by which a container's id is recognised; fewer may be the beginning of any word.
const ID_CHARACTERS_MIN: usize = 4;

/// An instance of a service.
pub(super) struct Found<'a> {
    /// The machine's name.
    pub(super) node: &'a str,
    pub(super) service: &'a Arc<Service>,
    /// Its checks, with those of its machine.
    pub(super) checks: Vec<&'a Arc<Check>>,
    /// The row of the catalog; `None` if only this agent has it.
    pub(super) listed: Option<Instance<'a>>,
}

impl<'a> From<Instance<'a>> for Found<'a> {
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

/// The instances at this agent that fit and are not in the catalog.
pub(super) fn unlisted<'a>(facts: &Facts<'a>, fits: impl Fn(&Service) -> bool) -> Vec<Found<'a>> {
    let row = facts.view.catalog.node(facts.view.agent);
    let is_listed = |id: &str| row.is_some_and(|row| row.services.contains_key(id));
    let own = facts.services.values().filter(|service| fits(service) && !is_listed(&service.id));
    let found = own.map(|service| {
        let concerns = |check: &&Arc<Check>| check.is_node_level() || check.service_id == service.id;
        let checks = facts.checks.values().filter(concerns).collect();
        Found { node: facts.view.agent, service, checks, listed: None }
    });
    found.collect()
}

/// The instances of a service, in upper or lower case.
pub(super) fn of_service<'a>(facts: &Facts<'a>, name: &str) -> Vec<Found<'a>> {
    let key = key_of(name);
    let listed = facts.view.catalog.instances(name).map(Found::from);
    listed.chain(unlisted(facts, |service| key_of(&service.name) == key)).collect()
}

/// The instances with this id; several machines may have one.
pub(super) fn of_id<'a>(facts: &Facts<'a>, id: &str) -> Vec<Found<'a>> {
    that_fit(facts, |service| service.id == id)
}

/// The instances of the container with this name, or with an id that begins so.
pub(super) fn of_container<'a>(facts: &Facts<'a>, asked: &str) -> Vec<Found<'a>> {
    that_fit(facts, |service| {
        let has_name = || parts_of(&service.id).is_some_and(|(_, name)| name == asked);
        container_of(service).is_some_and(|id| is_id(id, asked) || has_name())
    })
}

fn that_fit<'a>(facts: &Facts<'a>, fits: impl Fn(&Service) -> bool) -> Vec<Found<'a>> {
    let listed = listed(facts.view.catalog).filter(|instance| fits(instance.service)).map(Found::from);
    listed.chain(unlisted(facts, &fits)).collect()
}

/// The short id of the container that offers the service.
pub(super) fn container_of(service: &Service) -> Option<&str> {
    service.meta.get(META_CONTAINER).map(String::as_str).filter(|id| !id.is_empty())
}

/// Whether `asked` is the container's id, whole or shortened.
pub(super) fn is_id(id: &str, asked: &str) -> bool {
    asked.len() >= ID_CHARACTERS_MIN && (id.starts_with(asked) || asked.starts_with(id))
}
