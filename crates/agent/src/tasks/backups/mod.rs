//! Scheduled snapshots. Every server saves its own, and the leader uploads them.

mod saving;
mod uploading;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, Topic, Watch};
use corediscover_catalog::backups::{BackupCommand, Backups, Settings};
use corediscover_catalog::state::{Command, TableCommand, TableName};
use corediscover_host::clock;
use tokio::sync::watch;
use tokio::time::sleep;

use super::leader::while_leading;

/// The bounds of the backoff after a failed snapshot or upload.
const RETRY_FIRST: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_mins(10);
/// A new leader may refuse its first write.
const FIRST_WRITE_RETRY: Duration = Duration::from_millis(20);

pub(crate) struct BackupTask {
    pub(crate) node: String,
    /// `None` if the agent has no data directory.
    pub(crate) directory: Option<PathBuf>,
    /// Set when this process takes part in the bootstrap of its cluster.
    pub(crate) has_formed_cluster: Arc<AtomicBool>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
}

impl BackupTask {
    pub(crate) async fn run(self, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
        tokio::select! {
            never = self.keep_saving() => never,
            never = while_leading(leading, || self.lead()) => never,
        }
    }

    async fn lead(&self) -> ! {
        let mut backoff = FIRST_WRITE_RETRY;
        while let Err(error) = self.initialise().await {
            tracing::debug!("cannot turn on scheduled snapshots, retrying: {error:#}");
            sleep(backoff).await;
            backoff = RETRY_FIRST.min(backoff * 2);
        }
        self.keep_uploading().await
    }

    /// Turns on the schedule of a new cluster. In any other cluster, that write would prevent a downgrade.
    async fn initialise(&self) -> anyhow::Result<()> {
        if self.directory.is_none()
            || !self.has_formed_cluster.load(Ordering::Relaxed)
            || self.table().since != 0
        {
            return Ok(());
        }
        let settings = Box::new(Settings { enabled: true, ..Settings::default() });
        self.write(BackupCommand::Initialise { settings, now: clock::now() }).await
    }

    /// The table is empty on a client, so a client saves nothing.
    fn table(&self) -> Backups {
        self.replica.load().table::<Backups>().clone()
    }

    fn changes(&self) -> Watch {
        self.replica.watch(Topic::Table(TableName::Backups))
    }

    /// Returns once this server's replica includes the command.
    async fn write(&self, command: BackupCommand) -> anyhow::Result<()> {
        self.consensus.propose(Command::Table(TableCommand::Backups(command))).await?;
        self.consensus.barrier(ReadMode::Default).await?;
        Ok(())
    }

    /// Waits for `delay`, or until an operator replaces this revision of the schedule.
    async fn back_off(&self, delay: Duration, revision: u64) {
        let mut changes = self.changes();
        let revised = async {
            while self.table().revision == revision {
                changes.changed().await;
            }
        };
        tokio::time::timeout(delay, revised).await.unwrap_or_default();
    }
}
