//! Knows which copy of each store is current, independently of the code under test, and panics if data is endangered.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_scheduler::model::unit_data::Store;

use super::backups::Contents;
use super::container::State;
use super::disk::DataCopy;
use super::machine::Machine;
use super::servers::Servers;

/// The only service in the tests that is meant to write to another service's data.
pub(super) const CO_WRITER: &str = "worker";

/// A container that writes to a store.
struct Writer {
    node: &'static str,
    application: String,
    /// Whether it is a [`CO_WRITER`].
    is_secondary: bool,
    /// Whether it is stopping, on a copy that the operator has given up.
    is_leaving: bool,
}

impl Writer {
    fn may_run_with(&self, other: &Self) -> bool {
        let are_partners = self.application == other.application && (self.is_secondary || other.is_secondary);
        // A move without data stops each unit before it starts that unit, but not before it starts its partner.
        are_partners && (self.node == other.node || self.is_leaving || other.is_leaving)
    }
}

#[derive(Clone, Default)]
pub(super) struct Oracle {
    writes: u64,
    /// The last write to each store. A store that was never written has no entry.
    latest: BTreeMap<Store, u64>,
    /// The stores that the operator has deleted.
    deleted: BTreeSet<Store>,
    /// The machines on which the operator has allowed a start with whatever data they have.
    accepted: BTreeSet<(Store, String)>,
    /// Each agreement of the operator to return to a backup, until a container has started on that.
    accepted_backups: Vec<Contents>,
}

impl Oracle {
    pub(super) fn accept(&mut self, store: &Store, node: &str) {
        self.accepted.insert((store.clone(), node.to_owned()));
    }

    pub(super) fn accept_backup(&mut self, contents: &Contents) {
        self.accepted_backups.push(contents.clone());
    }

    pub(super) fn delete(&mut self, store: &Store) {
        self.deleted.insert(store.clone());
    }

    /// A deployment after a deletion is meant to start empty.
    pub(super) fn deploy(&mut self) {
        for store in std::mem::take(&mut self.deleted) {
            self.latest.remove(&store);
        }
    }

    pub(super) fn is_current(&self, store: &Store, copy: &DataCopy) -> bool {
        self.latest.get(store) == Some(&copy.last_write)
    }

    /// Lets each running container write.
    pub(super) fn observe(&mut self, machines: &mut BTreeMap<&'static str, Machine>, servers: &Servers) {
        let mut writers: BTreeMap<Store, Vec<Writer>> = BTreeMap::new();
        for (node, machine) in machines {
            for container in machine.containers.values().filter(|container| container.is_running()) {
                for store in &container.writes {
                    let is_moved =
                        servers.schedule().pin_of(&container.unit).is_some_and(|pin| pin.node != *node);
                    let is_out_of_play = match machine.isolation {
                        // Nothing can stop its own clients if the operator cannot reach it either.
                        Some(_) => is_moved && !machine.accepts_ssh,
                        None => machine.has_been_isolated && !servers.admits(node, &container.name),
                    };
                    if is_out_of_play {
                        continue;
                    }
                    // The files of a container in a crash loop can disappear between two of its runs.
                    let (name, copy) = (&container.name, machine.disk.copies.get_mut(store));
                    let is_given_up =
                        self.accepted.iter().any(|(other, place)| other == store && place != node)
                            || copy.as_ref().is_some_and(|copy| !self.is_current(store, copy));
                    let writer = Writer {
                        node,
                        application: container.application.clone(),
                        is_secondary: container.service == CO_WRITER,
                        is_leaving: is_given_up && matches!(container.state, State::Stopping { .. }),
                    };
                    let others = writers.entry(store.clone()).or_default();
                    assert!(
                        others.iter().all(|other| writer.may_run_with(other)),
                        "{name} on {node} is a second writer of {store}"
                    );
                    if let Some(copy) = copy.filter(|_| !writer.is_leaving) {
                        self.write(store, copy, node, name);
                    }
                    others.push(writer);
                }
            }
        }
    }

    pub(super) fn write(&mut self, store: &Store, copy: &mut DataCopy, node: &str, writer: &str) {
        let is_new = copy.backup.is_some() && !self.is_current(store, copy);
        let mut backups = self.accepted_backups.iter_mut().filter(|_| is_new);
        let is_restored = backups
            .find(|one| one.get(store) == Some(&copy.last_write))
            .and_then(|one| one.remove(store))
            .is_some();
        let is_accepted = self.accepted.remove(&(store.clone(), node.to_owned())) || is_restored;
        if copy.last_write != self.latest.get(store).copied().unwrap_or_default() && !is_accepted {
            let state = if copy.last_write == 0 { "empty" } else { "stale" };
            panic!("{writer} on {node} runs on {state} data in {store}");
        }
        self.writes += 1;
        copy.last_write = self.writes;
        self.latest.insert(store.clone(), self.writes);
        self.deleted.remove(store);
    }
}
