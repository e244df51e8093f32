//! Recovery from permanent loss of quorum: one server's data becomes the initial state of a new cluster, the
//! successor.
//!
//! All log entries are applied, committed or not, because this server may not have learned that an
//! acknowledged write was committed. The entries in the old directory are left unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{CONSUL_SERVICE, Catalog, Depth};
use corediscover_host::disk::Disk;
use corediscover_host::files::create_private_folder_on;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};

use super::data::open_log;
use super::directory::{Directory, FOLDER, write_owner};
use super::snapshot::SnapshotStore;
use super::state_machine::decode_command;
use super::types::{LogId, NodeId, Peer, SnapshotMeta, StoredMembership, Vote};

/// The directory in which a successor is prepared, next to the directory that it replaces.
pub const NEXT_FOLDER: &str = "raft.next";

/// Prepares the Raft directory of the successor `cluster`, with `id` at `peer` as its only voter. Performs
/// blocking I/O.
///
/// # Errors
/// When the old directory is in use or damaged, or the new one cannot be written.
pub async fn prepare_successor(
    disk: &Arc<dyn Disk>,
    data: &Path,
    cluster: &ClusterId,
    id: NodeId,
    peer: Peer,
) -> anyhow::Result<PathBuf> {
    let last = read(disk, data).await?;
    prepare(disk, data, last, cluster, id, peer).await
}

/// Like [`prepare_successor`], for a client. A client has no log, only its replica, which holds no KV entries.
///
/// # Errors
/// When the replica belongs to no cluster, or the directory cannot be written.
pub async fn prepare_successor_of_replica(
    disk: &Arc<dyn Disk>,
    data: &Path,
    replica: Catalog,
    cluster: &ClusterId,
    id: NodeId,
    peer: Peer,
) -> anyhow::Result<PathBuf> {
    ensure!(replica.cluster().is_some(), "the replica belongs to a cluster that never formed");
    // A client has no Raft configuration, but the catalog lists the servers, possibly including replaced ones.
    let servers = replica.nodes().filter(|row| row.services.contains_key(CONSUL_SERVICE)).count();
    let last = FinalState {
        // The term of the last entry is unknown here and not needed: the successor starts its own terms.
        id: LogId::new_term_index(1, replica.index()),
        vote: Some(Vote::new(1, id)),
        voters: match servers {
            0 | 1 => 1,
            2 => 2,
            _ => 3,
        },
        #[cfg(any(test, feature = "testing"))]
        tail: (replica.index(), Vec::new()),
        catalog: replica,
    };
    prepare(disk, data, last, cluster, id, peer).await
}

async fn prepare(
    disk: &Arc<dyn Disk>,
    data: &Path,
    last: FinalState,
    cluster: &ClusterId,
    id: NodeId,
    peer: Peer,
) -> anyhow::Result<PathBuf> {
    let successor = last.catalog.succeeded_by(cluster.clone(), last.voters);
    #[cfg(any(test, feature = "testing"))]
    last.notify_simulation(&successor, id);
    let FinalState { id: last, vote, .. } = last;
    let next = data.join(NEXT_FOLDER);
    if disk.exists(&next).with_context(|| format!("cannot access {}", next.display()))? {
        // Left by an interrupted attempt; no server has ever used it.
        disk.remove_folder(&next).with_context(|| format!("cannot remove {}", next.display()))?;
    }
    create_private_folder_on(&**disk, &next)?;
    let voters = vec![BTreeSet::from([id])];
    let membership = openraft::Membership::new(voters, BTreeMap::from([(id, peer)]))
        .context("the successor's membership is not valid")?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    let bytes = Bytes::from(successor.to_bytes(Depth::Full)?);
    SnapshotStore::on(Arc::clone(disk), &next.join("snapshots"))?.save(&meta, &bytes)?;
    let mut log = open_log(disk, &next.join("log"))?;
    // Write a vote, because an empty log means that Raft was never initialised on this machine.
    let own = Vote::new(vote.map_or(1, |vote| vote.leader_id.term + 1), id);
    log.save_vote(&own).await.context("cannot write the successor's log")?;
    log.close();
    #[cfg(any(test, feature = "testing"))]
    log.written().await;
    write_owner(&**disk, &next, id, Some(cluster.clone()))?;
    disk.sync_folder(data).with_context(|| format!("cannot sync {}", data.display()))?;
    Ok(next)
}

/// The last state of the old cluster on this machine.
struct FinalState {
    /// The catalog after the last entry of its log.
    catalog: Catalog,
    /// The id of that entry.
    id: LogId,
    vote: Option<Vote>,
    /// The number of voters in the last membership.
    voters: u32,
    /// The index of the last snapshot, and the entries after it.
    #[cfg(any(test, feature = "testing"))]
    tail: (u64, Vec<super::types::Entry>),
}

#[cfg(any(test, feature = "testing"))]
impl FinalState {
    fn notify_simulation(&self, successor: &Catalog, id: NodeId) {
        let (from, tail) = &self.tail;
        let entry = |entry: &super::types::Entry| {
            let command = match &entry.payload {
                EntryPayload::Normal(proposal) => Some(proposal.0.clone()),
                _ => None,
            };
            (entry.log_id.index, entry.log_id.leader_id.term, command)
        };
        let founded = corediscover_host::simulation::running::Founded {
            founder: id,
            catalog: std::sync::Arc::new(Catalog::clone(successor)),
            last: self.id.index,
            from: *from,
            tail: tail.iter().map(entry).collect(),
        };
        corediscover_host::simulation::running::founded(founded);
    }
}

/// The number of voters. During a joint change, the number in the new configuration.
fn count(halves: &[BTreeSet<NodeId>]) -> usize {
    halves.last().map_or(0, BTreeSet::len)
}

async fn read(disk: &Arc<dyn Disk>, data: &Path) -> anyhow::Result<FinalState> {
    let directory = Directory::open(disk, data)?;
    let store = SnapshotStore::on(Arc::clone(disk), &directory.snapshots())?;
    let mut log = open_log(disk, &directory.log())?;
    let (mut catalog, mut last, mut voters) = match store.load()? {
        Some((meta, bytes)) => {
            let voters = count(meta.last_membership.membership().get_joint_config());
            (Catalog::from_bytes(&bytes)?, meta.last_log_id, voters)
        }
        None => (Catalog::default(), None, 0),
    };
    let vote = log.read_vote().await.context("cannot read the last vote")?;
    let snapshot = last.map(|last| last.index);
    let mut entries = log.try_get_log_entries(0..).await.context("cannot read the log")?;
    entries.retain(|entry| snapshot.is_none_or(|snapshot| entry.log_id.index > snapshot));
    for entry in &entries {
        let index = entry.log_id.index;
        match &entry.payload {
            EntryPayload::Normal(proposal) => {
                let (command, _) = decode_command(index, &proposal.0)?;
                // A command that the catalog rejected before is rejected again, so errors are ignored.
                drop(catalog.apply(index, &command));
            }
            EntryPayload::Membership(membership) => voters = count(membership.get_joint_config()),
            EntryPayload::Blank => {}
        }
        catalog.skip_to(index);
        last = Some(entry.log_id);
    }
    log.close();
    #[cfg(any(test, feature = "testing"))]
    log.written().await;
    let dir = data.join(FOLDER);
    let id = last.with_context(|| format!("{} holds no data to recover from", dir.display()))?;
    ensure!(catalog.cluster().is_some(), "{} belongs to a cluster that never formed", dir.display());
    let voters = u32::try_from(voters).context("there are too many voters")?;
    Ok(FinalState {
        catalog,
        id,
        vote,
        voters,
        #[cfg(any(test, feature = "testing"))]
        tail: (snapshot.unwrap_or(0), entries),
    })
}
