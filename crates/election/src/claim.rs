//! Claims: the store's list of running machines. `bootstrap` reads and writes them.

use std::fmt;
use std::str::FromStr;

use corediscover_base::names::{ClusterId, MachineId, is_uuid, uuid_text};
use corediscover_base::protocol;
use serde::{Deserialize, Serialize};

/// Step of the Weyl sequence of `SplitMix64`.
const WEYL_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
/// The file in the data directory that holds the [`Incarnation`]. Both `bootstrap` and the agent read and
/// create it.
pub const INCARNATION_FILE: &str = "incarnation";

/// The store's version number of a key. Compare for equality only.
pub type Revision = i64;

/// Identifies a machine's data directory: a UUID that is created with it and lost with it.
///
/// A machine that lost its disk comes back with another incarnation, and so with another Raft node id.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Incarnation(String);

/// The string is not a UUID: the file or key was damaged, or written by another program.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an incarnation (a UUID is expected)")]
pub struct NotAnIncarnation(String);

impl Incarnation {
    /// Creates an incarnation from 128 random bits (a version 4 UUID).
    pub fn from_random(bits: u128) -> Self {
        Self(uuid_text(bits))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The Raft node id of this incarnation; never 0.
    pub fn node_id(&self) -> u64 {
        let hex: String = self.0.chars().filter(char::is_ascii_hexdigit).collect();
        let (high, low) = hex.split_at(hex.len() / 2);
        // Both halves are 16 hexadecimal digits by construction.
        let word = |half: &str| u64::from_str_radix(half, 16).unwrap_or(0);
        // Mixed, because the version and variant bits are the same in every UUID.
        node_id_of(word(high).wrapping_mul(WEYL_STEP) ^ word(low))
    }
}

impl Incarnation {
    /// The Raft node id of this incarnation in a given server generation. `life` is the generation: the
    /// number of times that the machine has deliberately deleted its Raft log.
    ///
    /// A server that becomes a client deletes its log and its record of votes, so it needs a new node id if
    /// it becomes a server again.
    pub fn node_id_in_life(&self, life: u32) -> u64 {
        if life == 0 {
            return self.node_id();
        }
        // A mixed Weyl sequence, so that the ids of one machine's generations never collide.
        node_id_of(self.node_id().wrapping_add(u64::from(life).wrapping_mul(WEYL_STEP)))
    }
}

/// Mixes a number as `SplitMix64` does. The result is a node id, so it is never 0.
fn node_id_of(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)).max(1)
}

impl FromStr for Incarnation {
    type Err = NotAnIncarnation;
    fn from_str(text: &str) -> Result<Self, NotAnIncarnation> {
        if is_uuid(text) {
            Ok(Self(text.to_ascii_lowercase()))
        } else {
            Err(NotAnIncarnation(text.to_owned()))
        }
    }
}

impl TryFrom<String> for Incarnation {
    type Error = NotAnIncarnation;
    fn try_from(text: String) -> Result<Self, NotAnIncarnation> {
        text.parse()
    }
}

impl From<Incarnation> for String {
    fn from(incarnation: Incarnation) -> String {
        incarnation.0
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The cluster that a machine belongs to, or that it has promised to form as one of the initial servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTag {
    pub id: ClusterId,
    /// Whether the machine knows that the cluster has formed. If not, the other machines may have abandoned
    /// this bootstrap attempt and started another.
    pub formed: bool,
}

/// The JSON value of `<prefix>/incarnations/<machine-id>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimDetails {
    /// Identifies the machine's data directory.
    pub incarnation: Incarnation,
    /// The node's name, for messages.
    pub name: String,
    /// The kernel's boot id. It distinguishes a restarted process from a clone with the same machine-id.
    pub boot_id: String,
    /// Version of corediscover that wrote the claim.
    pub version: String,
    /// The machine's protocol version. Release 0.1 omits it.
    #[serde(default = "first_protocol", skip_serializing_if = "is_first_protocol")]
    pub protocol: u32,
    /// The machine's cluster. A machine that has one cannot bootstrap another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterTag>,
}

fn first_protocol() -> u32 {
    protocol::FIRST
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_first_protocol(number: &u32) -> bool {
    *number == protocol::FIRST
}

/// A claim whose lease has not expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The machine that holds the claim; the last element of the key.
    pub machine_id: MachineId,
    /// The advertised address in plain text, as older bootstrap scripts write it.
    pub address: String,
    /// The value of the claim's `incarnations` key.
    pub details: ClaimDetails,
    /// The store's revision at which the key was created, for the order of claims.
    pub created: Revision,
    /// The store's revision of the claim's last change.
    pub revision: Revision,
}

impl Claim {
    /// Whether this machine may become one of the initial servers, because its disk belongs to no cluster.
    pub fn is_blank(&self) -> bool {
        self.details.cluster.is_none()
    }

    /// Whether this machine is a member of a formed cluster.
    pub fn is_member(&self) -> bool {
        self.details.cluster.as_ref().is_some_and(|cluster| cluster.formed)
    }
}

#[cfg(test)]
mod tests {
    use super::Incarnation;

    #[test]
    fn node_ids_are_unique_and_never_change() {
        let mut ids: Vec<u64> = (0..10_000).map(|bits| Incarnation::from_random(bits).node_id()).collect();
        assert_eq!(ids[1], 4_219_653_895_735_454_446, "Raft logs on disk hold node ids");
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 10_000);
        assert!(!ids.contains(&0));
    }

    #[test]
    fn an_incarnation_is_a_uuid_in_lower_case() {
        let text = "00000000-0000-4000-8000-00000000000A";
        assert_eq!(text.parse::<Incarnation>().unwrap().as_str(), text.to_ascii_lowercase());
        assert!("a".parse::<Incarnation>().is_err());
    }
}
