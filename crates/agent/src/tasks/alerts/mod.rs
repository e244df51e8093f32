//! The tasks of alerts. The leader finds the problems and sends the messages, each server watches for a lost quorum, and
//! each agent measures its disks. `corediscover-alerts` describes the flows.

mod delivery;
mod detection;
mod disks;
mod outage;

use std::path::PathBuf;
use std::time::Duration;

use corediscover_agent_core::handle::{AgentHandle, ReadMode, Topic, Watch};
use corediscover_alerts::model::message::Origin;
use corediscover_alerts::model::outage::Voters;
use corediscover_catalog::alerts::{AlertCommand, Alerts, Settings};
use corediscover_catalog::state::{Command, TableCommand, TableName};
use corediscover_gossip::MemberStatus;
use tokio::sync::watch;
use tokio::time::timeout;

use super::leader::while_leading;

/// The delay after a failed write to the log.
const WRITE_RETRY: Duration = Duration::from_secs(1);
/// A server whose disk is full keeps a write waiting.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct AlertTask {
    pub(crate) agent: AgentHandle,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) leading: watch::Receiver<bool>,
}

/// The intervals of the tasks. A short delay shortens all of them.
struct Pace(Duration);

impl Pace {
    fn of(settings: &Settings) -> Self {
        Self(settings.delay())
    }

    fn survey(&self) -> Duration {
        (self.0 / 4).min(Duration::from_secs(5))
    }

    /// The interval of heartbeats and of measuring the disks.
    fn routine(&self) -> Duration {
        self.0.min(Duration::from_mins(1))
    }

    /// The least time between two messages, and the first backoff.
    fn message(&self) -> Duration {
        (self.0 / 4).min(Duration::from_secs(30))
    }

    fn next_backoff(&self, previous: Duration) -> Duration {
        (previous * 2).clamp(self.message(), (self.0 * 2).min(Duration::from_mins(5)))
    }
}

impl AlertTask {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let leading = || self.leading.clone();
        tokio::select! {
            never = Box::pin(while_leading(leading(), || self.keep_detecting())) => never,
            never = Box::pin(while_leading(leading(), || self.keep_testing())) => never,
            never = Box::pin(while_leading(leading(), || self.keep_beating())) => never,
            never = Box::pin(self.keep_delivering()) => never,
            never = Box::pin(self.watch_for_outages()) => never,
            never = Box::pin(self.watch_disks()) => never,
        }
    }

    fn node(&self) -> &str {
        &self.agent.identity.node_name
    }

    /// The table is empty on a client, so a client sends nothing.
    fn table(&self) -> Alerts {
        self.agent.replica.load().table::<Alerts>().clone()
    }

    fn changes(&self) -> Watch {
        self.agent.replica.watch(Topic::Table(TableName::Alerts))
    }

    /// Waits until `select` finds something in the table.
    async fn wait_for<T>(&self, select: impl Fn(&Alerts) -> Option<T>) -> T {
        let mut changes = self.changes();
        loop {
            if let Some(found) = select(&self.table()) {
                return found;
            }
            changes.changed().await;
        }
    }

    /// Waits for `delay`, or until an operator replaces this revision of the settings.
    async fn pause(&self, delay: Duration, revision: u64) {
        let revised = self.wait_for(|table| (table.revision != revision).then_some(()));
        timeout(delay, revised).await.unwrap_or_default();
    }

    /// Whether a majority confirms the leader, and this replica has all of its entries.
    async fn has_quorum(&self) -> bool {
        self.agent.consensus.barrier(ReadMode::Consistent).await.is_ok()
    }

    /// Returns whether the command is in this agent's replica. Every caller tries again if it is not.
    async fn write(&self, command: AlertCommand) -> bool {
        let write = async {
            self.agent.consensus.propose(Command::Table(TableCommand::Alerts(command))).await?;
            self.agent.consensus.barrier(ReadMode::Default).await?;
            anyhow::Ok(())
        };
        let result = timeout(WRITE_TIMEOUT, write).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.inspect_err(|error| tracing::debug!("cannot write to the table of alerts: {error:#}")).is_ok()
    }

    fn origin(&self, settings: &Settings) -> Origin {
        Origin {
            name: settings.name.as_ref().unwrap_or(&self.agent.identity.datacenter).clone(),
            cluster_id: self.agent.replica.load().cluster().map_or_default(ToString::to_string),
        }
    }

    async fn voters(&self) -> Voters {
        let mut peers = self.agent.consensus.status().await.peers;
        peers.sort_by(|one, other| one.name.cmp(&other.name));
        let members = self.agent.members.members();
        let is_alive = |name: &String| {
            name == self.node()
                || members.get(name).is_some_and(|member| member.status == MemberStatus::Alive)
        };
        let (alive, absent) =
            peers.into_iter().filter(|peer| peer.voter).map(|peer| peer.name).partition(is_alive);
        Voters { alive, absent }
    }
}
