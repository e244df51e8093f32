//! The `raft` subdirectory of the data directory. It belongs to one node of one cluster, and one process at a
//! time may use it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_base::names::ClusterId;
use corediscover_host::disk::{Disk, FileLock};
use corediscover_host::files::{
    MODE_PRIVATE, create_private_folder_on, lock, read_if_there_on, write_atomic_on,
};
use corediscover_host::hint::WithHint as _;
use corediscover_host::tasks::Spawner;
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use super::types::NodeId;
use crate::rpc::{Connection, Identity, RpcError};

/// Name of the subdirectory in the data directory.
pub const FOLDER: &str = "raft";
const OWNER_FILE: &str = "owner.json";
const OWNER_FORMAT: Format = Format::new(1);
/// Number of attempts to reach the machine that the directory may have been copied from, since a packet may
/// be lost.
const PROBE_ATTEMPTS: usize = 2;

/// The content of the owner file: the node and the cluster that the data belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    /// The node's Raft id. The data must never be used under another id.
    pub(super) node: NodeId,
    /// The cluster, once there is one.
    pub(super) cluster: Option<ClusterId>,
    /// The last RPC address of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<SocketAddr>,
    /// The address of the original server, once this directory is known to be a copy. A copy must never be
    /// used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) copy_of: Option<SocketAddr>,
}

/// The `raft` directory, locked by this process.
#[derive(Debug)]
pub(super) struct Directory {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    _lock: Box<dyn FileLock>,
}

impl Directory {
    /// Creates and locks the directory.
    ///
    /// # Errors
    /// When another process holds it.
    pub(super) fn open(disk: &Arc<dyn Disk>, data: &Path) -> anyhow::Result<Self> {
        Self::open_dir(disk, &data.join(FOLDER))
    }

    /// Like [`Directory::open`], but takes the path of the `raft` directory itself.
    ///
    /// # Errors
    /// When another process holds it.
    pub(super) fn open_dir(disk: &Arc<dyn Disk>, dir: &Path) -> anyhow::Result<Self> {
        create_private_folder_on(&**disk, dir)?;
        let data = dir.parent().unwrap_or(dir);
        disk.sync_folder(data).with_context(|| format!("cannot sync {}", data.display()))?;
        let lock = lock(&**disk, data, &dir.join("lock"))?;
        Ok(Self { disk: Arc::clone(disk), dir: dir.to_owned(), _lock: lock })
    }

    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub(super) fn snapshots(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    fn owner_path(&self) -> PathBuf {
        self.dir.join(OWNER_FILE)
    }

    /// The owner of the data, if there is one yet.
    ///
    /// # Errors
    /// When the file is damaged or has an unsupported format version.
    pub(super) fn owner(&self) -> anyhow::Result<Option<Owner>> {
        read_owner(&*self.disk, &self.owner_path())
    }

    /// Writes the owner file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(super) fn set_owner(&self, node: NodeId, cluster: Option<ClusterId>) -> anyhow::Result<()> {
        let known = self.owner()?;
        let address = known.as_ref().and_then(|known| known.address);
        let owner = Owner { node, cluster, address, copy_of: None };
        // Skip the write if nothing changed: a server must be able to start on a full disk.
        if known.as_ref() == Some(&owner) {
            return Ok(());
        }
        write(&*self.disk, &self.dir, &owner)
    }

    /// Saves the node's RPC address, so that [`refuse_copy`] can detect a change of address at the next start.
    pub(super) fn note_address(&self, address: SocketAddr) -> anyhow::Result<()> {
        let Some(known) = self.owner()?.filter(|known| known.address != Some(address)) else { return Ok(()) };
        write(&*self.disk, &self.dir, &Owner { address: Some(address), ..known })
    }
}

fn write(disk: &dyn Disk, dir: &Path, owner: &Owner) -> anyhow::Result<()> {
    write_atomic_on(disk, &dir.join(OWNER_FILE), &OWNER_FORMAT.encode(owner)?, MODE_PRIVATE)
}

/// Rejects a `raft` directory that was copied from a machine that is still running: two servers with the same
/// Raft id could both be elected. The rejection is permanent, even after the original has died, because the
/// copy lacks the original's later writes.
///
/// The check is needed only when the address of this machine has changed, and it contacts only the previous address.
///
/// # Errors
/// When the original responds at its address, or did at an earlier start.
pub async fn refuse_copy(
    disk: &dyn Disk,
    data: &Path,
    here: SocketAddr,
    identity: &Identity,
    spawner: &Spawner,
) -> anyhow::Result<()> {
    let dir = data.join(FOLDER);
    let Some(owner) = read_owner(disk, &dir.join(OWNER_FILE))? else { return Ok(()) };
    let moved = owner.address.filter(|before| *before != here);
    let original = match (owner.copy_of, moved) {
        (Some(original), _) => original,
        (None, None) => return Ok(()),
        (None, Some(before)) => {
            if !responds_as(before, owner.node, &identity.stranger(), spawner).await {
                return Ok(());
            }
            write(disk, &dir, &Owner { copy_of: Some(before), ..owner })?;
            before
        }
    };
    let text = format!("{} is a copy of the Raft directory of the server at {original}", dir.display());
    Err(anyhow::anyhow!(text))
        .hint("two machines cannot share a Raft id; start this one with an empty data directory and its own node name")
}

/// Whether the server with this Raft id responds at `address`.
async fn responds_as(address: SocketAddr, node: NodeId, requester: &Identity, spawner: &Spawner) -> bool {
    for _ in 0..PROBE_ATTEMPTS {
        match Connection::open(address, requester, spawner).await {
            Ok(connection) => {
                connection.close();
                return connection.peer().node == node;
            }
            // A server reveals its id even to a peer that lacks the right encryption key.
            Err(RpcError::Unproven { node: theirs, .. }) => return theirs == node,
            Err(error) => tracing::info!(%address, %error, "no response from this server's previous address"),
        }
    }
    false
}

/// Reads the Raft id of the owner of the `raft` directory `dir` without locking it. Returns `None` if
/// there is no owner.
///
/// # Errors
/// When the owner file is damaged.
pub fn owner_of(disk: &dyn Disk, dir: &Path) -> anyhow::Result<Option<NodeId>> {
    Ok(read_owner(disk, &dir.join(OWNER_FILE))?.map(|owner| owner.node))
}

/// Writes the owner file of a `raft` directory that is not in use yet.
///
/// # Errors
/// When it cannot be written.
pub(super) fn write_owner(
    disk: &dyn Disk,
    dir: &Path,
    node: NodeId,
    cluster: Option<ClusterId>,
) -> anyhow::Result<()> {
    write(disk, dir, &Owner { node, cluster, address: None, copy_of: None })
}

fn read_owner(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<Owner>> {
    let Some(bytes) = read_if_there_on(disk, path)? else { return Ok(None) };
    let advice = "restore the file, or move the data directory away and let this machine join as a new one";
    OWNER_FORMAT.decode(&bytes).map(Some).map_err(|error| error.about(path, advice))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::path::Path;
    use std::sync::Arc;

    use corediscover_agent_core::handle::{ClusterKeys, Keys};
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;
    use corediscover_host::disk::{Disk, HostDisk};
    use corediscover_host::tasks::Tasks;

    use super::{Directory, refuse_copy};
    use crate::rpc::{Encryption, Identity, Link, Listener};

    fn disk() -> Arc<dyn Disk> {
        Arc::new(HostDisk)
    }

    #[test]
    fn a_data_directory_is_locked_by_one_process_and_records_its_owner() {
        let data = tempfile::tempdir().unwrap();
        let directory = Directory::open(&disk(), data.path()).unwrap();
        let error = Directory::open(&disk(), data.path()).unwrap_err();
        assert!(
            corediscover_host::hint::report(&error).contains("is in use by another process"),
            "{error:#}"
        );
        assert_eq!(directory.owner().unwrap(), None);
        directory.set_owner(7, None).unwrap();
        drop(directory);
        assert_eq!(Directory::open(&disk(), data.path()).unwrap().owner().unwrap().unwrap().node, 7);
    }

    const ELSEWHERE: &str = "127.81.0.3:1";

    /// Starts a server that has saved its address in its data directory.
    async fn original(data: &Path, link: Link) -> (Tasks, SocketAddr) {
        let directory = Directory::open(&disk(), data).unwrap();
        directory.set_owner(7, None).unwrap();
        let identity = Identity::on(link, 7, "one", None);
        let listener = Listener::bind("127.81.0.2:0".parse().unwrap(), identity, Arc::default());
        let listener = listener.await.unwrap();
        let address = listener.address().unwrap();
        directory.note_address(address).unwrap();
        let tasks = Tasks::default();
        tasks.start("listener", listener.run(tasks.spawner()));
        (tasks, address)
    }

    /// Runs the startup check on this data directory, as a machine without an encryption key.
    async fn start(data: &Path, here: SocketAddr) -> anyhow::Result<()> {
        let identity = Identity::new(7, "two", None);
        refuse_copy(&*disk(), data, here, &identity, &Tasks::default().spawner()).await
    }

    #[tokio::test]
    async fn copied_data_directory_is_rejected_permanently_but_a_moved_machine_starts() {
        let data = tempfile::tempdir().unwrap();
        let (original, before) = original(data.path(), Link::default()).await;
        start(data.path(), before).await.expect("the address is unchanged");
        let elsewhere = ELSEWHERE.parse().unwrap();
        let error = start(data.path(), elsewhere).await.unwrap_err();
        let report = corediscover_host::hint::report(&error);
        assert!(
            report.contains(&format!("is a copy of the Raft directory of the server at {before}")),
            "{report}"
        );
        assert!(report.contains("empty data directory"), "{report}");
        original.run_until(async {}).await.unwrap();
        start(data.path(), elsewhere).await.expect_err("still rejected after the original stopped");

        let other = tempfile::tempdir().unwrap();
        let directory = Directory::open(&disk(), other.path()).unwrap();
        directory.set_owner(7, None).unwrap();
        directory.note_address(before).unwrap();
        start(other.path(), elsewhere).await.expect("no server is at the previous address");
    }

    #[tokio::test]
    async fn copy_is_rejected_even_without_the_encryption_key_of_the_original() {
        let data = tempfile::tempdir().unwrap();
        let keys = ClusterKeys::default();
        let ring = KeyRing::new(ClusterKey::new(&[1; 32]).unwrap());
        keys.set(Keys { ring: Some(Arc::new(ring)), demanded: true });
        let link = Link { encryption: Encryption::new(keys, false), ..Link::default() };
        let (_original, _) = original(data.path(), link).await;
        let error = start(data.path(), ELSEWHERE.parse().unwrap()).await.unwrap_err();
        let report = corediscover_host::hint::report(&error);
        assert!(report.contains("is a copy of the Raft directory of the server"), "{report}");
    }
}
