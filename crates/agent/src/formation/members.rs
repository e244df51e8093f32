//! Builds this agent's gossip tags, and saves the addresses of members to disk.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_config::{PEERS_FILE, PEERS_FORMAT};
use corediscover_agent_core::handle::ClusterKeys;
use corediscover_base::names::ClusterId;
use corediscover_base::version::{CONSUL_VERSION, REVISION};
use corediscover_base::{pace, protocol};
use corediscover_catalog::acl::{Announcement, TAG_ACL_CACHE, TAG_ACL_POLICY, TAG_SECURE};
use corediscover_catalog::state::Catalog;
use corediscover_catalog::sync::servers::{
    Obstacle, ROLE_CLIENT, ServerSettings, TAG_DATACENTER, TAG_EXPECT, TAG_NOMINATION, TAG_OBSTACLE,
    TAG_RAFT_ID, TAG_RPC_PORT, TAG_SERVER_SETTINGS, TAG_SPARE,
};
use corediscover_gossip::{
    ROLE_SERVER, TAG_BOUND, TAG_CLUSTER, TAG_EPOCH, TAG_KEYS, TAG_NODE_ID, TAG_ORIGIN, TAG_ROLE, Tags,
};
use corediscover_host::disk::Disk;
use corediscover_host::files::{MODE_PRIVATE, read_if_there_on, write_atomic_on};
use corediscover_host::platform::Platform;
use corediscover_host::versioned::VersionedError;
use corediscover_raft::rpc::ServerTls;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::membership::Gossip;

/// Maximum number of addresses saved. One live member is enough to find all others.
const PEERS_MAX: usize = 64;
/// Delay after each save, per member. While a cluster of a thousand starts, nearly every membership change
/// would otherwise cause a save.
const SAVE_PACE: Duration = Duration::from_millis(10);

/// Tag with the incarnation of a server that has a configured `node_id`. Without that setting, the node id is
/// the incarnation.
pub(crate) const TAG_INCARNATION: &str = "inc";

/// The inputs from which this agent's gossip tags are built.
#[derive(Debug, Clone)]
pub(crate) struct TagSource {
    pub(crate) datacenter: String,
    pub(crate) node_id: String,
    pub(crate) incarnation: String,
    pub(crate) rpc_port: u16,
    pub(crate) promotion: PromotionTags,
    pub(crate) expect: Option<usize>,
    pub(crate) bootstrap: bool,
    /// The cluster that this disk belongs to, if it is known when the agent starts.
    pub(crate) bound: Option<ClusterId>,
    /// The encryption keys, whose state is announced in a tag.
    pub(crate) keys: ClusterKeys,
    pub(crate) acls: Option<Announcement>,
    pub(crate) acl_cache: Option<String>,
    /// Whether the agent runs with `-secure`.
    pub(crate) secure: bool,
}

/// The inputs of the tags from which autopilot learns whether this agent should become a server.
#[derive(Debug, Clone)]
pub(crate) struct PromotionTags {
    pub(crate) has_data_dir: bool,
    pub(crate) uses_auto_encrypt: bool,
    pub(crate) settings: ServerSettings,
    pub(crate) tls: watch::Receiver<ServerTls>,
}

impl PromotionTags {
    fn obstacle(&self) -> Option<Obstacle> {
        if self.uses_auto_encrypt {
            return Some(Obstacle::AutoEncrypt);
        }
        self.tls.borrow().lacks_certificate.then_some(Obstacle::Certificate)
    }

    /// Adds the obstacle and the settings, unless the tags would then be too long for gossip. An agent with a very
    /// long datacenter name must still start.
    fn add_details(&self, role: AnnouncedRole, tags: BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut settings = self.settings;
        // This role already implies `server = true`.
        settings.is_preferred &= !matches!(role, AnnouncedRole::ByFlags { .. });
        settings.verifies_incoming = self.tls.borrow().verifies_incoming;
        let obstacle = self.obstacle().map_or("", Obstacle::to_tag);
        let mut detailed = tags.clone();
        for (name, value) in [(TAG_SERVER_SETTINGS, settings.to_tag()), (TAG_OBSTACLE, obstacle.to_owned())] {
            if !value.is_empty() {
                detailed.insert(name.to_owned(), value);
            }
        }
        if Tags::try_from(detailed.clone()).is_ok() { detailed } else { tags }
    }
}

/// The cluster according to this agent's catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterInfo {
    pub(crate) cluster: Option<ClusterId>,
    /// The number of times that the cluster was recovered from a loss of quorum.
    pub(crate) epoch: u64,
    /// The original cluster that this one descends from through recoveries.
    pub(crate) origin: Option<ClusterId>,
}

impl ClusterInfo {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let table = catalog.servers();
        // After many recoveries the catalog no longer lists the oldest predecessors.
        let whole = u64::try_from(table.predecessors.len()) == Ok(table.epoch);
        Self {
            cluster: catalog.cluster().cloned(),
            epoch: table.epoch,
            origin: table.predecessors.first().filter(|_| whole).cloned(),
        }
    }
}

impl TagSource {
    /// Builds the gossip tags, including the cluster id once it is known. Tags that Consul also has keep
    /// Consul's names.
    pub(crate) fn tags(&self, part: AnnouncedRole, belonging: &ClusterInfo) -> BTreeMap<String, String> {
        let role = if part.is_server() { ROLE_SERVER } else { ROLE_CLIENT };
        let mut tags = BTreeMap::from([
            (TAG_ROLE, role.to_owned()),
            (TAG_DATACENTER, self.datacenter.clone()),
            (TAG_NODE_ID, self.node_id.clone()),
            (protocol::TAG, protocol::CURRENT.to_string()),
            ("build", format!("{CONSUL_VERSION}:{REVISION}")),
            ("segment", String::new()),
            ("vsn", "2".to_owned()),
            ("vsn_min", "2".to_owned()),
            ("vsn_max", "3".to_owned()),
        ]);
        match part {
            AnnouncedRole::None if self.promotion.has_data_dir && self.promotion.obstacle().is_none() => {
                tags.insert(TAG_SPARE, "1".to_owned());
            }
            AnnouncedRole::None => {}
            AnnouncedRole::ByFlags { raft_id } => {
                self.server_tags(raft_id, &mut tags);
                // Only the bootstrap needs this tag, and the size of all tags is limited.
                if belonging.cluster.is_none() && self.incarnation != self.node_id {
                    tags.insert(TAG_INCARNATION, self.incarnation.clone());
                }
                if let Some(expect) = self.expect {
                    tags.insert(TAG_EXPECT, expect.to_string());
                }
                if self.bootstrap {
                    tags.insert("bootstrap", "1".to_owned());
                }
            }
            AnnouncedRole::Nominated { raft_id, serial } => {
                self.server_tags(raft_id, &mut tags);
                tags.insert(TAG_NOMINATION, serial.to_string());
            }
        }
        if let Some(ring) = self.keys.current().ring {
            tags.insert(TAG_KEYS, ring.state().to_string());
        }
        if self.secure {
            tags.insert(TAG_SECURE, "1".to_owned());
        }
        if let Some(acls) = self.acls {
            tags.insert(TAG_ACL_POLICY, acls.to_string());
        }
        if let Some(summary) = &self.acl_cache {
            tags.insert(TAG_ACL_CACHE, summary.clone());
        }
        if belonging.epoch > 0 {
            tags.insert(TAG_EPOCH, belonging.epoch.to_string());
        }
        let clusters = match &belonging.cluster {
            Some(cluster) => [(TAG_CLUSTER, Some(cluster)), (TAG_ORIGIN, belonging.origin.as_ref())],
            None => [(TAG_BOUND, self.bound.as_ref()), (TAG_ORIGIN, None)],
        };
        tags.extend(clusters.into_iter().filter_map(|(tag, cluster)| Some((tag, cluster?.to_string()))));
        let tags = tags.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        self.promotion.add_details(part, tags)
    }

    fn server_tags(&self, raft_id: u64, tags: &mut BTreeMap<&'static str, String>) {
        tags.insert(TAG_RPC_PORT, self.rpc_port.to_string());
        tags.insert(TAG_RAFT_ID, raft_id.to_string());
        tags.insert("raft_vsn", "3".to_owned());
    }
}

/// The server role that an agent announces in its tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnnouncedRole {
    /// A client.
    None,
    /// A server because of its configuration.
    ByFlags { raft_id: u64 },
    /// A server that autopilot nominated. `serial` is the nomination's number, or 0 if that is unknown.
    Nominated { raft_id: u64, serial: u64 },
}

impl AnnouncedRole {
    fn is_server(self) -> bool {
        self != Self::None
    }
}

/// Addresses saved before the last restart. A damaged file is logged and ignored.
pub(crate) fn remembered(disk: &dyn Disk, data_dir: Option<&PathBuf>) -> anyhow::Result<Vec<SocketAddr>> {
    let Some(path) = data_dir.map(|dir| dir.join(PEERS_FILE)) else { return Ok(Vec::new()) };
    let Some(bytes) = read_if_there_on(disk, &path)? else { return Ok(Vec::new()) };
    match PEERS_FORMAT.decode(&bytes) {
        Err(newer @ VersionedError::Newer { .. }) => Err(newer.about(&path, "")),
        Err(VersionedError::Damaged(error)) => {
            tracing::warn!("{} is damaged and is ignored: {error}", path.display());
            Ok(Vec::new())
        }
        Ok(addresses) => Ok(addresses),
    }
}

/// Saves the members' addresses whenever they change.
pub(crate) async fn remember(
    gossip: Gossip,
    disk: Arc<dyn Disk>,
    platform: Arc<dyn Platform>,
    data_dir: PathBuf,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let path = data_dir.join(PEERS_FILE);
    let mut changes = gossip.changes();
    let mut written = None;
    loop {
        changes.mark_unchanged();
        let addresses = gossip.known_addresses(PEERS_MAX);
        let mut rest = Duration::ZERO;
        if written.as_ref() != Some(&addresses) && !addresses.is_empty() {
            let bytes = PEERS_FORMAT.encode(&addresses)?;
            let (disk, path) = (Arc::clone(&disk), path.clone());
            // On a runtime thread, a slow disk could delay the responses to probes.
            match platform.blocking(move || write_atomic_on(&*disk, &path, &bytes, MODE_PRIVATE)).await? {
                Ok(()) => {
                    written = Some(addresses);
                    rest = pace::pause(gossip.members().len(), SAVE_PACE);
                }
                // The agent works without this file, and the next change tries again.
                Err(error) => tracing::warn!("{error:#}"),
            }
        }
        if !rest.is_zero() && tokio::time::timeout(rest, stop.cancelled()).await.is_ok() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            changed = changes.changed() => if changed.is_err() { return Ok(()) },
        }
    }
}
