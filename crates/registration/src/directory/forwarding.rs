//! Chooses the container to which a machine forwards each stable address.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use corediscover_catalog::schedule::application::UnitName;

use super::{Condition, Container, Directory};

/// One stable address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forward<'a> {
    pub network: &'a str,
    pub address: Ipv4Addr,
    pub service: UnitName<'a>,
    /// The number of the replica to which the address belongs.
    pub number: u32,
    /// `None` if the service has no container that accepts connections.
    pub target: Option<&'a Container>,
}

impl Directory {
    /// All stable addresses, with their targets on this machine.
    pub fn forwards(&self) -> Vec<Forward<'_>> {
        let mut replicas: BTreeMap<_, Vec<&Container>> = BTreeMap::new();
        for container in self.containers.iter().filter(|one| one.condition > Condition::Withdrawn) {
            if let Some(UnitName { application, service, .. }) = container.number().and(container.service()) {
                replicas
                    .entry((application, service, container.network.as_str()))
                    .or_default()
                    .push(container);
            }
        }
        for containers in replicas.values_mut() {
            let best = containers.iter().map(|container| container.condition).max();
            containers.retain(|container| Some(container.condition) == best);
        }
        let mut forwards = Vec::new();
        for (service, row) in self.all_services() {
            for (network, addresses) in &row.addresses {
                let candidates = replicas.get(&(service.application, service.service, network.as_str()));
                forwards.extend((1..).zip(addresses).map(|(number, &address)| Forward {
                    network,
                    address,
                    service,
                    number,
                    target: candidates.and_then(|candidates| self.choose(candidates, number)),
                }));
            }
        }
        forwards
    }

    /// Prefers the replica's newest container, so that its predecessor is idle by the time it is withdrawn. The copies
    /// of a global service all have the same name, and there the local one is preferred.
    fn choose<'a>(&self, candidates: &[&'a Container], number: u32) -> Option<&'a Container> {
        let own = || candidates.iter().copied().filter(|container| container.number() == Some(number));
        let Some(newest) = own().max_by_key(|container| container.registered) else {
            return candidates.get(number as usize % candidates.len()).copied();
        };
        own().find(|container| container.name == newest.name && container.node == self.node).or(Some(newest))
    }
}
