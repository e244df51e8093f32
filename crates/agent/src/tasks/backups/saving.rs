//! Saves this server's snapshots when they are due, and reports them in the log.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::{ReadMode, Topic};
use corediscover_backup::directory;
use corediscover_catalog::backups::{BackupCommand, Backups, Store};
use corediscover_catalog::state::TableName;
use corediscover_catalog::volume_backups::VolumeBackups;
use corediscover_host::{clock, runtime, web};
use tokio::time::sleep;

use super::{BackupTask, RETRY_FIRST, RETRY_MAX};

impl BackupTask {
    pub(super) async fn keep_saving(&self) -> ! {
        let (mut changes, mut backoff) = (self.changes(), RETRY_FIRST);
        let mut volumes = self.replica.watch(Topic::Table(TableName::VolumeBackups));
        loop {
            let table = self.table();
            let Some(delay) = table.delay_of(&self.node, clock::now()) else {
                changes.changed().await;
                continue;
            };
            if delay > Duration::ZERO && !self.lacks_a_password(&table) {
                tokio::select! {
                    biased;
                    () = changes.changed() => {}
                    () = volumes.changed() => {}
                    () = sleep(delay.min(RETRY_MAX)) => {}
                }
                continue;
            }
            // A server that is cut off would replace its history with copies of one outdated state.
            if self.consensus.barrier(ReadMode::Default).await.is_err() {
                sleep(RETRY_FIRST).await;
                continue;
            }
            if self.table() != table {
                continue;
            }
            let store = self.save(&table).await;
            // The report is repeated, because another snapshot would displace an old one.
            while let Err(error) = self.report(&store).await {
                tracing::debug!("cannot report the scheduled snapshot, retrying: {error:#}");
                sleep(RETRY_FIRST).await;
            }
            if let Some(error) = store.error {
                tracing::warn!("cannot save a scheduled snapshot, retrying: {error}");
                self.back_off(backoff, table.revision).await;
                backoff = RETRY_MAX.min(backoff * 2);
            } else {
                backoff = RETRY_FIRST;
            }
        }
    }

    /// Whether this server's snapshots are older than a set of volume backups, which a rebuilt cluster could not read.
    fn lacks_a_password(&self, table: &Backups) -> bool {
        let snapshots = table.servers.get(&self.node).into_iter().flat_map(|store| &store.snapshots);
        let newest = snapshots.map(|snapshot| snapshot.index).max().unwrap_or_default();
        newest < self.replica.load().table::<VolumeBackups>().created_index
    }

    async fn save(&self, table: &Backups) -> Store {
        let term = self.consensus.status().await.term;
        let (path, catalog) = (self.directory.clone(), self.replica.snapshot());
        let work = runtime::in_background(move || {
            let path = path.context("the agent has no data directory")?;
            let settings = &catalog.table::<Backups>().settings;
            // After a demotion, the replica has only the tables of a client.
            anyhow::ensure!(
                settings.enabled,
                "the schedule was turned off, or the agent is no longer a server"
            );
            let saved = directory::save(&path, &catalog, term, settings, clock::now());
            Ok((directory::list(&path)?, saved.err()))
        });
        let (snapshots, error) = work.await.unwrap_or_else(|error| (Vec::new(), Some(error)));
        Store {
            location: self.directory.as_ref().map_or_default(|path| path.display().to_string()),
            revision: table.revision,
            snapshots,
            error: error.as_ref().map(web::message),
        }
    }

    async fn report(&self, store: &Store) -> anyhow::Result<()> {
        let servers = self.consensus.status().await.peers.into_iter().map(|peer| peer.name).collect();
        self.write(BackupCommand::ReportServer {
            node: self.node.clone(),
            store: Box::new(store.clone()),
            servers,
        })
        .await
    }
}
