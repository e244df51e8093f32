//! A datacenter's description of itself, and the conditions under which another datacenter accepts it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use corediscover_base::names::{ClusterId, Datacenter};
use corediscover_gossip::{NAME_BYTES_MAX, TAGS_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::state::Catalog;
use crate::state::tables::datacenters::Datacenters;

/// Maximum number of datacenters. Every server connects to every server of the others.
pub const DATACENTERS_MAX: usize = 32;
/// Maximum number of servers in one record.
pub const SERVERS_MAX: usize = 32;
/// Maximum number of predecessors in one record.
const PREDECESSORS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanServer {
    /// The address at which other datacenters reach the server.
    pub address: SocketAddr,
    pub raft_id: u64,
    /// The gossip tags that `members -wan` shows.
    pub tags: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub name: Datacenter,
    pub cluster: ClusterId,
    /// The clusters that this one was recovered from.
    pub predecessors: Vec<ClusterId>,
    /// Increases with each change within one cluster.
    pub version: u64,
    /// The datacenter from which this one replicates ACLs.
    pub primary: Option<Datacenter>,
    /// The servers by node name.
    pub servers: BTreeMap<String, WanServer>,
}

/// The reason why a cluster cannot join.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("both clusters have the datacenter name {0}, so a request for {0} could mean either")]
    SameName(Datacenter),
    #[error("{holder} is already federated with another cluster that has the datacenter name {name}")]
    NameTaken { name: Datacenter, holder: Datacenter },
    #[error("{0} is already part of {DATACENTERS_MAX} federated datacenters, which is the limit")]
    TooMany(Datacenter),
    #[error("the server list of {0} has more than {SERVERS_MAX} servers, or an entry that is too long")]
    TooLarge(Datacenter),
}

impl Refusal {
    pub fn hint(&self) -> String {
        match self {
            Self::SameName(_) => "form one of the clusters again with another --datacenter".to_owned(),
            Self::NameTaken { name, holder } => format!(
                "if the new cluster replaces a lost {name}, restore the snapshot into it first, and then run \
                 `corediscover force-leave --wan {name}` in {holder}. If both clusters are in use, form the new one \
                 with another --datacenter"
            ),
            Self::TooMany(_) => {
                "remove an unused datacenter with `corediscover force-leave --wan NAME`".to_owned()
            }
            Self::TooLarge(name) => {
                format!("check the servers with `corediscover operator raft list-peers` in {name}")
            }
        }
    }
}

impl Record {
    /// The record of this catalog's cluster; `None` until the cluster has formed.
    pub fn of(catalog: &Catalog, name: &Datacenter) -> Option<Self> {
        let table = catalog.table::<Datacenters>();
        Some(Self {
            name: name.clone(),
            cluster: catalog.cluster()?.clone(),
            predecessors: catalog
                .servers()
                .predecessors
                .iter()
                .rev()
                .take(PREDECESSORS_MAX)
                .cloned()
                .collect(),
            version: table.version,
            primary: table.primary.as_ref().and_then(|primary| primary.parse().ok()),
            servers: (*table.servers).clone(),
        })
    }

    /// Whether this record replaces `known`. An equal version restores servers that `force-leave` has removed.
    pub fn supersedes(&self, known: &Self) -> bool {
        // Of two clusters that were recovered from the same one, the machines join the one with this higher rank.
        let rank = |record: &Self| (record.predecessors.len(), std::cmp::Reverse(record.cluster.clone()));
        self.predecessors.contains(&known.cluster)
            || self.predecessors.iter().any(|id| known.predecessors.contains(id)) && rank(self) > rank(known)
            || self.cluster == known.cluster && self.version >= known.version && self != known
    }

    /// Checks whether the cluster with this record and this table may federate with `other`.
    pub fn admit(&self, table: &Datacenters, other: &Self) -> Result<(), Refusal> {
        let is_too_long = |(node, server): (&String, &WanServer)| {
            node.len() > NAME_BYTES_MAX
                || server.tags.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
                    > TAGS_BYTES_MAX
        };
        let name = other.name.clone();
        if other.servers.len() > SERVERS_MAX
            || other.predecessors.len() > PREDECESSORS_MAX
            || other.servers.iter().any(is_too_long)
        {
            return Err(Refusal::TooLarge(name));
        }
        if name == self.name {
            return if other.cluster == self.cluster { Ok(()) } else { Err(Refusal::SameName(name)) };
        }
        match table.others.get(name.as_str()) {
            Some(known) if known.cluster != other.cluster && !other.supersedes(known) => {
                Err(Refusal::NameTaken { name, holder: self.name.clone() })
            }
            None if table.others.len() + 1 >= DATACENTERS_MAX => Err(Refusal::TooMany(self.name.clone())),
            _ => Ok(()),
        }
    }
}
