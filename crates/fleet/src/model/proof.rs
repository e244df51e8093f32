//! Interprets the tests with which `fleet up` ends.

use serde::Deserialize;

use super::probe::{self, Report, property};

/// Shell script that runs as root on a machine and prints an [`Observation`].
pub(crate) const SCRIPT: &str = probe::script!("proof.sh");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyState {
    Serving,
    /// The unit runs, but HAProxy does not yet. Its image may still be downloading.
    Starting,
    Down,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Observation {
    /// Whether the C library resolves a name in the cluster's domain.
    pub(crate) resolves: bool,
    pub(crate) proxy: ProxyState,
}

impl Observation {
    pub(crate) fn read(output: &str) -> Self {
        let report = Report::parse(output.as_bytes());
        let proxy = match property(&report.text("proxy"), "ActiveState") {
            "active" if report.has("haproxy") => ProxyState::Serving,
            "active" => ProxyState::Starting,
            _ => ProxyState::Down,
        };
        Self { resolves: report.has("resolves"), proxy }
    }
}

/// The output of `resolved status --json`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ResolverStatus {
    /// The result of a lookup through systemd-resolved.
    pub(crate) machine: String,
    /// The result of a lookup at the containers' address, or the reason why they do not use it; `None` if they are not served.
    pub(crate) container: Option<String>,
    /// A command for root, if `container` is such a reason.
    pub(crate) container_fix: Option<String>,
    /// Whether that reason is a firewall.
    pub(crate) container_blocked: bool,
    /// Whether Docker's settings have the resolver's address.
    pub(crate) docker_told: bool,
}

impl ResolverStatus {
    pub(crate) const FOUND: &'static str = "found";
}
