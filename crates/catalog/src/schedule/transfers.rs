//! Transfers, which keep units stopped while `fleet move` copies their data to another machine.
//!
//! The units stay pinned to the source until one log entry pins all of them to the target. Whenever the command is
//! interrupted, the pins therefore name the one machine that has all the data.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Schedule;
use super::change::ChangeError;
use super::pins::{Markers, Pin};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Transfer {
    /// The units that move together, each with the version in which its volumes were found.
    pub units: BTreeMap<String, u64>,
    pub from: String,
    pub to: String,
    /// The target's markers when the transfer began, which the table fills in.
    pub markers: Markers,
    /// The volumes that the operator has named, so that a continued move copies them too.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// The paths that the operator has named.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paths: BTreeSet<String>,
}

/// The operator's command chooses a random `id` for each attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum TransferChange {
    /// Pins the units to the source, and stops them.
    Begin { id: String, transfer: Transfer },
    /// Pins the units to the target. It fails if a unit has changed or still has a copy.
    Commit { id: String },
    /// Lets the units run on the source again. It has no effect after a commit.
    Cancel { id: String },
}

impl Schedule {
    /// The transfer that keeps a unit stopped, with its id.
    pub fn transfer_of(&self, name: &str) -> Option<(&String, &Transfer)> {
        self.transfers.iter().find(|(_, transfer)| transfer.units.contains_key(name))
    }

    pub(super) fn change_transfer(&mut self, change: &TransferChange) -> Result<(), ChangeError> {
        match change {
            TransferChange::Begin { id, transfer } => self.begin_transfer(id, transfer),
            TransferChange::Commit { id } => self.commit_transfer(id),
            TransferChange::Cancel { id } => {
                self.transfers.remove(id);
                Ok(())
            }
        }
    }

    pub(super) fn cancel_transfer_of(&mut self, name: &str) {
        if let Some(id) = self.transfer_of(name).map(|(id, _)| id.clone()) {
            self.transfers.remove(&id);
        }
    }

    fn has_version(&self, name: &str, version: u64) -> bool {
        self.units.get(name).is_some_and(|unit| unit.signed.version == version && !unit.parsed.rules.global)
    }

    fn nodes_of(&self, name: &str) -> BTreeSet<&String> {
        self.placements.get(name).into_iter().flat_map(|placement| placement.slots.keys()).collect()
    }

    fn begin_transfer(&mut self, id: &str, transfer: &Transfer) -> Result<(), ChangeError> {
        let Transfer { units, from, to, .. } = transfer;
        let report = |node: &String| {
            let machine = self.machines.get(node).ok_or_else(|| ChangeError::NoMachine(node.clone()))?;
            Ok(machine.report.clone())
        };
        let (source, target) = (report(from)?, report(to)?);
        // Each transfer has a unit of its own, which limits their number.
        if units.is_empty() || from == to {
            return Err(ChangeError::Changed("the move".to_owned()));
        }
        for (name, version) in units {
            let is_on_source = match self.pins.get(name) {
                Some(pin) => pin.objection(from, &source).is_none(),
                None => self.nodes_of(name) == BTreeSet::from([from]),
            };
            let is_busy = self.transfer_of(name).is_some() || self.transfers.contains_key(id);
            if !is_on_source || is_busy || !self.has_version(name, *version) {
                return Err(ChangeError::Changed(name.clone()));
            }
            self.pins.entry(name.clone()).or_insert(Pin::new(from, &source, self.epoch + 1));
        }
        self.transfers.insert(id.to_owned(), Transfer { markers: target.markers, ..transfer.clone() });
        Ok(())
    }

    fn commit_transfer(&mut self, id: &str) -> Result<(), ChangeError> {
        let Transfer { units, to, markers, .. } =
            self.transfers.remove(id).ok_or_else(|| ChangeError::Changed("the move".to_owned()))?;
        let target = self.machines.get(&to).ok_or_else(|| ChangeError::NoMachine(to.clone()))?.report.clone();
        let pin = Pin::new(&to, &target, self.epoch + 1);
        if (Pin { markers, ..pin.clone() }).objection(&to, &target).is_some() {
            return Err(ChangeError::Changed(format!("the disk of {to}")));
        }
        for (name, version) in units {
            if !self.has_version(&name, version) || !self.nodes_of(&name).is_empty() {
                return Err(ChangeError::Changed(name));
            }
            let pin = pin.clone().completed(&target, &self.units[&name]);
            self.pins.insert(name, pin);
        }
        Ok(())
    }
}
