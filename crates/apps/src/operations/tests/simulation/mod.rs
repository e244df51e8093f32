//! A cluster of three machines in memory, on which the real operations run.
//!
//! | module | real | simulated |
//! |---|---|---|
//! | [`servers`] | the catalog with its tables and KV store, the API's JSON, and the planner | Raft and the HTTP routes |
//! | [`machine`], [`container`], [`disk`] | the decisions of the executor and the guard, and the verification of signatures | systemd, Docker, disks and health checks |
//! | [`backups`] | the table of backups | the backup service and restic |
//! | [`world`] | | the clock and the RNG |
//! | [`terminal`], [`command`], [`connection`], [`moves`] | the operations, and signing with `ssh-keygen` | SSH, Compose, copying, signals and faults |
//!
//! Time passes only when a command begins or sleeps, or a test waits, so the same commands always give the same run.
//! After each tick of the clock, the [`oracle`] checks that no container has empty or stale data, or a second writer.
//! [`model`] and [`recovery`] run random sequences of commands and [`events`].
//!
//! A new command is a variant of [`Command`], and a new fault of the workstation is one of [`FaultKind`]. The behaviour
//! of a container belongs in [`container`], and a rule that must always hold in [`oracle`]. A request that is not
//! simulated, such as a push, panics.

mod backups;
mod command;
mod connection;
mod container;
mod disk;
mod events;
mod machine;
mod model;
mod moves;
mod oracle;
mod recovery;
mod servers;
mod terminal;
mod world;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::volume_backups::Backup;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::signing::SigningKey;
use tempfile::TempDir;

pub(super) use self::command::{Command, MoveKind};
use self::connection::MemoryConnection;
pub(super) use self::terminal::{Fault, FaultKind, Run, Step, Terminal};
use self::world::{Observations, Past, World};
use crate::model::backups::find_set;
use crate::model::summary::{HistoryRow, ReplicaRow};
use crate::operations::remote::Remote;
use crate::operations::stored_record::StoredRecord;

const APPLICATION: &str = "shop";
const KEY_FILE: &str = "key";

pub(super) struct TestCluster {
    world: Mutex<World>,
    key_directory: Arc<TempDir>,
}

impl TestCluster {
    /// A cluster that has never had an application.
    pub(super) fn new() -> Self {
        let key_directory = Arc::new(tempfile::tempdir().unwrap());
        let path = key_directory.path().join(KEY_FILE);
        let mut keygen = std::process::Command::new("ssh-keygen");
        assert!(keygen.args(["-qt", "ed25519", "-N", "", "-f"]).arg(&path).status().unwrap().success());
        Self { world: World::new(&SigningKey::read(&path).unwrap().public).into(), key_directory }
    }

    /// An independent copy of the cluster in its current state.
    pub(super) fn fork(&self) -> Self {
        Self { world: self.world().clone().into(), key_directory: self.key_directory.clone() }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    fn key_file(&self) -> PathBuf {
        self.key_directory.path().join(KEY_FILE)
    }

    pub(super) fn run(&self, command: &Command) -> Run {
        Terminal::new(self).run(command)
    }

    pub(super) fn wait(&self, duration: Duration) {
        self.world().advance(duration);
    }

    fn inspect<T>(&self, read: impl FnOnce(&Remote<'_>) -> anyhow::Result<T>) -> T {
        let terminal = Terminal::new(self);
        read(&Remote::new(&MemoryConnection::new(&terminal)).unwrap()).unwrap()
    }

    /// The image and the state in each row of `app ps`.
    pub(super) fn ps(&self) -> Vec<String> {
        let snapshot = self.inspect(|remote| remote.snapshot(APPLICATION));
        let rows = ReplicaRow::all(APPLICATION, &snapshot);
        rows.iter().map(|row| format!("{} {}", row.image, row.state)).collect()
    }

    /// The warnings and hints below the table of `app ps`.
    pub(super) fn troubles(&self) -> String {
        let snapshot = self.inspect(|remote| remote.snapshot(APPLICATION));
        ReplicaRow::all(APPLICATION, &snapshot).iter().filter_map(|row| row.trouble(APPLICATION)).collect()
    }

    /// The command and the outcome in each row of `app history`.
    pub(super) fn history(&self) -> Vec<String> {
        let stored = self.inspect(|remote| StoredRecord::read(remote, APPLICATION));
        HistoryRow::all(&stored.record).iter().map(|row| format!("{}: {}", row.action, row.outcome)).collect()
    }

    pub(super) fn has_lease(&self) -> bool {
        self.inspect(|remote| StoredRecord::read(remote, APPLICATION)).record.lease.is_some()
    }

    pub(super) fn overview(&self) -> Overview {
        self.world().servers.schedule().overview()
    }

    /// The sorted images of the containers that run or keep restarting.
    pub(super) fn containers(&self) -> Vec<String> {
        let world = self.world();
        let running = world.containers().filter(|container| container.is_running());
        let mut images: Vec<_> = running.map(|container| container.image.clone()).collect();
        images.sort();
        images
    }

    /// The volumes and data directories, each with its machine.
    pub(super) fn volumes(&self) -> Vec<String> {
        let mut volumes = Vec::new();
        for (node, machine) in &self.world().machines {
            volumes.extend(machine.disk.copies.keys().map(|store| format!("{store} on {node}")));
        }
        volumes
    }

    /// The id of the backup from which a volume on a machine was restored.
    pub(super) fn origin_of(&self, volume: &str, node: &str) -> Option<String> {
        self.world().machines[node].disk.copies.get(&Store::of_source(volume)?)?.backup.clone()
    }

    /// The backups of the application's service, with the oldest first.
    pub(super) fn backups(&self, service: &str) -> Vec<Backup> {
        let report = self.world().servers.backups();
        find_set(&report, APPLICATION, service, 1).map_or_default(|(_, set)| set.backups().to_vec())
    }

    /// The observations since the last call.
    pub(super) fn take_observations(&self) -> Observations {
        self.world().take_observations()
    }

    pub(super) fn past(&self) -> Past {
        self.world().past.clone()
    }
}
