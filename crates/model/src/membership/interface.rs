//! Inputs, outputs and events of the state machine.

use std::net::SocketAddr;
use std::time::Duration;

use super::member::Member;
use super::round_trip::{Note, RoundTrip};
use super::security::Secrets;
use super::tags::Tags;
use super::user_event::UserEvent;
use crate::key_ring::KeyRing;

/// An input.
#[derive(Debug, Clone)]
pub enum Input {
    /// The time of [`super::Swim::next_deadline`] has come.
    Tick,
    /// A datagram was received.
    Datagram {
        /// Its source.
        from: SocketAddr,
        /// Its content.
        bytes: Vec<u8>,
    },
    /// Another agent connected and sent one frame; answered by one [`Output::Reply`].
    StreamRequest {
        /// The caller's number for the connection.
        stream: u64,
        /// The frame.
        bytes: Vec<u8>,
    },
    /// The connection of an [`Output::Exchange`] is established.
    StreamConnected {
        /// Its number.
        exchange: u64,
    },
    /// The reply to an [`Output::Exchange`].
    StreamReply {
        /// Its number.
        exchange: u64,
        /// The frame.
        bytes: Vec<u8>,
    },
    /// An [`Output::Exchange`] failed.
    StreamFailed {
        /// Its number.
        exchange: u64,
        /// Why.
        failure: StreamFailure,
    },
    /// Join the cluster of the agent at an address; ends in [`Event::JoinEnded`].
    Join {
        /// The caller's number.
        request: u64,
        /// Its address.
        to: SocketAddr,
    },
    /// Leave the cluster; ends in [`Event::LeaveEnded`].
    Leave,
    /// Declare a failed member to have left.
    ForceLeave {
        /// Its name.
        name: String,
        /// Also remove it from the list.
        prune: bool,
    },
    /// Replace this member's tags.
    SetTags(Tags),
    /// Replace the note that is sent with measurements of round trips.
    SetNote(Note),
    /// Send a user event to all members. Its logical time is set here.
    Fire(UserEvent),
    /// Replace the cluster keys. This member's tags must name the same ones.
    SetSecrets(Option<Secrets>),
}

/// Why an exchange over TCP failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StreamFailure {
    /// The machine answers, but no process listens.
    #[error("connection refused")]
    Refused,
    /// No connection.
    #[error("no connection")]
    Unreachable,
    /// A connection, but no (whole) reply.
    #[error("connected, but no reply")]
    NoReply,
}

/// Why a join failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinFailure {
    /// The exchange failed.
    #[error(transparent)]
    Stream(#[from] StreamFailure),
    /// Another program has the port.
    #[error("the program that answers there is not a corediscover agent: {0}")]
    NoAgent(String),
    /// This agent is about to leave.
    #[error("this agent is leaving")]
    Leaving,
    /// Two clusters are never merged.
    #[error("it is in another cluster")]
    OtherCluster(
        /// The members there, beginning with the one that answered.
        Vec<Member>,
    ),
    /// It answers only who has a key that this agent does not have.
    #[error(
        "the agent there belongs to a cluster whose key this machine does not have: give it that key with -encrypt-file"
    )]
    KeyNeeded,
    /// It does not encrypt, and this agent demands it.
    #[error(
        "the agent there has no cluster key: give it the key, or let this one talk to it with \
         encrypt_verify_incoming = false"
    )]
    NoKey,
}

/// What the caller has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a datagram.
    Datagram {
        /// Its destination.
        to: SocketAddr,
        /// At most [`super::DATAGRAM_BYTES_MAX`].
        bytes: Vec<u8>,
    },
    /// Connect, send this frame, report the connection, then the reply or the failure.
    Exchange {
        /// Number of the exchange.
        exchange: u64,
        /// Its destination.
        to: SocketAddr,
        /// The frame.
        bytes: Vec<u8>,
        /// For the connection and the reply together.
        timeout: Duration,
    },
    /// Answer an [`Input::StreamRequest`] and close.
    Reply {
        /// The caller's number for the connection.
        stream: u64,
        /// Nothing when the request deserves no answer.
        bytes: Option<Vec<u8>>,
    },
    /// An event for the other parts of the agent.
    Event(Event),
}

/// How a member changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// New, or alive again.
    Joined,
    /// Other tags, or another address.
    Updated,
    /// About to leave.
    Leaving,
    /// Left.
    Left,
    /// No longer answers.
    Failed,
    /// Suspected; to the outside it is still alive.
    Suspected,
    /// Refuted a suspicion.
    Cleared,
    /// Removed from the list.
    Reaped,
}

/// An event for the other parts of the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member changed.
    Member {
        /// How.
        change: Change,
        /// The member after the change.
        member: Member,
    },
    /// An [`Input::Join`] ended.
    JoinEnded {
        /// The caller's number.
        request: u64,
        /// Its outcome.
        result: Result<(), JoinFailure>,
    },
    /// An [`Input::Leave`] ended: the other members know, as far as they could be reached.
    LeaveEnded,
    /// An agent was refused as a member (reported at most once in 30 s).
    Refused {
        /// Its name.
        name: String,
        /// Its address.
        address: SocketAddr,
        /// Why.
        refusal: Refusal,
    },
    /// A round trip was measured.
    RoundTrip(RoundTrip),
    /// A user event, of another member or of this one.
    User(UserEvent),
    /// Another member has a later ring of cluster keys, which this agent should keep and then set.
    Ring(KeyRing),
    /// Datagrams of a later release were ignored (reported at most once in 30 s).
    NewerDatagrams {
        /// Who sent the last one.
        from: SocketAddr,
        /// How many there were since the start.
        count: u64,
    },
}

/// Why an agent is refused as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Two machines have one name; the present member keeps it.
    #[error("a living member at {0} has this name")]
    NameTaken(SocketAddr),
    /// Another machine has the name of this agent.
    #[error("it has this agent's own name")]
    OwnName,
    /// The cluster has the most members that are supported.
    #[error("the cluster is full")]
    Full,
    /// An unspecified address, or port 0.
    #[error("the address is not one that can be reached")]
    Address,
    /// Two clusters are never merged.
    #[error("it is in another cluster")]
    OtherCluster,
    /// The cluster demands its key.
    #[error("it does not have the cluster's key")]
    NoKey,
}
