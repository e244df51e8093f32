//! The members of the cluster, from gossip.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_gossip::{Locked, MemberList, OtherCluster, UserEvent};

use super::{RoundTrips, UserEvents};

/// Result of a request to join.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JoinReport {
    /// Number of addresses that were reached.
    pub joined: usize,
    /// Addresses that were not joined, with the reasons.
    pub failures: Vec<(String, String)>,
    /// Other clusters that were found at the addresses.
    pub other_clusters: Vec<OtherCluster>,
    /// Agents that could not be joined because the encryption keys do not match.
    pub locked: Vec<Locked>,
}

impl JoinReport {
    /// Whether one of the agents belongs to a cluster whose encryption key this agent lacks.
    pub fn is_key_needed(&self) -> bool {
        self.locked.iter().any(|locked| locked.has_key)
    }
}

/// No member has this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("agent: No node found with name '{0}'")]
pub struct NoSuchMember(pub String);

/// The members of the cluster, from gossip.
#[async_trait]
pub trait Members: Send + Sync {
    /// All known members by name, including this agent.
    fn members(&self) -> MemberList;

    /// Receives each change of [`Members::members`].
    fn changes(&self) -> tokio::sync::watch::Receiver<MemberList>;

    /// Measured round trips to other members; none are measured without gossip.
    fn round_trips(&self) -> RoundTrips {
        RoundTrips::default()
    }

    /// Time since anything arrived at this agent's gossip port. Zero without gossip.
    fn silent_for(&self) -> Duration {
        Duration::ZERO
    }

    /// How long all of this agent's probes have been failing; `None` if the last one succeeded.
    fn unanswered_for(&self) -> Option<Duration> {
        None
    }

    /// Whether an agent responds over TCP at this gossip address.
    async fn answers(&self, _address: SocketAddr) -> bool {
        true
    }

    /// The user events that match this agent; none without gossip.
    fn user_events(&self) -> UserEvents {
        UserEvents::default()
    }

    /// Sends a user event to all members, this one included.
    async fn fire(&self, _event: UserEvent) {}

    /// Joins through `addresses` (host, host:port, bracketed IPv6).
    async fn join(&self, addresses: &[String]) -> JoinReport;

    /// Other clusters found at addresses that this agent is configured to join.
    async fn other_clusters(&self) -> Vec<OtherCluster>;

    /// Announces that this agent is leaving, and waits until the announcement has spread.
    async fn leave(&self);

    /// Marks a failed member as having left; `prune` also removes it at once.
    async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NoSuchMember>;
}
