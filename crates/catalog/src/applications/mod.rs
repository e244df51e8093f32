//! The names, stable addresses and routes of the services of applications, which outlive their containers.
//!
//! The scheduler's units are the truth, but only servers have them. The leader therefore derives a [`Definition`] for
//! each service ([`definitions`]), and stores it in the table [`Applications`], which every agent replicates. The table
//! assigns the addresses when it applies that command.

mod derivation;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

pub use self::derivation::definitions;
pub use self::table::{Applications, Define};
use crate::schedule::application::UnitName;

/// The route from which a proxy reads [`Routes`].
pub const ROUTES_PATH: &str = "/v1/network/routes";

/// The tags that request routes from the proxy, by the container's port.
pub type RouteTags = BTreeMap<u16, BTreeSet<String>>;

/// The parts of a service's units that other machines need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Definition {
    /// The service's names in each of its networks.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// The number of stable addresses to which those names resolve. With 0, they resolve to the containers.
    pub stable_count: u32,
    pub routes: RouteTags,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AppService {
    pub definition: Definition,
    /// The stable addresses in each network, in the order of the replicas' numbers. A service that is scaled down keeps
    /// the surplus ones until the network runs out, because clients may have resolved them.
    pub addresses: BTreeMap<String, Vec<Ipv4Addr>>,
}

impl AppService {
    /// The stable addresses to which the service's names resolve. There are too few if the network has run out.
    pub fn published(&self, network: &str) -> &[Ipv4Addr] {
        let all = self.addresses.get(network).map_or(&[][..], Vec::as_slice);
        all.get(..self.definition.stable_count as usize).unwrap_or(all)
    }
}

/// The response of [`ROUTES_PATH`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Routes {
    /// The name of the agent's node.
    pub node: String,
    /// The addresses of the container network.
    pub range: Option<Ipv4Net>,
    /// By the service's name in the catalog.
    pub services: BTreeMap<String, ServiceRoutes>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceRoutes {
    pub tags: RouteTags,
    /// One of the service's stable addresses.
    pub address: Option<Ipv4Addr>,
}

impl Applications {
    /// The services that have routes, by their names in the catalog.
    pub fn routes(&self) -> BTreeMap<String, ServiceRoutes> {
        let routed = self.services().filter(|(_, service)| !service.definition.routes.is_empty());
        let entry = |(name, service): (UnitName<'_>, &AppService)| {
            // A container responds to other networks through the first one.
            let network = service.definition.names.keys().next();
            let address = network.and_then(|network| service.published(network).first().copied());
            (name.catalog_name(), ServiceRoutes { tags: service.definition.routes.clone(), address })
        };
        routed.map(entry).collect()
    }
}
