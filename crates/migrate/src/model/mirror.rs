//! Decides which copies of the other cluster's machines a cluster needs.
//!
//! A leader removes nodes that have `serfHealth` without being members, or that are named like a member that left.
//! A copy therefore has another name, no id, and an ordinary check for the state of its agent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::reserved::is_built_in_check;
use corediscover_catalog::state::{
    CONSUL_SERVICE, Check, Command, Key, NodeRegistration, Registration, SERF_HEALTH, Service, Status, key_of,
};
use corediscover_snapshot::import::{MIRROR_OF, NodeRows};

use super::inventory::{deregister, register};

/// How long the copy of a machine that has left stays, in case its new agent is starting.
const GRACE: Duration = Duration::from_secs(30);
/// How long a hold lasts if the machine's services do not become healthy on the other side.
pub const HOLD_MAX: Duration = Duration::from_mins(10);
/// The node metadata that marks a hold. Its value names the side to which the machine is moving.
const MOVING_TO: &str = "corediscover-moving-to";
/// The node metadata of a new hold. `--follow` removes it, which proves that something will end the hold.
const REQUESTED: &str = "corediscover-hold-requested";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Consul,
    New,
}

impl Side {
    #[must_use]
    pub fn other(self) -> Self {
        if self == Self::Consul { Self::New } else { Self::Consul }
    }

    /// The name in the names and metadata of nodes.
    pub fn name(self) -> &'static str {
        if self == Self::Consul { "consul" } else { "corediscover" }
    }
}

impl std::fmt::Display for Side {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Self::Consul { "Consul" } else { "the new cluster" })
    }
}

/// The nodes of one cluster.
#[derive(Debug, Default)]
pub struct Listing(BTreeMap<Key, NodeRows>);

impl FromIterator<NodeRows> for Listing {
    fn from_iter<T: IntoIterator<Item = NodeRows>>(nodes: T) -> Self {
        Self(nodes.into_iter().map(|node| (key_of(node.name()), node)).collect())
    }
}

impl Listing {
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRows> {
        self.0.values()
    }

    /// The nodes that a migration has written, with the names of their machines.
    pub fn copies(&self) -> impl Iterator<Item = (&str, &NodeRows)> {
        self.nodes().filter_map(|node| Some((node.meta(MIRROR_OF)?, node)))
    }

    /// The machine's node, if its agent is a live member of this cluster.
    pub fn alive(&self, machine: &str) -> Option<&NodeRows> {
        let is_alive = |check: &Check| check.check_id == SERF_HEALTH && check.status != Status::Critical;
        self.0.get(&key_of(machine)).filter(|node| node.own.checks.iter().any(is_alive))
    }

    /// The copy of a machine that belongs to the side `origin`.
    pub fn mirror_of(&self, machine: &str, origin: Side) -> Option<&NodeRows> {
        self.0.get(&key_of(&self.mirror_name(machine, origin)))
    }

    fn mirror_name(&self, machine: &str, origin: Side) -> String {
        self.free_name(format!("{machine}-via-{}", origin.name()))
    }

    /// Avoids the names of users' nodes.
    fn free_name(&self, mut name: String) -> String {
        while self.0.get(&key_of(&name)).is_some_and(|node| node.meta(MIRROR_OF).is_none()) {
            name.push_str("-copy");
        }
        name
    }

    /// The commands that keep a machine's services in this cluster while it moves to `destination`.
    pub fn hold(&self, machine: &NodeRows, destination: Side) -> Vec<Command> {
        let mut hold = copy(machine, self.free_name(format!("{}-moving", machine.name())));
        let marks = [(MOVING_TO, destination.name()), (REQUESTED, "true")];
        hold.own
            .node
            .meta
            .get_or_insert_default()
            .extend(marks.map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.write(&hold)
    }

    /// Whether this cluster has a hold for the machine.
    pub(crate) fn is_held(&self, machine: &str) -> bool {
        self.copies().any(|(name, copy)| name == machine && copy.meta(MOVING_TO).is_some())
    }

    /// The commands that withdraw a machine's hold, unless `--follow` has accepted it.
    pub fn withdraw_hold(&self, machine: &str) -> Vec<Command> {
        let requested =
            self.copies().filter(|(name, copy)| *name == machine && copy.meta(REQUESTED).is_some());
        requested.map(|(_, copy)| deregister(&copy.own)).collect()
    }

    pub fn remove_copies(&self) -> Vec<Command> {
        self.copies().map(|(_, node)| deregister(&node.own)).collect()
    }

    /// The commands that give this cluster exactly these rows for the node.
    fn write(&self, new: &NodeRows) -> Vec<Command> {
        let old = self.0.get(&key_of(new.name())).map_or_default(|old| copy(old, new.name().to_owned()));
        let services = new.services.iter().map(|(id, rows)| (rows, old.services.get(id)));
        let changed = std::iter::once((&new.own, Some(&old.own)))
            .chain(services)
            .filter(|(new, old)| Some(*new) != *old);
        // Each registration repeats the node, so that no failure can leave a node without the mark.
        let whole = |rows: &Registration| Registration {
            node: new.own.node.clone(),
            skip_node_update: false,
            ..rows.clone()
        };
        let removed = old.services.iter().filter(|(id, _)| !new.services.contains_key(*id));
        changed
            .flat_map(|(rows, old)| register(&whole(rows), old))
            .chain(removed.map(|(_, rows)| deregister(rows)))
            .collect()
    }
}

/// Copies the fields that matter for discovery and that all Consul releases store. It leaves a copy unchanged.
fn copy(node: &NodeRows, name: String) -> NodeRows {
    let mut meta = node.own.node.meta.clone().unwrap_or_default();
    meta.entry(MIRROR_OF.to_owned()).or_insert_with(|| node.name().to_owned());
    let (id, datacenter) = Default::default();
    let mut copy = NodeRows::new(NodeRegistration {
        id,
        datacenter,
        node: name,
        meta: Some(meta),
        ..node.own.node.clone()
    });
    for rows in node.registrations() {
        if let Some(service) = rows.service.clone().filter(|service| service.name != CONSUL_SERVICE) {
            let Service { id, name, tags, address, tagged_addresses, meta, port, weights, .. } = service;
            copy.add_service(Service {
                id,
                name,
                tags,
                address,
                tagged_addresses,
                meta,
                port,
                weights,
                ..Service::default()
            });
        }
        for Check { check_id, name, status, notes, output, service_id, .. } in rows.checks.iter().cloned() {
            let check_id = if is_built_in_check(&check_id) { format!("mirror:{check_id}") } else { check_id };
            copy.add_check(&Check { check_id, name, status, notes, output, service_id, ..Check::default() });
        }
    }
    copy
}

/// The ids of the services that DNS returns for a node.
fn served(node: &NodeRows) -> BTreeSet<Key> {
    let is_healthy = |rows: &Registration| rows.checks.iter().all(|check| check.status != Status::Critical);
    let healthy = node.services.values().filter(|rows| is_healthy(&node.own) && is_healthy(rows));
    healthy.filter_map(|rows| Some(key_of(&rows.service.as_ref()?.id))).collect()
}

/// Maintains the copies in one cluster.
#[derive(Debug)]
pub struct Mirror {
    side: Side,
    /// Since when each copy has been waiting for its machine's new agent.
    waiting: BTreeMap<String, Duration>,
}

impl Mirror {
    pub fn new(side: Side) -> Self {
        Self { side, waiting: BTreeMap::new() }
    }

    /// The commands for this cluster. `other` is `None` while the other cluster is unreachable.
    pub fn plan(&mut self, here: &Listing, other: Option<&Listing>, now: Duration) -> Vec<Command> {
        let origin = self.side.other();
        let is_alive_there = |machine: &str| other.is_some_and(|other| other.alive(machine).is_some());
        let (mut commands, mut current) = (Vec::new(), BTreeSet::new());
        for node in other.into_iter().flat_map(Listing::nodes).filter(|node| node.has_agent()) {
            // The old cluster of a machine that has moved may still list it as failed.
            if is_alive_there(node.name()) || here.alive(node.name()).is_none() {
                let copy = copy(node, here.mirror_name(node.name(), origin));
                commands.extend(here.write(&copy));
                current.insert(key_of(copy.name()));
            }
        }
        let waiting = std::mem::take(&mut self.waiting);
        for (machine, copy) in here.copies().filter(|(_, copy)| !current.contains(&key_of(copy.name()))) {
            if copy.meta(REQUESTED).is_some() {
                let mut accepted = copy.own.clone();
                accepted.node.meta.get_or_insert_default().remove(REQUESTED);
                commands.extend(register(&accepted, None));
                continue;
            }
            let (successor, limit) = match copy.meta(MOVING_TO) {
                Some(side) if side == self.side.name() => (here.alive(machine), HOLD_MAX),
                Some(_) => (here.mirror_of(machine, origin).filter(|_| is_alive_there(machine)), HOLD_MAX),
                None if other.is_none() && here.alive(machine).is_none() => continue,
                None => (here.alive(machine), GRACE),
            };
            let since = waiting.get(copy.name()).copied().unwrap_or(now);
            self.waiting.insert(copy.name().to_owned(), since);
            if successor.is_some_and(|node| served(node).is_superset(&served(copy))) || now >= since + limit {
                commands.push(deregister(&copy.own));
            }
        }
        commands
    }
}
