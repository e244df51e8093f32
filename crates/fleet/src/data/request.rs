//! The requests that the workstation sends to a machine, each as one line of JSON.

use corediscover_scheduler::model::unit_data::Store;
use corediscover_volumes::inherited::Inheritance;
use serde::{Deserialize, Serialize};

use super::facts::Facts;
use super::fetch::Fetch;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) enum Request {
    /// Returns the [`Facts`] of each store.
    Inspect {
        stores: Vec<Store>,
        is_source: bool,
    },
    /// Returns the names of the running containers that mount a store.
    Containers {
        stores: Vec<Store>,
    },
    /// Replaces the staging directories of earlier attempts with empty ones.
    Prepare {
        id: String,
        sources: Vec<Facts>,
    },
    /// Prints an archive instead of JSON.
    Send {
        store: Store,
    },
    /// Extracts the archive that follows the request, and syncs it to the disk.
    Receive {
        id: String,
        store: Store,
    },
    /// Returns the digest of the store or, with an `id`, of its staged copy.
    Digest {
        id: Option<String>,
        store: Store,
    },
    MarkVerified {
        id: String,
        stores: Vec<Store>,
    },
    /// Returns the paths at which earlier data was set aside.
    Activate {
        id: String,
        stores: Vec<Store>,
    },
    Discard {
        stores: Vec<Store>,
    },
    /// Prepares for an archive from the workstation, which `Receive` then extracts.
    BeginUpload {
        id: String,
        store: Store,
        is_directory: bool,
    },
    FinishUpload {
        id: String,
        store: Store,
    },
    /// Returns the directories above the stores that do not exist.
    MissingParents {
        stores: Vec<Store>,
    },
    /// Returns whether the machine has reported the backups that it holds for an earlier cluster.
    IsScanned(Inheritance),
    /// Prints a line of JSON for each event.
    Fetch(Box<Fetch>),
}

impl Request {
    /// Whether the machine can abandon the request at any point.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Inspect { .. }
                | Self::Containers { .. }
                | Self::Send { .. }
                | Self::Digest { .. }
                | Self::MissingParents { .. }
                | Self::IsScanned(_)
        )
    }
}
