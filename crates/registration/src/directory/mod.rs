//! The services and containers of all applications, from which each machine forwards stable addresses and resolves names.
//!
//! An agent builds the [`Directory`] from its replica. The network's daemon follows it, and stores its own copy.

mod forwarding;
mod names;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use corediscover_catalog::applications::{AppService, Applications};
use corediscover_catalog::health::maintenance_id;
use corediscover_catalog::network::{ContainerNetwork, StablePool};
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::state::{Catalog, Instance, SERF_HEALTH, Status};
use serde::{Deserialize, Serialize};

pub use self::forwarding::Forward;
pub use self::names::{Asker, Names, SEARCH_DOMAIN};
use crate::application::{Registration, TAG, names_service};
use crate::service::META_CONTAINER;

/// The route that returns the [`Directory`].
pub const PATH: &str = "/v1/network/directory";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Directory {
    /// The name of the agent's node.
    pub node: String,
    /// Whether the agent of each machine in the container network is alive.
    pub agents_alive: BTreeMap<String, bool>,
    /// By application and service. Services that release 0.4 has deployed have only containers.
    pub services: BTreeMap<String, BTreeMap<String, AppService>>,
    pub containers: Vec<Container>,
}

/// A running container in one of its networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    /// The name in Docker, which contains the application, the service and the replica's number.
    pub name: String,
    /// Docker's short id.
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    pub network: String,
    pub address: Ipv4Addr,
    /// The names of its service in this network, in lower case.
    pub aliases: Vec<String>,
    pub condition: Condition,
    /// The log index of its registration.
    pub registered: u64,
}

/// How suitable a container is for new connections. The best one comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// It is about to be stopped, or is paused.
    Withdrawn,
    /// Its agent is down. The container may be running, or its machine may be dead.
    Unconfirmed,
    /// Its checks do not pass, or not yet.
    Running,
    Healthy,
}

impl Directory {
    /// `node` is the agent's own node.
    pub fn of(catalog: &Catalog, node: &str) -> Self {
        let network = catalog.table::<ContainerNetwork>();
        let mut directory = Self { node: node.to_owned(), ..Self::default() };
        let is_alive = |node: &str| {
            let check = catalog.node(node).and_then(|row| row.checks.get(SERF_HEALTH));
            check.is_some_and(|check| check.status == Status::Passing)
        };
        directory.agents_alive =
            network.peers().map(|peer| (peer.node.clone(), is_alive(&peer.node))).collect();
        for (name, service) in catalog.table::<Applications>().services() {
            let services = directory.services.entry(name.application.to_owned()).or_default();
            services.insert(name.service.to_owned(), service.clone());
        }
        for (name, pool) in network.names().filter_map(|name| Some((name, network.pool(name)?))) {
            let service = names_service(name);
            let containers = catalog.instances(&service).filter_map(|one| Container::of(&one, name, pool));
            directory.containers.extend(containers);
        }
        directory
    }

    /// The index of a blocking query. It ignores [`Self::agents_alive`], which matter only for a machine that is away.
    pub fn index(catalog: &Catalog) -> u64 {
        let networks = catalog.table::<ContainerNetwork>().names();
        let indexes = networks.map(|name| catalog.service_index(&names_service(name)));
        indexes.fold(catalog.table_index::<Applications>(), u64::max)
    }

    /// Describes the container with this address, as far as that is possible without Docker.
    pub fn asker(&self, network: &str, address: Ipv4Addr) -> Asker {
        let mut asker = Asker { addresses: [(network.to_owned(), address)].into(), ..Asker::default() };
        let Some(found) = self.containers.iter().find(|container| container.address == address) else {
            return asker;
        };
        let memberships =
            || self.containers.iter().filter(|other| other.name == found.name && other.node == found.node);
        asker.addresses.extend(memberships().map(|other| (other.network.clone(), other.address)));
        asker.number = found.number();
        asker.registration = found.service().map(|name| Registration {
            application: name.application.to_owned(),
            service: name.service.to_owned(),
            names: memberships().map(|other| (other.network.clone(), other.aliases.clone())).collect(),
            ..Registration::default()
        });
        asker
    }

    fn all_services(&self) -> impl Iterator<Item = (UnitName<'_>, &AppService)> {
        self.services.iter().flat_map(|(application, services)| {
            services.iter().map(move |(service, row)| (UnitName { application, service, instance: "" }, row))
        })
    }
}

impl Container {
    /// Reads an instance of a network's names service. An address outside the network would break the isolation.
    fn of(instance: &Instance<'_>, network: &str, pool: StablePool) -> Option<Self> {
        let service = instance.service;
        let address: Ipv4Addr = service.address.parse().ok()?;
        let name = service.id.rsplit(':').nth(1).filter(|name| UnitName::of_container(name).is_some())?;
        if !instance.has_tag(TAG) || !pool.subnet.contains(&address) || pool.contains(address) {
            return None;
        }
        let fails = |id: &str| {
            instance.checks().any(|check| check.check_id == id && check.status == Status::Critical)
        };
        let condition = match instance.status() {
            Status::Critical if fails(&maintenance_id(&service.id)) => Condition::Withdrawn,
            Status::Critical if fails(SERF_HEALTH) => Condition::Unconfirmed,
            Status::Critical => Condition::Running,
            _ => Condition::Healthy,
        };
        Some(Self {
            name: name.to_owned(),
            id: service.meta.get(META_CONTAINER).cloned().unwrap_or_default(),
            node: instance.node().node.clone(),
            network: network.to_owned(),
            address,
            aliases: service
                .tags
                .iter()
                .filter(|tag| *tag != TAG)
                .map(|tag| tag.to_ascii_lowercase())
                .collect(),
            condition,
            registered: service.create_index,
        })
    }

    /// The name of the container's service, without an instance.
    pub fn service(&self) -> Option<UnitName<'_>> {
        UnitName::of_container(&self.name).map(|name| UnitName { instance: "", ..name })
    }

    /// The replica's number; `None` for a job.
    pub fn number(&self) -> Option<u32> {
        UnitName::of_container(&self.name)?.replica().map(|(_, number)| number)
    }
}
