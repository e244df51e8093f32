//! The messages of format 1. Their encoding is in [`crate::codec`].

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::member::MemberStatus;
use crate::tags::Tags;

/// The result of a TCP connection to a member that did not ack a probe. Later variants are stronger signs of
/// life and replace earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Evidence {
    /// The machine refused the connection.
    #[serde(rename = "r")]
    Refused,
    /// No connection.
    #[serde(rename = "s")]
    Silent,
    /// The connection was accepted, but there was no reply.
    #[serde(rename = "a")]
    Stalled,
}

/// A statement about one member, spread by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Claim {
    /// Made by the member itself.
    #[serde(rename = "a")]
    Alive { name: String, address: SocketAddr, incarnation: u64, tags: Tags, leaving: bool },
    /// `accuser` could not reach the member.
    #[serde(rename = "s")]
    Suspect { name: String, incarnation: u64, accuser: String, evidence: Evidence },
    /// The member did not refute the suspicion in time.
    #[serde(rename = "f")]
    Failed { name: String, incarnation: u64 },
    /// The member left, or was forced to. The address distinguishes it from a rejected machine with the same
    /// name.
    #[serde(rename = "l")]
    Left { name: String, address: SocketAddr, incarnation: u64 },
    /// The member is to be removed from the list.
    #[serde(rename = "p")]
    Pruned { name: String, incarnation: u64 },
}

impl Claim {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Alive { name, .. }
            | Self::Suspect { name, .. }
            | Self::Failed { name, .. }
            | Self::Left { name, .. }
            | Self::Pruned { name, .. } => name,
        }
    }

    pub(crate) fn incarnation(&self) -> u64 {
        match self {
            Self::Alive { incarnation, .. }
            | Self::Suspect { incarnation, .. }
            | Self::Failed { incarnation, .. }
            | Self::Left { incarnation, .. }
            | Self::Pruned { incarnation, .. } => *incarnation,
        }
    }
}

/// The message of a datagram. Any datagram can also carry claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Only claims.
    #[serde(rename = "g")]
    Gossip,
    /// Asks the agent named `target` for an [`Message::Ack`].
    #[serde(rename = "p")]
    Ping {
        sequence: u32,
        target: String,
        /// Digest of the members that the sender considers alive.
        digest: u64,
    },
    /// The response to a ping, or to a ping request whose target responded.
    #[serde(rename = "a")]
    Ack { sequence: u32 },
    /// Asks the receiver to ping `target`, which the sender cannot reach.
    #[serde(rename = "r")]
    PingRequest { sequence: u32, target: String, address: SocketAddr },
    /// The response to a ping request whose target did not respond.
    #[serde(rename = "n")]
    Nack { sequence: u32 },
}

/// The head of a datagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) from: String,
    pub(crate) message: Message,
}

/// One member in a push/pull exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) incarnation: u64,
    pub(crate) tags: Tags,
    pub(crate) state: State,
    pub(crate) leaving: bool,
    /// Seconds that the member has been in this state, according to the sender.
    pub(crate) age: u64,
}

/// The state of a member in the failure detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    #[serde(rename = "a")]
    Alive,
    #[serde(rename = "s")]
    Suspect,
    #[serde(rename = "f")]
    Failed,
    #[serde(rename = "l")]
    Left,
    #[serde(rename = "p")]
    Pruned,
}

impl State {
    /// The status that users see. Pruned members have none.
    pub(crate) fn status(self, leaving: bool) -> MemberStatus {
        match self {
            Self::Alive | Self::Suspect if leaving => MemberStatus::Leaving,
            Self::Alive | Self::Suspect => MemberStatus::Alive,
            Self::Failed => MemberStatus::Failed,
            Self::Left => MemberStatus::Left,
            Self::Pruned => MemberStatus::None,
        }
    }
}

/// A request or reply over TCP. Each connection has one of each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// A push/pull: the sender's whole member list, including itself. The reply is also a `Sync`.
    #[serde(rename = "s")]
    Sync { from: String, entries: Vec<Entry> },
    /// As [`Message::Ping`].
    #[serde(rename = "p")]
    Ping { target: String },
    /// The reply to a ping: whether this agent is the `target`.
    #[serde(rename = "o")]
    Pong { right_name: bool },
    /// The plaintext reply to a sender that lacks the cluster's encryption key. The serialized name is part of
    /// the wire format, so it cannot be reworded.
    #[serde(
        rename = "this cluster has a key: install the release of its other machines here, then give this machine the key"
    )]
    KeyNeeded,
    /// The plaintext reply to an encrypted request when the cluster has no key.
    #[serde(rename = "n")]
    NoKey,
}
