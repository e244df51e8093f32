//! The leader's report about the servers, for display and for `/v1/operator`.

use std::time::Duration;

use corediscover_base::names::ClusterId;
use serde::{Deserialize, Serialize};

use super::Mode;
use super::autopilot::{AutopilotState, View, VoterChange};
use super::candidate::{NoCandidate, Requirement};
use super::holdings::DataSummary;
use super::replacement_limit::Replacement;
use crate::state::{Nomination, ServerTable, Swap};

/// The state of the servers, and how the leader is handling missing ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The configured mode for handling missing servers.
    pub mode: Mode,
    /// How many milliseconds a server must have been dead before it is replaced.
    pub replace_after_ms: u64,
    /// The target number of servers.
    pub wanted: usize,
    /// Whether an operator set that number.
    pub wanted_by_operator: bool,
    /// The servers in the Raft configuration.
    pub servers: Vec<ServerReport>,
    /// The machine that is becoming a server.
    pub pending: Option<Nomination>,
    /// The change that the leader proposes to an operator instead of applying it.
    pub proposal: Option<Proposal>,
    /// The last completed change.
    pub last: Option<Swap>,
    /// Why missing servers are not being replaced.
    pub reason: Option<String>,
    /// The number of times the cluster was recovered from a permanent loss of quorum.
    pub epoch: u64,
    /// The ids of the clusters that this one was recovered from.
    pub predecessors: Vec<ClusterId>,
    /// Recent replacements of dead servers; empty if the leader runs an earlier version.
    #[serde(default)]
    pub replacements: Vec<Replacement>,
    /// A summary of the cluster's data; `None` if the leader runs release 0.1.
    #[serde(default)]
    pub holds: Option<DataSummary>,
}

/// One server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    /// Its Raft id.
    pub id: u64,
    /// Its node name.
    pub name: String,
    /// Its incarnation: the UUID of its data directory.
    pub incarnation: String,
    /// Its RPC address.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is reachable over gossip or Raft.
    pub up: bool,
    /// How many milliseconds it has been dead.
    pub dead_for_ms: Option<u64>,
    /// Milliseconds since this leader last saw it go up or down.
    pub stable_for_ms: u64,
    /// The index of the last log entry that it is known to have.
    pub last_index: Option<u64>,
    /// Milliseconds since it last responded to the leader.
    pub heard_ms: Option<u64>,
}

/// A change that waits for an operator's confirmation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Node name of the dead server; `None` if a server is added and none replaced.
    pub old: Option<String>,
    /// Node name of the client that becomes a server.
    pub new: String,
}

impl AutopilotState {
    /// Builds a report on the current state of the servers.
    pub fn report(&self, now: Duration, view: &View<'_>) -> Report {
        let table = view.catalog.servers();
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let servers = view.configured.iter().map(|server| ServerReport {
            id: server.id,
            name: server.name.clone(),
            incarnation: server.incarnation.clone(),
            address: server.address.clone(),
            voter: server.voter,
            leader: server.leader,
            up: view.is_up(server),
            dead_for_ms: self.dead_for(now, server.id).map(millis),
            stable_for_ms: self
                .state
                .get(&server.id)
                .map_or(0, |(_, since)| millis(now.saturating_sub(*since))),
            last_index: server.last_index,
            heard_ms: server.heard.map(millis),
        });
        let (proposal, reason) = self.outlook(now, view, table);
        Report {
            mode: view.mode(),
            replace_after_ms: millis(view.policy.replace_after),
            wanted: view.wanted(),
            wanted_by_operator: table.wanted.is_some(),
            servers: servers.collect(),
            pending: table.nomination.clone(),
            proposal,
            last: table.history.last().cloned(),
            reason,
            epoch: table.epoch,
            predecessors: table.predecessors.clone(),
            replacements: self.replacement_limit.report(now),
            holds: Some(self.activity.holdings(now, view.catalog)),
        }
    }

    /// The change that waits for an operator, and the reason why missing servers are not being replaced.
    fn outlook(
        &self,
        now: Duration,
        view: &View<'_>,
        table: &ServerTable,
    ) -> (Option<Proposal>, Option<String>) {
        if table.nomination.is_some() {
            return (None, None);
        }
        if !view.has_quorum() {
            return (None, Some("a majority of the servers is down".to_owned()));
        }
        let Some(need) = self.need(now, view) else { return (None, self.not_yet(now, view)) };
        let (old, ordered) = match &need {
            VoterChange::Shrink(_) => return (None, None),
            VoterChange::Replace(_, node) => (Some(node.clone()), false),
            VoterChange::Grow => (None, table.wanted.is_some()),
        };
        let missing = match &old {
            Some(node) => format!("{node} is dead"),
            None => format!("the cluster has {} of {} servers", view.voters().count(), view.wanted()),
        };
        let failure = table.failure.as_ref().map_or_default(|text| format!("; {text}"));
        match self.candidate(now, view, None, Requirement::Stable) {
            Err(NoCandidate { why, is_temporary: true }) => (None, Some(format!("{missing}, and {why}"))),
            Err(NoCandidate { why, .. }) => (None, Some(format!("{missing}, and {why}{failure}"))),
            Ok(_) if ordered => (None, None),
            Ok(candidate) => match view.mode() {
                Mode::Off => (None, Some(format!("{missing}, and replacement is switched off"))),
                Mode::Propose => (Some(Proposal { old, new: candidate.node }), Some(missing)),
                Mode::Auto => {
                    let hold = old.and_then(|_| self.replacement_limit.hold(now));
                    (None, hold.map(|hold| format!("{missing}; {hold}")))
                }
            },
        }
    }

    fn not_yet(&self, now: Duration, view: &View<'_>) -> Option<String> {
        let down = view.voters().filter_map(|server| Some((self.dead_for(now, server.id)?, server)));
        let (dead, server) = down.max_by_key(|(dead, _)| *dead)?;
        let after = view.policy.replace_after;
        Some(format!(
            "{} has been dead for {}s; it may be replaced after {}s",
            server.name,
            dead.as_secs(),
            after.as_secs()
        ))
    }
}
