//! Decides which machines are servers: what the leader changes in raft's configuration, and when, so that it follows
//! the machines that are alive (I4).
//!
//! One change happens at a time. [`Steward`] decides from raft's configuration, gossip and the catalog; the time
//! comes in as a value. A dead server stays a voter until a client that can take its place has caught up.

mod candidate;
mod change;
mod health;
mod holdings;
mod old_versions;
mod replacement_limit;
mod report;
mod requests;
#[cfg(test)]
mod simulation;
mod steward;

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};

pub use self::change::ServerChange;
pub use self::health::Health;
pub use self::holdings::Holdings;
pub use self::old_versions::usable;
pub use self::replacement_limit::{COOL_DOWN, REPLACEMENTS_PER_HOUR_MAX, Replacement};
pub use self::report::{Proposal, Report, ServerReport};
pub use self::requests::{NotNow, Standing};
pub use self::steward::{Action, Steward, View};
use crate::membership::{Member, MemberStatus};
pub use crate::membership::{ROLE_SERVER, TAG_CLUSTER, TAG_EPOCH, TAG_NODE_ID, TAG_ROLE};
use crate::names::ClusterId;

/// Most servers of one cluster. Each write waits for a majority of them, so more servers make it slower, not safer.
pub const SERVERS_MAX: u8 = 9;
/// Value of [`TAG_ROLE`] for every other agent.
pub const ROLE_CLIENT: &str = "node";
/// Tag with the raft id of a server.
pub const TAG_RAFT_ID: &str = "rid";
/// Tag with the port of a server's RPC.
pub const TAG_RPC_PORT: &str = "port";
/// Tag with the number of servers that a server was told to expect.
pub const TAG_EXPECT: &str = "expect";
/// Tag with the datacenter.
pub const TAG_DATACENTER: &str = "dc";
/// Tag of a client that can become a server, because it keeps its state on disk.
pub const TAG_SPARE: &str = "spare";
/// Tag of a server that became one by nomination, not by its flags: the nomination's serial, or 0 after a restart.
pub const TAG_NOMINATION: &str = "nom";

/// What the leader does about missing servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// It replaces them.
    Auto,
    /// It proposes a replacement, and an operator orders it.
    Propose,
    /// It only reports that they are missing.
    Off,
}

impl std::str::FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "propose" => Ok(Self::Propose),
            "off" => Ok(Self::Off),
            other => Err(format!("`{other}` is not one of auto, propose, off")),
        }
    }
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::Propose => "propose",
            Self::Off => "off",
        })
    }
}

/// The leader's settings for replacing servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// What it does about missing servers.
    pub mode: Mode,
    /// How long a server must have been dead before it is replaced.
    pub replace_after: Duration,
}

/// A server as gossip reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerMember {
    /// Its raft id.
    pub id: u64,
    /// Its node name.
    pub name: String,
    /// `ip:port` of its RPC.
    pub address: SocketAddr,
    /// The incarnation of its disk.
    pub incarnation: String,
    /// Its state.
    pub status: MemberStatus,
    /// The cluster that it belongs to, if its tags name one.
    pub cluster: Option<ClusterId>,
    /// How many servers it was told to expect.
    pub expect: Option<usize>,
    /// Serial of the nomination that made it a server; `None` if its flags did.
    pub nomination: Option<u64>,
}

impl ServerMember {
    /// Reads a member's tags; `None` if it is not a server, or if a required tag is missing or malformed.
    pub fn of(member: &Member) -> Option<Self> {
        if !member.is_server() {
            return None;
        }
        let tag = |name: &str| member.tags.get(name);
        Some(Self {
            id: tag(TAG_RAFT_ID)?.parse().ok()?,
            name: member.name.clone(),
            address: (member.address, tag(TAG_RPC_PORT)?.parse().ok()?).into(),
            incarnation: tag(TAG_NODE_ID)?.to_owned(),
            status: member.status,
            cluster: tag(TAG_CLUSTER).and_then(|text| text.parse().ok()),
            expect: tag(TAG_EXPECT).and_then(|text| text.parse().ok()),
            nomination: tag(TAG_NOMINATION).and_then(|text| text.parse().ok()),
        })
    }

    fn is_alive(&self) -> bool {
        self.status == MemberStatus::Alive
    }
}

/// A server in raft's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfiguredServer {
    /// Its raft id.
    pub id: u64,
    /// Its name in the configuration.
    pub name: String,
    /// Its RPC address in the configuration.
    pub address: String,
    /// The incarnation of its disk.
    pub incarnation: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it has all but the last few log entries.
    pub caught_up: bool,
    /// Whether it is the leader, on which this code runs.
    pub leader: bool,
    /// The last log entry that it is known to have.
    pub last_index: Option<u64>,
    /// How long ago it last answered the leader.
    pub heard: Option<Duration>,
}

/// A server that answered the leader within this time is not dead, whatever gossip reports. It allows for four
/// heartbeats and a slow disk.
const HEARD_MAX: Duration = Duration::from_secs(2);

/// Whether the cluster can do without this server: a majority of the other voters is up. Otherwise the change that
/// removes it would never be committed, nor any entry after it, even if the server came back.
fn can_spare(id: u64, configured: &[ConfiguredServer], members: &[Member]) -> bool {
    #[cfg(any(test, feature = "testing"))]
    if mutants::is(Mutant::AnybodySpared) {
        return true;
    }
    let left = || configured.iter().filter(|server| server.voter && server.id != id);
    let up = left().filter(|server| is_up(server, members)).count();
    up * 2 > left().count()
}

/// Whether a server is alive: it answered the leader lately, or gossip reports it as alive.
fn is_up(server: &ConfiguredServer, members: &[Member]) -> bool {
    server.leader
        || server.heard.is_some_and(|ago| ago <= HEARD_MAX)
        || members.iter().any(|member| {
            member.status == MemberStatus::Alive
                && ServerMember::of(member).is_some_and(|found| found.id == server.id)
        })
}
