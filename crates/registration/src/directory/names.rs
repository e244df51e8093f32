//! Resolves the names that Docker would resolve on one machine. The result depends on the container that asks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use corediscover_catalog::schedule::application::UnitName;

use super::{Condition, Container, Directory};
use crate::application::Registration;

/// The search domain of a container with its own `ndots`, for which Docker does not forward names without a dot.
pub const SEARCH_DOMAIN: &str = "corediscover.internal";
/// As in Swarm, this prefix selects the containers' own addresses.
const TASKS: &str = "tasks.";

/// The container that has sent a query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Asker {
    /// Its address in each of the cluster's networks.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// `None` if it belongs to no application.
    pub registration: Option<Registration>,
    /// The number of its replica.
    pub number: Option<u32>,
}

/// The meaning of a name for one service in one network.
#[derive(Debug, Clone, Default)]
struct Entry {
    stable: Vec<Ipv4Addr>,
    containers: Vec<(Condition, Ipv4Addr)>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Owner {
    network: String,
    application: String,
    service: String,
}

/// An index of a [`Directory`].
#[derive(Debug, Clone, Default)]
pub struct Names {
    entries: BTreeMap<String, BTreeMap<Owner, Entry>>,
    /// The full name of each address.
    reverse: BTreeMap<Ipv4Addr, String>,
}

/// One way to read a queried name.
struct Reading<'a> {
    name: &'a str,
    /// The network that follows the name.
    network: Option<String>,
    wants_containers: bool,
}

impl Names {
    pub fn new(directory: &Directory) -> Self {
        let mut names = Self::default();
        for (service, row) in directory.all_services() {
            for (network, aliases) in &row.definition.names {
                let stable = row.published(network);
                for alias in aliases {
                    names.entry(alias, network, &service).stable = stable.to_vec();
                }
                for (number, address) in (1..).zip(stable) {
                    names.reverse.insert(*address, format!("{}.{network}", compose_name(&service, number)));
                }
            }
        }
        for container in &directory.containers {
            names.add_container(container);
        }
        names
    }

    fn add_container(&mut self, container: &Container) {
        let Container { name, id, network, address, aliases, condition, .. } = container;
        let Some(service) = container.service() else { return };
        let own = container
            .number()
            .map_or_else(|| name.to_ascii_lowercase(), |number| compose_name(&service, number));
        // The last of these is the host name of a pinned replica.
        let further = [name.to_ascii_lowercase(), id.clone(), own.clone(), own.replace(['_', '.'], "-")];
        for alias in aliases.iter().chain(&further).collect::<BTreeSet<_>>() {
            self.entry(alias, network, &service).containers.push((*condition, *address));
        }
        self.reverse.insert(*address, format!("{own}.{network}"));
    }

    fn entry(&mut self, name: &str, network: &str, service: &UnitName<'_>) -> &mut Entry {
        let owner = Owner {
            network: network.to_owned(),
            application: service.application.to_owned(),
            service: service.service.to_owned(),
        };
        self.entries.entry(name.to_owned()).or_default().entry(owner).or_default()
    }

    /// Whether a name in lower case could resolve for any container that the directory lists.
    pub fn may_have(&self, name: &str) -> bool {
        readings(name).iter().any(|reading| self.entries.contains_key(reading.name))
    }

    /// The addresses of a name in lower case; empty if the asker cannot see it. `seed` varies their order.
    pub fn resolve(&self, asker: &Asker, name: &str, seed: usize) -> Vec<Ipv4Addr> {
        let mut results =
            readings(name).into_iter().map(|reading| self.resolve_reading(asker, &reading, seed));
        results.find(|addresses| !addresses.is_empty()).unwrap_or_default()
    }

    fn resolve_reading(&self, asker: &Asker, reading: &Reading<'_>, seed: usize) -> Vec<Ipv4Addr> {
        let is_visible = |network: &String| {
            asker.addresses.contains_key(network)
                && reading.network.as_ref().is_none_or(|wanted| wanted == network)
        };
        let registration = asker.registration.as_ref();
        let is_own_application =
            |owner: &Owner| registration.is_some_and(|own| own.application == owner.application);
        // A new container is not in the directory yet when it looks up its own name.
        let own_network = registration.into_iter().flat_map(|own| &own.names).find_map(|(network, names)| {
            let has_name = names.iter().any(|name| name.eq_ignore_ascii_case(reading.name));
            (has_name && is_visible(network)).then_some(network)
        });
        let mut found: Vec<_> = self
            .entries
            .get(reading.name)
            .into_iter()
            .flatten()
            .filter(|(owner, _)| is_visible(&owner.network))
            .collect();
        if own_network.is_some() || found.iter().any(|(owner, _)| is_own_application(owner)) {
            found.retain(|(owner, _)| is_own_application(owner));
        }
        let network = own_network.or_else(|| found.first().map(|(owner, _)| &owner.network));
        let own_address = own_network.and_then(|network| asker.addresses.get(network)).copied();
        let mut addresses = Vec::new();
        for (owner, entry) in found.iter().filter(|(owner, _)| Some(&owner.network) == network) {
            let is_own_service =
                own_address.is_some() && registration.is_some_and(|own| own.service == owner.service);
            if reading.wants_containers || entry.stable.is_empty() {
                addresses.extend(entry.best_containers().filter(|address| Some(*address) != own_address));
            } else {
                let others = (1..)
                    .zip(&entry.stable)
                    .filter(|(number, _)| !is_own_service || asker.number != Some(*number));
                addresses.extend(others.map(|(_, address)| *address));
            }
        }
        let start = seed.checked_rem(addresses.len()).unwrap_or_default();
        addresses.rotate_left(start);
        // Programs such as Kafka and etcd bind to the first address of their own name.
        own_address.into_iter().chain(addresses).collect()
    }

    /// The name of an address in one of the asker's networks.
    pub fn name_of(&self, asker: &Asker, address: Ipv4Addr) -> Option<&str> {
        let name = self.reverse.get(&address)?;
        asker.addresses.contains_key(name.rsplit_once('.')?.1).then_some(name)
    }
}

impl Entry {
    fn best_containers(&self) -> impl Iterator<Item = Ipv4Addr> {
        let best = self.containers.iter().map(|(condition, _)| *condition).max();
        self.containers
            .iter()
            .filter(move |(condition, _)| Some(*condition) == best)
            .map(|(_, address)| *address)
    }
}

/// The name that Compose gives the container of a replica.
fn compose_name(service: &UnitName<'_>, number: u32) -> String {
    format!("{}-{}-{number}", service.application, service.service).to_ascii_lowercase()
}

/// The ways to read `[tasks.]NAME[.NETWORK]`, with the most literal one first.
fn readings(name: &str) -> Vec<Reading<'_>> {
    let whole = name.strip_suffix(SEARCH_DOMAIN).and_then(|name| name.strip_suffix('.')).unwrap_or(name);
    let mut readings = Vec::new();
    for (name, wants_containers) in
        [Some((whole, false)), whole.strip_prefix(TASKS).zip(Some(true))].into_iter().flatten()
    {
        readings.push(Reading { name, network: None, wants_containers });
        for (at, _) in name.rmatch_indices('.') {
            // A network's name in the cluster has hyphens where the Compose file has dots.
            let network = Some(name[at + 1..].replace('.', "-"));
            readings.push(Reading { name: &name[..at], network, wants_containers });
        }
    }
    readings
}
