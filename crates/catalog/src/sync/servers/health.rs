//! Evaluates server health by the rules of Consul's autopilot.

use std::time::Duration;

use super::{Report, ServerReport};
use crate::state::Autopilot;

/// Lower bound for the last-contact threshold. Heartbeats are up to 256 ms apart, so a lower value would make
/// healthy servers look unhealthy.
const CONTACT_THRESHOLD_MIN: Duration = Duration::from_millis(600);

/// Evaluates the servers in a report against the operator's thresholds.
#[derive(Debug, Clone, Copy)]
pub struct Health<'a> {
    servers: &'a [ServerReport],
    threshold: Duration,
    trailing: u64,
    last_index: u64,
}

impl<'a> Health<'a> {
    pub fn new(report: &'a Report, settings: &Autopilot) -> Self {
        let servers = &report.servers;
        Self {
            servers,
            threshold: Duration::from_millis(settings.last_contact_threshold_ms).max(CONTACT_THRESHOLD_MIN),
            trailing: settings.max_trailing_logs,
            last_index: servers.iter().filter_map(|server| server.last_index).max().unwrap_or(0),
        }
    }

    /// Whether a server is up, responded recently, and has nearly all of the log.
    pub fn of(&self, server: &ServerReport) -> bool {
        let near = server.heard_ms.is_some_and(|ms| Duration::from_millis(ms) <= self.threshold);
        let last = server.last_index.unwrap_or(0);
        server.up && (server.leader || near) && last + self.trailing >= self.last_index
    }

    /// Whether all servers are healthy.
    pub fn of_all(&self) -> bool {
        self.servers.iter().all(|server| self.of(server))
    }

    /// How many healthy servers may fail before the majority is lost.
    pub fn tolerance(&self) -> usize {
        let voters = self.servers.iter().filter(|server| server.voter);
        let healthy = voters.clone().filter(|server| self.of(server)).count();
        healthy.saturating_sub(voters.count() / 2 + 1)
    }
}
