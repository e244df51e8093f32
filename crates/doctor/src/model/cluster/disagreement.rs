//! The problems that `status` and `doctor` find in an agent's view of its cluster.

use std::collections::BTreeSet;
use std::fmt;

use corediscover_base::count::counted;
use corediscover_base::protocol::Outdated;
use corediscover_gossip::{OtherCluster, other_cluster};

use crate::model::acl_policy;
use crate::model::gossip_port::CutOff;

/// A gossip member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub name: String,
    /// Its RPC address: `10.0.0.1:8300`.
    pub rpc: String,
    /// Whether gossip reports it as alive.
    pub alive: bool,
    /// The cluster id in its gossip tag.
    pub cluster: Option<String>,
}

/// An inconsistency or other problem in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disagreement {
    /// The cluster has no leader.
    NoLeader,
    /// A server is a Raft voter, but is not alive in gossip.
    Voter {
        /// Its RPC address.
        address: String,
        /// Its node name, if it is a gossip member.
        name: Option<String>,
    },
    /// A voter is not alive in this agent's gossip, although it takes part in Raft and so is running.
    RunningVoter {
        /// Its node name.
        name: String,
    },
    /// The gossip pool contains members of this many different clusters.
    Clusters(usize),
    /// The agent is configured to join another cluster.
    OtherCluster(OtherCluster),
    /// The message reported by a server whose disk is full.
    Disk(String),
    /// The leader's server health report is unavailable, for this reason.
    NoReport(String),
    /// The command's token lacks read access to some nodes.
    Hidden,
    /// The agent ignores these unsupported security settings in its configuration.
    Open(String),
    /// The agent's configuration enables ACLs, but they have not been bootstrapped yet.
    WaitsForAcls,
    /// A firewall blocks a machine's gossip traffic.
    CutOff(CutOff),
    /// Losing one machine can cost the cluster its quorum, although it has enough machines for three servers.
    FewServers {
        /// How many machines are servers or could become one.
        machines: usize,
        /// How many of them are voters.
        voters: usize,
    },
    /// Alert about a machine that has not come back from a reboot.
    Reboot(String),
    /// Members may not enforce the ACLs that the cluster has.
    Acls(acl_policy::Problem),
    /// This live member is a Raft learner that does not respond to the leader.
    StuckLearner(String),
    /// A member's release is too old for the cluster.
    Outdated(Outdated),
}

/// The text of the warning in `status`.
impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("there is no leader: writes and non-stale reads fail"),
            Self::Voter { address, .. } => {
                write!(f, "{address} is a Raft voter, but is not alive in gossip")
            }
            Self::RunningVoter { name } => {
                write!(f, "the server {name} is running, but gossip from this machine does not reach it")
            }
            Self::Clusters(count) => {
                write!(f, "members of {count} different clusters share one gossip pool")
            }
            Self::OtherCluster(other) => f.write_str(&other_cluster::symptom(other)),
            Self::Disk(text) | Self::Reboot(text) => f.write_str(text),
            Self::NoReport(why) => write!(f, "cannot get the server health report from the leader: {why}"),
            Self::Hidden => f.write_str(
                "the token lacks `node` read for some machines, so they are missing here and servers may appear \
                 to have failed",
            ),
            Self::Open(keys) => write!(
                f,
                "anyone who can reach this agent has access to it: its configuration sets {keys}, which is not \
                 enforced"
            ),
            Self::WaitsForAcls => f.write_str(
                "anyone who can reach this agent has access to it: its configuration enables ACLs, but they are not \
                 enforced until the first management token exists",
            ),
            Self::StuckLearner(name) => {
                write!(f, "{name} cannot become a voter, because the leader cannot replicate the log to it")
            }
            Self::Outdated(member) => write!(
                f,
                "{member}. If most servers are that old, they are the quorum, so first install 0.5 on the other servers"
            ),
            Self::Acls(problem) => problem.fmt(f),
            Self::CutOff(found) => f.write_str(&found.text),
            Self::FewServers { machines, voters } => write!(
                f,
                "{} for {machines} machines: if a server is lost, writes fail. Run `corediscover operator servers set 3` \
                 for three servers, or `corediscover operator servers set {voters}` to keep the current number",
                counted(*voters, "server")
            ),
        }
    }
}

/// Compares the Raft voters with the gossip members.
pub fn disagreements(leader: &str, voters: &[String], peers: &[Peer]) -> Vec<Disagreement> {
    let mut found = Vec::new();
    if leader.is_empty() {
        found.push(Disagreement::NoLeader);
    }
    for voter in voters {
        let known: Vec<&Peer> = peers.iter().filter(|peer| peer.rpc == *voter).collect();
        if !known.iter().any(|peer| peer.alive) {
            let name = known.first().map(|peer| peer.name.clone());
            found.push(Disagreement::Voter { address: voter.clone(), name });
        }
    }
    let alive = peers.iter().filter(|peer| peer.alive);
    let clusters: BTreeSet<&String> = alive.filter_map(|peer| peer.cluster.as_ref()).collect();
    if clusters.len() > 1 {
        found.push(Disagreement::Clusters(clusters.len()));
    }
    found
}
