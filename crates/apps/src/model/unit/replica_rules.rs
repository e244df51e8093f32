//! The rules that depend on other services or on the machines, and the settings. They are no part of a version, so they restart nothing.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{Declaration, RULES_HEADER, SECTION};
use corediscover_catalog::schedule::attachments::DIGEST_KEY;
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::volume_backups::Policy;

/// Begins the last part of the rules.
const SETTINGS_HEADER: &str = "# The settings that change without a restart.\n";
pub(super) const SERVED_PORT_KEY: &str = "ServedPort";

#[derive(Debug, Clone, Default)]
pub struct ReplicaRules {
    /// The patterns of the units that cannot be on the same machine.
    pub conflicts: BTreeSet<String>,
    /// The services that write to the same data.
    pub shares_data_with: BTreeSet<String>,
    /// The only machines that have the service's paths, devices and addresses. It is empty if all have them.
    pub nodes: BTreeSet<String>,
    pub settings: Settings,
}

/// The rules that all replicas of a version have, and that its own unit keeps for a rollback.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub backup: Option<Policy>,
    /// The digest of the version's attachments together with its registry login.
    pub login_digest: Option<String>,
    /// The port on which the previous version listened. It stands in for a healthcheck.
    pub served_port: Option<u16>,
}

impl ReplicaRules {
    pub fn append_to(&self, text: &str) -> String {
        let Self { conflicts, shares_data_with, nodes, settings } = self;
        let mut lines: Vec<String> =
            conflicts.iter().map(|pattern| format!("Conflicts={pattern}\n")).collect();
        lines.extend(nodes.iter().map(|node| format!("MachineMetadata=\"{HOSTNAME_KEY}={node}\"\n")));
        lines.extend((!shares_data_with.is_empty()).then(|| format!("[{SECTION}]\n")));
        lines.extend(
            shares_data_with.iter().map(|service| format!("{}={service}\n", Declaration::SHARES_DATA_WITH)),
        );
        settings.apply_to(&format!("{text}{RULES_HEADER}{}", lines.concat()))
    }
}

impl Settings {
    /// Replaces the settings in a unit's text, and keeps its other rules.
    pub fn apply_to(&self, text: &str) -> String {
        let rest = text.split_once(SETTINGS_HEADER).map_or(text, |(rest, _)| rest);
        let rest = rest.strip_suffix(RULES_HEADER).unwrap_or(rest);
        let mut lines = self.backup.as_ref().map_or_default(Policy::lines);
        lines.extend(self.served_port.map(|port| format!("{SERVED_PORT_KEY}={port}")));
        if !lines.is_empty() {
            lines.insert(0, format!("[{SECTION}]"));
        }
        lines.extend(self.login_digest.iter().map(|digest| format!("[X-Fleet]\n{DIGEST_KEY}={digest}")));
        if lines.is_empty() {
            return rest.to_owned();
        }
        let header = if rest.contains(RULES_HEADER) { "" } else { RULES_HEADER };
        format!("{rest}{header}{SETTINGS_HEADER}{}\n", lines.join("\n"))
    }
}
