//! Cutovers, which record that a command has stopped an application's services in order to start them on other terms.
//!
//! The row is written before anything stops, and is removed in the log entry that starts the services again. A command that
//! dies in between therefore leaves an alarm, and everything that its repetition needs.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::shell::quote;
use serde::{Deserialize, Serialize};

use super::Schedule;
use super::change::ChangeError;
use super::overview::Alarm;

/// The protocol version that added cutovers.
pub const PROTOCOL: u32 = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Cutover {
    /// Each command chooses a random one, so a command that another one has replaced cannot complete.
    #[serde(rename = "ID")]
    pub id: String,
    pub kind: CutoverKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum CutoverKind {
    Restore(Restore),
    /// The containers of Compose on this machine may be stopped.
    Adoption {
        node: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Restore {
    pub service: String,
    /// The number of the replica.
    pub index: u32,
    /// The ids of the backups that the operator has accepted, by the name of their set.
    pub backups: BTreeMap<String, String>,
    /// The machine that had the data before the first attempt.
    pub from: String,
    pub to: String,
    /// The units that were running, and that start again at the end.
    pub running: BTreeSet<String>,
}

impl Cutover {
    pub fn restore(&self) -> Option<&Restore> {
        match &self.kind {
            CutoverKind::Restore(restore) => Some(restore),
            CutoverKind::Adoption { .. } => None,
        }
    }

    pub(super) fn alarm(&self, application: &str) -> Alarm {
        match &self.kind {
            CutoverKind::Restore(restore) => Alarm {
                message: format!("the restore of {application}/{} is unfinished", restore.service),
                cause: format!(
                    "the service stays stopped until its backup is in place on {}. If the command was interrupted, repeat \
                     it, or add --cancel to start the service on the data that it has",
                    restore.to
                ),
                fix: format!("{} # on your workstation", restore.command(application)),
            },
            CutoverKind::Adoption { node } => Alarm {
                message: format!("the adoption of {application} is unfinished"),
                cause: format!(
                    "Compose's containers on {node} may be stopped. If the command was interrupted, repeat it"
                ),
                fix: "corediscover deploy --adopt # on your workstation".to_owned(),
            },
        }
    }
}

impl Restore {
    /// The command that completes it.
    pub fn command(&self, application: &str) -> String {
        let index = if self.index == 1 { String::new() } else { format!(" --index {}", self.index) };
        format!("corediscover app -p {} restore{index} {}", quote(application), quote(&self.service))
    }
}

impl Schedule {
    pub(super) fn set_cutover(
        &mut self,
        application: &str,
        replaces: Option<&String>,
        cutover: Option<&Cutover>,
    ) -> Result<(), ChangeError> {
        if self.cutovers.get(application).map(|current| &current.id) != replaces {
            return Err(ChangeError::Changed(format!("the application {application}")));
        }
        match cutover {
            Some(cutover) => self.cutovers.insert(application.to_owned(), cutover.clone()),
            None => self.cutovers.remove(application),
        };
        Ok(())
    }
}
