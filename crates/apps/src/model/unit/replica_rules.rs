//! The rules that depend on other services or on the machines. They are no part of a version, so they restart nothing.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{Declaration, SECTION};
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;

/// Begins the rules that differ between the replicas of one version.
const HEADER: &str = "\n# The rules of this replica.\n[X-Fleet]\n";

#[derive(Debug, Clone, Default)]
pub struct ReplicaRules {
    /// The patterns of the units that cannot be on the same machine.
    pub conflicts: BTreeSet<String>,
    /// The services that write to the same data.
    pub shares_data_with: BTreeSet<String>,
    /// The only machines that have the service's paths, devices and addresses. It is empty if all have them.
    pub nodes: BTreeSet<String>,
}

impl ReplicaRules {
    pub fn append_to(&self, text: &str) -> String {
        let Self { conflicts, shares_data_with, nodes } = self;
        let mut lines: Vec<String> =
            conflicts.iter().map(|pattern| format!("Conflicts={pattern}\n")).collect();
        lines.extend(nodes.iter().map(|node| format!("MachineMetadata=\"{HOSTNAME_KEY}={node}\"\n")));
        lines.extend((!shares_data_with.is_empty()).then(|| format!("[{SECTION}]\n")));
        lines.extend(
            shares_data_with.iter().map(|service| format!("{}={service}\n", Declaration::SHARES_DATA_WITH)),
        );
        if lines.is_empty() { text.to_owned() } else { format!("{text}{HEADER}{}", lines.concat()) }
    }
}

pub fn without_replica_rules(text: &str) -> &str {
    text.split_once(HEADER).map_or(text, |(version, _)| version)
}
