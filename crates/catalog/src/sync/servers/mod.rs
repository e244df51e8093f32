//! Autopilot, which decides which machines are servers. The leader changes the Raft configuration so that its
//! servers are machines that are alive (invariant I4).
//!
//! Only one change happens at a time. [`AutopilotState`] decides based on the Raft configuration, gossip and the
//! catalog; the time is passed in as a value. A dead server stays a voter until the client that replaces it
//! has caught up.

mod autopilot;
mod candidate;
mod change;
mod eligibility;
mod failed_nominees;
mod health;
mod holdings;
mod old_versions;
mod replacement_limit;
mod report;
mod requests;
#[cfg(test)]
mod simulation;

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};

use corediscover_base::names::ClusterId;
use corediscover_gossip::{Member, MemberStatus, TAG_CLUSTER, TAG_NODE_ID};

pub use self::autopilot::{Action, AutopilotState, View};
pub use self::change::ServerChange;
pub use self::eligibility::{
    Obstacle, ServerSettings, TAG_OBSTACLE, TAG_SERVER_SETTINGS, why_no_client_can_serve,
};
pub use self::health::Health;
pub use self::holdings::DataSummary;
pub use self::old_versions::usable;
pub use self::replacement_limit::{COOL_DOWN, REPLACEMENTS_PER_HOUR_MAX, Replacement};
pub use self::report::{Proposal, Report, ServerReport};
pub use self::requests::{CANCELLED, MembershipStatus, RequestRejected};

/// Maximum number of servers in a cluster. Each write waits for a majority, so more servers make the cluster
/// slower, not safer.
pub const SERVERS_MAX: u8 = 9;
/// The value of [`TAG_ROLE`](corediscover_gossip::TAG_ROLE) for clients.
pub const ROLE_CLIENT: &str = "node";
/// Tag with a server's Raft id.
pub const TAG_RAFT_ID: &str = "rid";
/// Tag with a server's RPC port.
pub const TAG_RPC_PORT: &str = "port";
/// Tag with the number of servers that a server is configured to expect.
pub const TAG_EXPECT: &str = "expect";
/// Tag with the datacenter.
pub const TAG_DATACENTER: &str = "dc";
/// Tag of a client that can become a server, because it keeps its state on disk and knows of no [`Obstacle`].
pub const TAG_SPARE: &str = "spare";
/// Tag of a server that was nominated instead of started with server flags. Its value is the nomination's
/// serial, or 0 after a restart.
pub const TAG_NOMINATION: &str = "nom";

/// How the leader handles missing servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Replaces them automatically.
    Auto,
    /// Proposes a replacement, which an operator must confirm.
    Propose,
    /// Only reports that they are missing.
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
    /// How the leader handles missing servers.
    pub mode: Mode,
    /// How long a server must have been dead before it is replaced.
    pub replace_after: Duration,
}

/// A server as gossip reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerMember {
    /// Its Raft id.
    pub id: u64,
    /// Its node name.
    pub name: String,
    /// Its RPC address.
    pub address: SocketAddr,
    /// Its incarnation: the UUID of its data directory.
    pub incarnation: String,
    /// Its gossip status.
    pub status: MemberStatus,
    /// The cluster that it belongs to, if its tags name one.
    pub cluster: Option<ClusterId>,
    /// The number of servers that it is configured to expect.
    pub expect: Option<usize>,
    /// The serial of the nomination that made it a server; `None` if it was started with server flags.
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

/// A server in the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfiguredServer {
    /// Its Raft id.
    pub id: u64,
    /// Its name in the configuration.
    pub name: String,
    /// Its RPC address in the configuration.
    pub address: String,
    /// Its incarnation: the UUID of its data directory.
    pub incarnation: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it has all but the last few log entries.
    pub caught_up: bool,
    /// Whether it is the leader, on which this code runs.
    pub leader: bool,
    /// The index of the last log entry that it is known to have.
    pub last_index: Option<u64>,
    /// The time since it last responded to the leader.
    pub heard: Option<Duration>,
}

/// A server that responded to the leader within this time is alive, whatever gossip reports. The value allows
/// for four heartbeats and a slow disk.
const HEARD_MAX: Duration = Duration::from_secs(2);

/// Whether this server can be removed safely, because a majority of the other voters is up. Otherwise neither
/// the removal nor any later entry could be committed, even if the server came back.
fn can_spare(id: u64, configured: &[ConfiguredServer], members: &[Member]) -> bool {
    #[cfg(any(test, feature = "testing"))]
    if mutants::is(Mutant::AnybodySpared) {
        return true;
    }
    let left = || configured.iter().filter(|server| server.voter && server.id != id);
    let up = left().filter(|server| is_up(server, members)).count();
    up * 2 > left().count()
}

/// Whether a server is alive: it responded to the leader recently, or gossip reports it as alive.
fn is_up(server: &ConfiguredServer, members: &[Member]) -> bool {
    server.leader
        || server.heard.is_some_and(|ago| ago <= HEARD_MAX)
        || members.iter().any(|member| {
            member.status == MemberStatus::Alive
                && ServerMember::of(member).is_some_and(|found| found.id == server.id)
        })
}
