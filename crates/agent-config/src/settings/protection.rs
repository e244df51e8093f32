//! Refuses to start an agent whose security settings have had no effect since release 0.1.
//!
//! Release 0.1 ignored those settings, and releases up to 0.5 kept ignoring them on its data directories. Enforcing
//! them unannounced would lock out the clients, and ignoring them would leave the agent open, so the operator decides.

use std::io::ErrorKind;
use std::path::Path;

use corediscover_catalog::acl::{Announcement, Enforcement};
use corediscover_election::INCARNATION_FILE;
use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::HostDisk;
use corediscover_host::files::{self, MODE_PRIVATE};
use corediscover_host::hint::fault;

use super::Settings;

/// File in the data directory that contains `REQUIRED` or `IGNORED`.
pub const PROTECTION_FILE: &str = "protection";
/// Security keys are enforced.
const REQUIRED: &str = "required\n";
/// Security keys are ignored, because the agent has run with them since release 0.1.
const IGNORED: &str = "ignored\n";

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

/// Records in the data directory that the agent enforces its security settings. The caller must hold the lock on the
/// directory, and [`Settings::refuse_ignored_protection`] must have passed.
pub fn remember_protection(settings: &Settings) {
    let Some(data_dir) = &settings.data_dir else { return };
    let path = data_dir.join(PROTECTION_FILE);
    if std::fs::read_to_string(&path).is_ok_and(|remembered| remembered == REQUIRED) {
        return;
    }
    // The agent keeps running if the disk is full; the next start tries again.
    if let Err(error) = files::write_atomic(&path, REQUIRED.as_bytes(), MODE_PRIVATE) {
        tracing::warn!("{error:#}");
    }
}

impl Settings {
    /// Checks that the agent has not been ignoring its security settings.
    ///
    /// # Errors
    /// If ACLs or `auto_encrypt.tls` are configured, but were never in effect on this data directory.
    pub fn refuse_ignored_protection(&self) -> anyhow::Result<()> {
        let keys = match (self.acl.settings.enabled, self.connect.requests_certificate) {
            (true, true) => "acl.enabled and auto_encrypt.tls",
            (true, false) => "acl.enabled",
            (false, true) => "auto_encrypt.tls",
            (false, false) => return Ok(()),
        };
        let Some(data_dir) = self.data_dir.as_deref().filter(|path| ran_without(path)) else { return Ok(()) };
        Err(fault(
            format!(
                "the configuration sets {keys}, which this agent has ignored since release 0.1 created {}, so it has \
                 been open to anyone who can reach it",
                data_dir.display()
            ),
            format!(
                "to enforce the configuration, run `echo required > {}` as the agent's user and start the agent again. \
                 With ACLs, clients then need tokens, and `corediscover acl bootstrap` creates the first one. To keep \
                 the agent open, remove {keys} from the configuration",
                data_dir.join(PROTECTION_FILE).display()
            ),
        ))
    }

    /// The ACL settings that this agent announces to the other members; `None` if its configuration does not set `acl.enabled`.
    pub fn acl_announcement(&self) -> Option<Announcement> {
        let enforcement = Enforcement::of(&self.acl.settings);
        self.acl.is_configured.then_some(Announcement { enforcement, waits: false })
    }

    /// Logs the configuration warnings.
    pub fn log_notes(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }
}
