//! Keeps machines working that were upgraded from release 0.1, which ignored some security keys.
//!
//! Enforcing such a key after an upgrade could cut the machine off from its cluster. The data directory therefore
//! records whether its agent has ever started without those keys.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use corediscover_catalog::acl::{Announcement, Enforcement};
use corediscover_election::INCARNATION_FILE;
use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::HostDisk;
use corediscover_host::files::{self, MODE_PRIVATE};

use super::Settings;
use crate::config::fragment::Protection;

/// File in the data directory that contains `REQUIRED` or `IGNORED`.
pub const PROTECTION_FILE: &str = "protection";
/// Security keys are enforced.
const REQUIRED: &str = "required\n";
/// Security keys are ignored, because the agent has run with them since release 0.1.
const IGNORED: &str = "ignored\n";

/// Returns the keys in `requested` that are ignored because the data directory is from release 0.1.
pub(super) fn ignored(
    requested: &BTreeMap<&'static str, Protection>,
    data_dir: Option<&Path>,
) -> Vec<&'static str> {
    let keys = requested.iter().filter(|(_, found)| found.asks && data_dir.is_some_and(ran_without));
    keys.map(|(key, _)| *key).collect()
}

/// Whether this data directory was created by release 0.1 and its agent has ignored security keys ever since.
fn ran_without(data_dir: &Path) -> bool {
    match std::fs::read_to_string(data_dir.join(PROTECTION_FILE)) {
        Ok(remembered) => remembered == IGNORED,
        // Releases after 0.1 write this file before any cluster state, so state without the file is from 0.1.
        Err(error) => {
            error.kind() == ErrorKind::NotFound
                && data_dir.join(INCARNATION_FILE).is_file()
                && has_cluster_state(&HostDisk, data_dir)
        }
    }
}

/// Records in the data directory whether the agent ignores security keys. The caller must hold the lock on
/// the directory. `waits_for_acls` is the earlier result of [`Settings::waits_for_acls`].
pub fn remember_protection(settings: &Settings, waits_for_acls: bool) {
    let is_without = !settings.ignored_protection.is_empty() || waits_for_acls;
    remember(settings, if is_without { IGNORED } else { REQUIRED });
}

/// Records that the cluster has ACLs, so that the agent never runs without them again.
pub fn remember_acls(settings: &Settings) {
    if settings.ignored_protection.is_empty() {
        remember(settings, REQUIRED);
    }
}

fn remember(settings: &Settings, present: &str) {
    let Some(data_dir) = &settings.data_dir else { return };
    let path = data_dir.join(PROTECTION_FILE);
    if std::fs::read_to_string(&path).is_ok_and(|remembered| remembered == present) {
        return;
    }
    // The agent keeps running if the disk is full; the next start tries again.
    if let Err(error) = files::write_atomic(&path, present.as_bytes(), MODE_PRIVATE) {
        tracing::warn!("{error:#}");
    }
}

impl Settings {
    /// Whether ACLs are configured but not enforced yet, because the agent was upgraded from release 0.1,
    /// which ignored them. Enforcement starts when the cluster's ACLs are bootstrapped, so that an upgrade
    /// locks nobody out.
    pub fn waits_for_acls(&self) -> bool {
        self.acl.settings.enabled && self.data_dir.as_deref().is_some_and(ran_without)
    }

    /// The ACL settings that this agent announces to the other members; `None` if its configuration does not set `acl.enabled`.
    pub fn acl_announcement(&self) -> Option<Announcement> {
        let enforcement = Enforcement::of(&self.acl.settings);
        self.acl.is_configured.then(|| Announcement { enforcement, waits: self.waits_for_acls() })
    }

    /// Logs the configuration warnings, and an error for each security feature that is not enforced.
    pub fn log_notes(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
        if !self.ignored_protection.is_empty() {
            tracing::error!(
                "this agent is open to anyone who can reach it: {} has no effect, because the machine was \
                 upgraded from release 0.1. To enable it, start the agent once without the key, and then add it again",
                self.ignored_protection.join(", ")
            );
        }
        if self.waits_for_acls() {
            tracing::error!(
                "ACLs are configured but not enforced after the upgrade from release 0.1: this agent is open to \
                anyone who can reach it until `corediscover acl bootstrap` creates the first management token"
            );
        }
    }
}
