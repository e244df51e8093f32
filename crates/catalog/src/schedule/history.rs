//! The earlier versions of a unit, which `fleet rollback` returns to.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::{SignedUnit, Unit};

/// The number of earlier versions that are kept for each unit.
pub const VERSIONS_MAX: usize = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct History {
    /// The oldest version comes first.
    earlier: Vec<Version>,
    /// The version that the last rollback replaced. Its attachments are needed again if the rollback fails.
    undone: Option<Version>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Version {
    signed: Arc<SignedUnit>,
    /// The digest of its attachments.
    pub(super) attachments: Option<String>,
}

impl History {
    pub fn previous(&self) -> Option<&Arc<SignedUnit>> {
        self.earlier.last().map(|version| &version.signed)
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &Version> {
        self.earlier.iter().chain(&self.undone)
    }

    /// Records that `next` replaces a version with another text. A rollback shortens the history instead of extending
    /// it, so that a later rollback does not return to the version of a failed update.
    pub(super) fn record(&mut self, old: &Unit, next: &SignedUnit) {
        let replaced =
            Version { signed: old.signed.clone(), attachments: old.parsed.rules.attachments.clone() };
        // The text alone is not enough, because the history can contain the same text twice.
        let is_rollback = self.previous().is_some_and(|previous| {
            previous.text == next.text && previous.derive(&next.name, next.version).origin == next.origin
        });
        if is_rollback {
            self.earlier.pop();
            self.undone = Some(replaced);
        } else {
            self.earlier.push(replaced);
            self.earlier.drain(..self.earlier.len().saturating_sub(VERSIONS_MAX));
            self.undone = None;
        }
    }
}
