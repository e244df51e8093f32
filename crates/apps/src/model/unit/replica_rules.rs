//! The rules that depend on other services or on the machines, and the settings of backups. They are no part of a version, so they restart nothing.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{Declaration, RULES_HEADER, SECTION};
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::volume_backups::Policy;

/// Begins the last part of the rules.
const BACKUPS_HEADER: &str = "# The backups of its data.\n";

#[derive(Debug, Clone, Default)]
pub struct ReplicaRules {
    /// The patterns of the units that cannot be on the same machine.
    pub conflicts: BTreeSet<String>,
    /// The services that write to the same data.
    pub shares_data_with: BTreeSet<String>,
    /// The only machines that have the service's paths, devices and addresses. It is empty if all have them.
    pub nodes: BTreeSet<String>,
    pub backup: Option<Policy>,
}

impl ReplicaRules {
    pub fn append_to(&self, text: &str) -> String {
        let Self { conflicts, shares_data_with, nodes, backup } = self;
        let mut lines: Vec<String> =
            conflicts.iter().map(|pattern| format!("Conflicts={pattern}\n")).collect();
        lines.extend(nodes.iter().map(|node| format!("MachineMetadata=\"{HOSTNAME_KEY}={node}\"\n")));
        lines.extend((!shares_data_with.is_empty()).then(|| format!("[{SECTION}]\n")));
        lines.extend(
            shares_data_with.iter().map(|service| format!("{}={service}\n", Declaration::SHARES_DATA_WITH)),
        );
        with_backups(&format!("{text}{RULES_HEADER}{}", lines.concat()), backup.as_ref())
    }
}

/// Replaces the settings of backups in a unit's text, and keeps its other rules.
pub fn with_backups(text: &str, policy: Option<&Policy>) -> String {
    let rest = text.split_once(BACKUPS_HEADER).map_or(text, |(rest, _)| rest);
    let rest = rest.strip_suffix(RULES_HEADER).unwrap_or(rest);
    let Some(policy) = policy else { return rest.to_owned() };
    let header = if rest.contains(RULES_HEADER) { "" } else { RULES_HEADER };
    format!("{rest}{header}{BACKUPS_HEADER}[{SECTION}]\n{}\n", policy.lines().join("\n"))
}
