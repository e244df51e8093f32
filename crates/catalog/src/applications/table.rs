//! The replicated table, which assigns the stable addresses.
//!
//! A client may keep an address for as long as it runs. Addresses are therefore assigned in rotation, which delays
//! their reuse.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{AppService, Definition};
use crate::encoding::pairs;
use crate::network::{ContainerNetwork, StablePool};
use crate::schedule::application::UnitName;

/// The services of one application, by name.
type Services = BTreeMap<String, AppService>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Applications {
    #[serde(with = "pairs")]
    applications: OrdMap<String, Arc<Services>>,
    /// The address that was assigned last, by network.
    cursors: Arc<BTreeMap<String, Ipv4Addr>>,
}

/// Replaces the services of an application. Without services, it removes the application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Define {
    pub application: String,
    pub services: BTreeMap<String, Definition>,
}

impl fmt::Display for Define {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "define {} with {} services", self.application, self.services.len())
    }
}

impl Applications {
    /// All services. Their names have no instance.
    pub fn services(&self) -> impl Iterator<Item = (UnitName<'_>, &AppService)> {
        self.applications.iter().flat_map(|(application, services)| {
            services.iter().map(move |(service, row)| (UnitName { application, service, instance: "" }, row))
        })
    }

    pub fn service(&self, application: &str, service: &str) -> Option<&AppService> {
        self.applications.get(application)?.get(service)
    }

    /// The table without the services that `is_wanted` rejects.
    pub(crate) fn filtered(&self, is_wanted: impl Fn(&UnitName<'_>) -> bool) -> Self {
        let mut part = Self::default();
        for (name, row) in self.services().filter(|(name, _)| is_wanted(name)) {
            let services = part.applications.entry(name.application.to_owned()).or_default();
            Arc::make_mut(services).insert(name.service.to_owned(), row.clone());
        }
        part
    }

    /// The commands that make the table match the wanted definitions, which are by application and service.
    pub fn commands(
        &self,
        mut wanted: BTreeMap<String, BTreeMap<String, Definition>>,
        network: &ContainerNetwork,
    ) -> Vec<Define> {
        for application in self.applications.keys() {
            wanted.entry(application.clone()).or_default();
        }
        let commands = wanted.into_iter().map(|(application, services)| Define { application, services });
        commands.filter(|command| self.after(command, network).is_some()).collect()
    }

    /// Returns the table after a command, or `None` if the command changes nothing.
    pub fn after(&self, command: &Define, network: &ContainerNetwork) -> Option<Self> {
        let Define { application, services: definitions } = command;
        let mut next = self.clone();
        let before = next.applications.remove(application).unwrap_or_default();
        let mut services = Services::new();
        for (name, definition) in definitions {
            let mut addresses = before.get(name).map_or_default(|service| service.addresses.clone());
            // A network that was set up again may have another subnet.
            addresses.retain(|name, held| {
                definition.names.contains_key(name)
                    && network
                        .pool(name)
                        .is_some_and(|pool| held.iter().all(|address| pool.contains(*address)))
            });
            services.insert(name.clone(), AppService { definition: definition.clone(), addresses });
        }
        if !services.is_empty() {
            next.applications.insert(application.clone(), Arc::new(services));
        }
        let networks: BTreeSet<&String> = definitions.values().flat_map(|one| one.names.keys()).collect();
        for (name, pool) in networks.into_iter().filter_map(|name| Some((name, network.pool(name)?))) {
            next.assign(application, name, pool);
        }
        if next.applications == self.applications {
            return None;
        }
        Arc::make_mut(&mut next.cursors).retain(|name, _| network.pool(name).is_some());
        Some(next)
    }

    /// Gives the application's services their missing addresses in one network, as far as the pool lasts.
    fn assign(&mut self, application: &str, network: &str, pool: StablePool) {
        let mut missing = Vec::new();
        for (name, service) in self.applications[application].iter() {
            if service.definition.names.contains_key(network) {
                let count = service.definition.stable_count as usize - service.published(network).len();
                missing.extend(std::iter::repeat_n(name.clone(), count));
            }
        }
        if missing.is_empty() {
            return;
        }
        let mut free = self.free_addresses(network, pool).into_iter();
        for service in missing {
            let Some(address) = free.next().or_else(|| self.take_surplus(network)) else { return };
            self.addresses_mut(application, &service, network).push(address);
            Arc::make_mut(&mut self.cursors).insert(network.to_owned(), address);
        }
    }

    /// The unused addresses, beginning after the one that was assigned last.
    fn free_addresses(&self, network: &str, pool: StablePool) -> Vec<Ipv4Addr> {
        let used: BTreeSet<&Ipv4Addr> =
            self.services().filter_map(|(_, service)| service.addresses.get(network)).flatten().collect();
        let mut free: Vec<Ipv4Addr> = pool.addresses().filter(|address| !used.contains(address)).collect();
        let start = free.partition_point(|address| Some(address) <= self.cursors.get(network));
        free.rotate_left(start);
        free
    }

    /// Takes an address from a service that has been scaled down.
    fn take_surplus(&mut self, network: &str) -> Option<Ipv4Addr> {
        let (name, _) = self.services().find(|(_, service)| {
            service.addresses.get(network).is_some_and(|held| held.len() > service.published(network).len())
        })?;
        let (application, service) = (name.application.to_owned(), name.service.to_owned());
        self.addresses_mut(&application, &service, network).pop()
    }

    fn addresses_mut(&mut self, application: &str, service: &str, network: &str) -> &mut Vec<Ipv4Addr> {
        let services = Arc::make_mut(self.applications.entry(application.to_owned()).or_default());
        services.entry(service.to_owned()).or_default().addresses.entry(network.to_owned()).or_default()
    }
}
