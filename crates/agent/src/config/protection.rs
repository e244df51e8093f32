//! What the configuration asks for to protect the agent and is not carried out. An agent does not start open when its
//! operator believes that it is closed.
//!
//! Release 0.1 accepted these keys with a warning. Machines that it ran start with the next release, too; so a data
//! directory remembers whether its agent was ever started without such keys.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::HostDisk;
use corediscover_host::files::{self, MODE_PRIVATE};
use corediscover_host::hint::fault;
use corediscover_model::acl::{Announcement, Enforcement};
use corediscover_model::election::INCARNATION_FILE;

use super::Settings;
use super::fragment::Protection;
use super::keys::{KEYS, Support};

/// File in the data directory with [`REQUIRED`] or [`IGNORED`].
pub const PROTECTION_FILE: &str = "protection";
/// Keys that are not carried out are refused.
const REQUIRED: &str = "required\n";
/// The agent has run with them since release 0.1.
const IGNORED: &str = "ignored\n";

/// The keys that ask for protection in vain. `asked` has the keys that were given.
///
/// # Errors
/// If there are any, and the data directory is not from release 0.1.
pub(super) fn ignored(
    asked: &BTreeMap<&'static str, Protection>,
    data_dir: Option<&Path>,
) -> anyhow::Result<Vec<&'static str>> {
    let keys: Vec<&str> = asked.iter().filter(|(_, found)| found.asks).map(|(key, _)| *key).collect();
    let Some(first) = keys.first() else { return Ok(keys) };
    if data_dir.is_some_and(ran_without) {
        return Ok(keys);
    }
    let reason = KEYS.iter().find_map(|(key, support)| match support {
        Support::Protects(reason) if key == first => Some(*reason),
        _ => None,
    });
    Err(fault(
        format!(
            "{}: {} is not supported: {}",
            asked[first].place,
            keys.join(", "),
            reason.unwrap_or_default()
        ),
        "remove the key, and let a firewall decide who reaches the agent's ports",
    ))
}

/// Whether the agent of this data directory has run without what such keys ask for since release 0.1.
fn ran_without(data_dir: &Path) -> bool {
    match std::fs::read_to_string(data_dir.join(PROTECTION_FILE)) {
        Ok(remembered) => remembered == IGNORED,
        // Every later release writes the file before any cluster state.
        Err(error) => {
            error.kind() == ErrorKind::NotFound
                && data_dir.join(INCARNATION_FILE).is_file()
                && has_cluster_state(&HostDisk, data_dir)
        }
    }
}

/// Notes in the data directory whether its agent runs with such keys. Only the agent that has locked it may call this.
/// `waits_for_acls` is what [`Settings::waits_for_acls`] said before.
pub fn remember_protection(settings: &Settings, waits_for_acls: bool) {
    let is_without = !settings.ignored_protection.is_empty() || waits_for_acls;
    remember(settings, if is_without { IGNORED } else { REQUIRED });
}

/// Notes that the cluster has ACLs: from now on the agent never runs without them.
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
    // On a full disk the agent still serves; the next start tries again.
    if let Err(error) = files::write_atomic(&path, present.as_bytes(), MODE_PRIVATE) {
        tracing::warn!("{error:#}");
    }
}

impl Settings {
    /// Whether release 0.1 ran this agent with the same keys for ACLs, and without ACLs. So it goes on until its cluster has
    /// some: an upgrade locks nobody out.
    pub fn waits_for_acls(&self) -> bool {
        self.acl.settings.enabled && self.data_dir.as_deref().is_some_and(ran_without)
    }

    /// The ACL settings that this agent announces to the other members; `None` if its configuration does not set `acl.enabled`.
    pub fn acl_announcement(&self) -> Option<Announcement> {
        let enforcement = Enforcement::of(&self.acl.settings);
        self.acl.is_configured.then(|| Announcement { enforcement, waits: self.waits_for_acls() })
    }

    /// Writes what the operator should know about the configuration to the log.
    pub fn log_notes(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
        if !self.ignored_protection.is_empty() {
            tracing::error!(
                "this agent is open to everybody who reaches it, although its configuration asks for protection: {} \
                 is not supported; release 0.1 accepted it, and new machines refuse it",
                self.ignored_protection.join(", ")
            );
        }
        if self.waits_for_acls() {
            tracing::error!(
                "the configuration asks for ACLs, which release 0.1 did not have: until `corediscover acl bootstrap` makes the \
                 first management token, this agent is open to everybody who reaches it"
            );
        }
    }
}
