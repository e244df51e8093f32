//! Knows which copy of each store is current, independently of the code under test, and panics if data is endangered.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_scheduler::model::unit_data::Store;

use super::disk::DataCopy;
use super::machine::Machine;

/// The only service in the tests that is meant to write to another service's data.
pub(super) const CO_WRITER: &str = "worker";

/// The containers that write to one store.
struct Writers {
    node: &'static str,
    application: String,
    /// The one that is not a [`CO_WRITER`].
    main: Option<String>,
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
}

impl Oracle {
    pub(super) fn accept(&mut self, store: &Store, node: &str) {
        self.accepted.insert((store.clone(), node.to_owned()));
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
    pub(super) fn observe(&mut self, machines: &mut BTreeMap<&'static str, Machine>) {
        let mut writers: BTreeMap<Store, Writers> = BTreeMap::new();
        for (node, machine) in machines {
            for container in machine.containers.values().filter(|container| container.is_running()) {
                for store in &container.writes {
                    let name = &container.name;
                    let first = || Writers { node, application: container.application.clone(), main: None };
                    let Writers { node: place, application, main } =
                        writers.entry(store.clone()).or_insert_with(first);
                    let is_second = container.service != CO_WRITER && main.replace(name.clone()).is_some();
                    assert!(
                        place == node && *application == container.application && !is_second,
                        "{name} on {node} is a second writer of {store}"
                    );
                    // The files of a container in a crash loop can disappear between two of its runs.
                    if let Some(copy) = machine.disk.copies.get_mut(store) {
                        self.write(store, copy, node, name);
                    }
                }
            }
        }
    }

    pub(super) fn write(&mut self, store: &Store, copy: &mut DataCopy, node: &str, writer: &str) {
        let is_accepted = self.accepted.remove(&(store.clone(), node.to_owned()));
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
