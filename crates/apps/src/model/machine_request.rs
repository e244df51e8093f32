//! The workstation's requests about the containers of one machine. This JSON is exchanged between releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Request {
    /// This is the only request whose response has any reports.
    Inspect {
        units: Vec<String>,
    },
    /// Makes a sent file that the unit's container has changed the first data of its successor.
    Inherit {
        unit: String,
        target: String,
    },
    /// Removes the containers of units that have stopped, without waiting for the executor.
    Remove {
        units: Vec<String>,
    },
    RemoveImages {
        images: Vec<PulledImage>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PulledImage {
    /// The reference with the digest.
    pub reference: String,
    /// The name in the Compose file.
    pub source: String,
}

/// By unit name.
pub type Reports = BTreeMap<String, ContainerReport>;

/// The fields are also those of `app ps --json`. A replica of release 0.4 has only changed files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerReport {
    pub uptime_seconds: Option<u64>,
    /// The number of restarts since the machine booted.
    pub restarts: Option<u32>,
    pub last_exit: Option<String>,
    /// The output of the last healthcheck, if it has failed.
    pub check_output: Option<String>,
    /// The paths in the container of the sent files that it has changed.
    pub changed_files: Vec<String>,
}
