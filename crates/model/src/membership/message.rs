//! The messages of format 1. Their encoding is in [`super::codec`].

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::member::MemberStatus;
use super::tags::Tags;

/// The result of a TCP connection to a member that did not answer a probe. Later variants are stronger signs of life and
/// replace earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Evidence {
    /// The machine refused the connection.
    #[serde(rename = "r")]
    Refused,
    /// No connection.
    #[serde(rename = "s")]
    Silent,
    /// The connection was accepted, but there was no answer.
    #[serde(rename = "a")]
    Stalled,
}

/// A statement about one member, spread by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Claim {
    /// Made by the member itself.
    #[serde(rename = "a")]
    Alive { name: String, address: SocketAddr, incarnation: u64, tags: Tags, leaving: bool },
    /// `accuser` could not reach it.
    #[serde(rename = "s")]
    Suspect { name: String, incarnation: u64, accuser: String, evidence: Evidence },
    /// It did not refute the suspicion in time.
    #[serde(rename = "f")]
    Failed { name: String, incarnation: u64 },
    /// It left, or was forced to. The address tells it from another machine with the same name that was refused as a member.
    #[serde(rename = "l")]
    Left { name: String, address: SocketAddr, incarnation: u64 },
    /// It is to be removed from the list.
    #[serde(rename = "p")]
    Pruned { name: String, incarnation: u64 },
}

impl Claim {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Alive { name, .. }
            | Self::Suspect { name, .. }
            | Self::Failed { name, .. }
            | Self::Left { name, .. }
            | Self::Pruned { name, .. } => name,
        }
    }

    pub(super) fn incarnation(&self) -> u64 {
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
pub(super) enum Message {
    /// Only claims.
    #[serde(rename = "g")]
    Gossip,
    /// Asks the agent named `target` for an [`Message::Ack`].
    #[serde(rename = "p")]
    Ping {
        sequence: u32,
        target: String,
        /// Digest of the members that are alive for the sender.
        digest: u64,
    },
    /// Answers a ping, or a ping request when the target answered.
    #[serde(rename = "a")]
    Ack { sequence: u32 },
    /// Asks the receiver to ping `target`, which the sender cannot reach.
    #[serde(rename = "r")]
    PingRequest { sequence: u32, target: String, address: SocketAddr },
    /// Answers a ping request when `target` did not answer.
    #[serde(rename = "n")]
    Nack { sequence: u32 },
}

/// The head of a datagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) from: String,
    pub(super) message: Message,
}

/// One member in a full exchange of state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) incarnation: u64,
    pub(super) tags: Tags,
    pub(super) state: State,
    pub(super) leaving: bool,
    /// Seconds that it has been in this state according to the sender.
    pub(super) age: u64,
}

/// The state of a member in the failure detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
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
    pub(super) fn status(self, leaving: bool) -> MemberStatus {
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
pub(super) enum Frame {
    /// The sender's whole member list, itself included. Answered by the same.
    #[serde(rename = "s")]
    Sync { from: String, entries: Vec<Entry> },
    /// As [`Message::Ping`].
    #[serde(rename = "p")]
    Ping { target: String },
    /// Answers a ping: whether this agent is the `target`.
    #[serde(rename = "o")]
    Pong { right_name: bool },
    /// Answers in clear whoever does not have the cluster's key. Release 0.1 does not know this variant and shows its name
    /// to the user, which therefore says what to do.
    #[serde(
        rename = "this cluster has a key: install the release of its other machines here, then give this machine the key"
    )]
    KeyNeeded,
    /// Answers in clear whoever encrypts for a cluster that has no key.
    #[serde(rename = "n")]
    NoKey,
}
