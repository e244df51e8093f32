//! Opens the data of a server after checking that it belongs to this machine and this cluster.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use corediscover_host::disk::Disk;
use corediscover_host::hint::WithHint as _;

use super::directory::{Directory, Owner};
use super::log::{Log, LogSettings};
use super::snapshot::SnapshotStore;
use super::start::Settings;
use crate::rpc::Identity;

/// The data of a server: its directory (`None` in memory), the log and the snapshots.
pub(super) type Data = (Option<Directory>, Log, SnapshotStore);

/// Opens log and snapshots, and binds the identity to the cluster that the data belongs to.
///
/// # Errors
/// When the data directory is in use, damaged, or belongs to another node or cluster.
pub(super) fn open_data(settings: &Settings, identity: &Identity) -> anyhow::Result<Data> {
    let Some(data) = &settings.data else { return Ok((None, Log::in_memory(), SnapshotStore::in_memory())) };
    let disk = &settings.disk;
    let directory = Directory::open(disk, data)?;
    let store = SnapshotStore::on(Arc::clone(disk), &directory.snapshots())?;
    let mut log = open_log(disk, &directory.log())?;
    let cluster = if log.is_empty() {
        // Raft never ran here, so the cluster id given at this start overrides any that was saved earlier.
        ensure!(store.load()?.is_none(), "{} holds a snapshot, but its Raft log is missing", data.display());
        identity.cluster()
    } else {
        let owner = directory
            .owner()?
            .with_context(|| format!("{} holds a Raft log, but its owner.json is missing", data.display()))?;
        check_node(&owner, identity, data)?;
        match (owner.cluster, identity.cluster()) {
            (Some(theirs), Some(ours)) if theirs != ours => {
                if !log.is_unborn() {
                    return Err(anyhow::anyhow!(
                        "the Raft log in {} belongs to cluster {theirs}, but this machine is configured for cluster {ours}",
                        data.display()
                    ))
                    .hint("to move a machine to another cluster, start it with an empty data directory");
                }
                // That cluster's bootstrap was abandoned before a leader wrote anything, so nothing is lost.
                tracing::info!(old = %theirs, new = %ours, "removing the Raft log of a cluster that never formed");
                log.close();
                let dir = directory.log();
                disk.remove_folder(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
                log = open_log(disk, &dir)?;
                Some(ours)
            }
            (theirs, ours) => theirs.or(ours),
        }
    };
    if let Some(cluster) = &cluster {
        identity.adopt(cluster);
    }
    directory.set_owner(identity.node(), cluster)?;
    if let Err(error) = directory.note_address(settings.peer.address) {
        // A server must be able to start on a full disk, also at another address.
        tracing::warn!("cannot save this server's address: {error:#}");
    }
    Ok((Some(directory), log, store))
}

/// Opens the log in a directory that no other process uses.
///
/// # Errors
/// See [`Log::open`].
pub(super) fn open_log(disk: &Arc<dyn Disk>, dir: &Path) -> anyhow::Result<Log> {
    let settings = LogSettings::in_dir(Arc::clone(disk), dir);
    #[cfg(any(test, feature = "testing"))]
    if !disk.threads() {
        return super::simulated::open_log(settings);
    }
    Log::open(settings)
}

fn check_node(owner: &Owner, identity: &Identity, data: &Path) -> anyhow::Result<()> {
    if owner.node == identity.node() {
        return Ok(());
    }
    Err(anyhow::anyhow!(
        "the Raft log in {} belongs to node {:016x}, but this is node {:016x}",
        data.display(),
        owner.node,
        identity.node()
    ))
    .hint("a data directory cannot be moved to another machine; start with an empty data directory")
}
