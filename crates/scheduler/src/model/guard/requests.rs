//! The requests with which an operator's command reads and changes the records of a machine.

use serde::{Deserialize, Serialize};

use super::{Disk, Found, Record, Records, next_generation};
use crate::model::unit_data::Store;

/// The response to every request is one [`CopyReport`] for each store. This JSON is exchanged between releases.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Request {
    Inspect {
        stores: Vec<Store>,
    },
    /// Makes the data that is there the current generation. If there is none, the next writer starts empty.
    Accept {
        stores: Vec<Store>,
    },
    /// Like `Accept`, after a move has replaced the stores together with all paths inside them.
    Receive {
        stores: Vec<Store>,
    },
    /// Marks the copies as outdated, so that nothing starts on them.
    Retire {
        stores: Vec<Store>,
        current_node: String,
    },
    /// Ends the protection from `docker system prune`, which also prevents `docker volume rm`.
    Release {
        stores: Vec<Store>,
    },
    MarkDeleted {
        stores: Vec<Store>,
    },
}

impl Request {
    pub fn stores(&self) -> &[Store] {
        let (Self::Inspect { stores }
        | Self::Accept { stores }
        | Self::Receive { stores }
        | Self::Retire { stores, .. }
        | Self::Release { stores }
        | Self::MarkDeleted { stores }) = self;
        stores
    }
}

/// One machine's copy of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CopyReport {
    pub state: CopyState,
    /// `None` if the machine cannot check the store.
    pub has_content: Option<bool>,
    /// The reason why a writer would have to wait.
    pub obstacle: Option<String>,
    pub is_missing: bool,
    /// See [`Found::unmounted`]. A writer waits for that disk even after [`Request::Accept`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmounted: Option<String>,
}

/// The kind of a store's [`Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    Unrecorded,
    New,
    Current,
    Outdated,
    Deleted,
}

impl Records {
    pub fn serve(&mut self, request: &Request, disk: &mut dyn Disk) -> anyhow::Result<Vec<CopyReport>> {
        for store in request.stores() {
            match request {
                Request::Inspect { .. } => {}
                // The paths inside it keep their records, because they belong to other units.
                Request::Accept { .. } => drop(self.0.insert(store.clone(), self.accepted(store, disk)?)),
                Request::Receive { .. } => self.replace(store, self.accepted(store, disk)?),
                Request::Retire { current_node, .. } => {
                    self.replace(store, Record::Outdated { current_node: current_node.clone() });
                }
                Request::MarkDeleted { .. } => self.replace(store, Record::Deleted),
                Request::Release { .. } => {
                    if let Some(Record::Current { held_for, .. }) = self.0.get_mut(store) {
                        *held_for = None;
                    }
                }
            }
        }
        request.stores().iter().map(|store| Ok(self.report(store, disk.find(store)?.as_ref()))).collect()
    }

    /// Replaces the records of a store and of the paths inside it.
    fn replace(&mut self, store: &Store, record: Record) {
        self.0.retain(|other, _| !store.contains(other));
        self.0.insert(store.clone(), record);
    }

    fn accepted(&self, store: &Store, disk: &mut dyn Disk) -> anyhow::Result<Record> {
        let held_for = match self.0.get(store) {
            Some(Record::Current { held_for, .. }) => held_for.clone(),
            _ => None,
        };
        // The stamp waits for the first start if the disk may not be mounted yet. Files below its mount point are not the data.
        Ok(match disk.find(store)?.filter(|found| found.has_content && found.unmounted.is_none()) {
            Some(found) => Record::Current { evidence: next_generation(store, &found, disk)?, held_for },
            None => Record::New,
        })
    }

    fn report(&self, store: &Store, found: Option<&Found>) -> CopyReport {
        CopyReport {
            state: match self.get(store) {
                None => CopyState::Unrecorded,
                Some(Record::New) => CopyState::New,
                Some(Record::Current { .. }) => CopyState::Current,
                Some(Record::Outdated { .. }) => CopyState::Outdated,
                Some(Record::Deleted) => CopyState::Deleted,
            },
            is_missing: found.is_some_and(|found| !found.exists),
            unmounted: found.and_then(|found| found.unmounted.clone()),
            has_content: found.map(|found| found.has_content),
            obstacle: found.and_then(|found| self.judge(store, found)),
        }
    }
}
