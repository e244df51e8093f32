//! Detects a data directory that was copied to a second machine, by remembering the machine's last address.
//!
//! Two machines with one node id would keep overwriting each other's row in the catalog. Servers have a stricter
//! check by Raft id (`consensus/directory.rs`).

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use corediscover_gossip::TAG_NODE_ID;
use corediscover_host::disk::Disk;
use corediscover_host::files::{MODE_PRIVATE, read_if_there_on, write_atomic_on};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use crate::membership::{BoundGossip, Gossip, PeerIdentity};

/// File with the machine's last address.
const FILE: &str = "address.json";
const FORMAT: Format = Format::new(1);
/// Timeout of the request to the machine that the directory may have been copied from.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of requests, since a packet may be lost.
const PROBE_ATTEMPTS: usize = 2;

/// Content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LastAddress {
    /// Last gossip address of this machine.
    address: SocketAddr,
    /// Address of the original, if this directory is a copy; then it must never be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copy_of: Option<SocketAddr>,
}

/// The agent that is about to start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ThisAgent<'a> {
    pub(crate) name: &'a str,
    pub(crate) node_id: &'a str,
    /// This agent's gossip address.
    pub(crate) address: SocketAddr,
}

/// Rejects a data directory whose original still runs on another machine; otherwise saves this machine's
/// address.
///
/// The check runs only after the address has changed, and contacts only the old address. Once a directory is
/// known to be a copy, it is always rejected.
///
/// # Errors
/// If the original responds or has responded before, or if the file is damaged.
pub(crate) async fn refuse_copy(
    disk: &dyn Disk,
    data: &Path,
    me: ThisAgent<'_>,
    bound: &BoundGossip,
) -> anyhow::Result<()> {
    let path = data.join(FILE);
    let known = read(disk, &path)?;
    let moved_from = known.map(|last| last.address).filter(|before| *before != me.address);
    let original = match (known.and_then(|last| last.copy_of), moved_from) {
        (Some(original), _) => Some(original),
        (None, Some(before)) => match find_original(before, me, bound).await {
            Original::Lives => {
                write(disk, &path, LastAddress { address: before, copy_of: Some(before) })?;
                Some(before)
            }
            Original::Hidden => return Err(may_be_a_copy(data, before)),
            Original::Gone => None,
        },
        (None, None) => None,
    };
    if let Some(original) = original {
        let text = format!("{} is a copy of the data directory of the machine at {original}", data.display());
        return Err(anyhow::anyhow!(text))
            .hint("start this machine with an empty data directory and a node name of its own");
    }
    if known.is_none_or(|last| last.address != me.address)
        && let Err(error) = write(disk, &path, LastAddress { address: me.address, copy_of: None })
    {
        // An agent must be able to start even if the disk is full.
        tracing::warn!("cannot save this machine's address: {error:#}");
    }
    Ok(())
}

/// The result of probing this machine's previous address.
enum Original {
    /// An agent with this agent's node id responded, so the original is still running.
    Lives,
    /// An agent that responds only to peers with its cluster's encryption key. It may be the original.
    Hidden,
    /// No agent, or a different one.
    Gone,
}

async fn find_original(address: SocketAddr, me: ThisAgent<'_>, bound: &BoundGossip) -> Original {
    for _ in 0..PROBE_ATTEMPTS {
        match Gossip::who_is_at(bound, me.name, address, RESPONSE_TIMEOUT).await {
            Some(PeerIdentity::Agent(_, tags)) => {
                let is_original = tags.as_map().get(TAG_NODE_ID).is_some_and(|id| id == me.node_id);
                return if is_original { Original::Lives } else { Original::Gone };
            }
            Some(PeerIdentity::KeyNeeded) => return Original::Hidden,
            None => {}
        }
    }
    tracing::info!(%address, "no agent responds at this machine's previous address");
    Original::Gone
}

fn may_be_a_copy(data: &Path, original: SocketAddr) -> anyhow::Error {
    fault(
        format!(
            "{} may be a copy of the data directory of the machine at {original}. Checking this requires \
             the encryption key of that machine's cluster",
            data.display()
        ),
        "give this machine the cluster's key with --encrypt-file. If the directory is a copy, start this \
         machine with an empty data directory and its own node name",
    )
}

fn read(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<LastAddress>> {
    let Some(bytes) = read_if_there_on(disk, path)? else { return Ok(None) };
    let advice = "if this data directory was not copied from another machine, remove the file and start the agent again";
    FORMAT.decode(&bytes).map(Some).map_err(|error| error.about(path, advice))
}

fn write(disk: &dyn Disk, path: &Path, last: LastAddress) -> anyhow::Result<()> {
    write_atomic_on(disk, path, &FORMAT.encode(&last)?, MODE_PRIVATE)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::path::Path;

    use corediscover_gossip::{Config, Tags};
    use corediscover_host::disk::HostDisk;
    use corediscover_host::files::write_atomic;
    use corediscover_host::tasks::Tasks;

    use super::{FILE, MODE_PRIVATE, ThisAgent, refuse_copy};
    use crate::membership::{self, Gossip};

    /// Starts the gossip of an agent with the node id `id`; returns its address.
    async fn agent(id: &str, tasks: &Tasks) -> SocketAddr {
        let bound = Gossip::bind("127.81.0.4:0".parse().unwrap()).await.unwrap();
        let advertise = bound.address();
        let tags = BTreeMap::from([("id".to_owned(), id.to_owned())]);
        let settings = membership::Settings {
            name: "original".to_owned(),
            advertise,
            tags: Tags::try_from(tags).unwrap(),
            seed: 1,
            config: Config::default(),
        };
        Gossip::start(bound, settings, &tasks.spawner()).unwrap();
        advertise
    }

    /// Starts agent `id` at `address` with this data directory; returns the error, if any.
    async fn start(data: &Path, id: &str, address: SocketAddr) -> Option<String> {
        let bound = Gossip::bind("127.81.0.5:0".parse().unwrap()).await.unwrap();
        let me = ThisAgent { name: "copy", node_id: id, address };
        refuse_copy(&HostDisk, data, me, &bound)
            .await
            .err()
            .map(|error| corediscover_host::hint::report(&error))
    }

    #[tokio::test]
    async fn copied_data_directory_is_rejected_even_after_the_original_stops() {
        let (data, tasks) = (tempfile::tempdir().unwrap(), Tasks::default());
        let original = agent("7", &tasks).await;
        assert_eq!(start(data.path(), "7", original).await, None, "the original itself");
        let elsewhere: SocketAddr = "127.81.0.5:1".parse().unwrap();
        let report = start(data.path(), "7", elsewhere).await.unwrap();
        assert!(
            report.contains(&format!("is a copy of the data directory of the machine at {original}")),
            "{report}"
        );
        assert!(report.contains("empty data directory"), "{report}");
        tasks.run_until(async {}).await.unwrap();
        assert!(
            start(data.path(), "7", elsewhere).await.is_some(),
            "still rejected after the original stopped"
        );
    }

    #[tokio::test]
    async fn copy_is_rejected_while_the_original_is_busy_with_other_connections() {
        let (data, tasks) = (tempfile::tempdir().unwrap(), Tasks::default());
        let original = agent("7", &tasks).await;
        assert_eq!(start(data.path(), "7", original).await, None, "the original itself");
        let mut held = Vec::new();
        for _ in 0..64 {
            held.push(tokio::net::TcpStream::connect(original).await.unwrap());
        }
        let report = start(data.path(), "7", "127.81.0.5:1".parse().unwrap()).await;
        assert!(report.is_some_and(|report| report.contains("is a copy")));
        drop(held);
    }

    #[tokio::test]
    async fn a_machine_may_change_its_address() {
        let (data, tasks) = (tempfile::tempdir().unwrap(), Tasks::default());
        let other = agent("8", &tasks).await;
        assert_eq!(start(data.path(), "7", other).await, None);
        let (second, third) = ("127.81.0.5:1".parse().unwrap(), "127.81.0.5:2".parse().unwrap());
        assert_eq!(start(data.path(), "7", second).await, None, "another machine has its address now");
        assert_eq!(start(data.path(), "7", third).await, None, "no agent responds at its old address");
    }

    #[tokio::test]
    async fn damaged_address_file_is_rejected_with_a_hint() {
        let data = tempfile::tempdir().unwrap();
        write_atomic(&data.path().join(FILE), b"{", MODE_PRIVATE).unwrap();
        let report = start(data.path(), "7", "127.81.0.5:1".parse().unwrap()).await.unwrap();
        assert!(report.contains("address.json is damaged") && report.contains("remove the file"), "{report}");
    }
}
