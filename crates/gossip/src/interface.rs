//! Inputs, outputs and events of the state machine.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::key_ring::KeyRing;
use corediscover_base::protocol::Outdated;

use crate::member::Member;
use crate::round_trip::{Note, RoundTrip};
use crate::tags::Tags;
use crate::user_event::UserEvent;

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum Input {
    /// The time of [`crate::Swim::next_deadline`] has come.
    Tick,
    /// A datagram was received.
    Datagram { from: SocketAddr, bytes: Vec<u8> },
    /// Another agent connected and sent one frame. Produces one [`Output::Reply`].
    StreamRequest {
        /// The caller's number for the connection.
        stream: u64,
        /// The frame.
        bytes: Vec<u8>,
    },
    /// The connection of an [`Output::Exchange`] is established.
    StreamConnected {
        /// The exchange's number.
        exchange: u64,
    },
    /// The reply to an [`Output::Exchange`].
    StreamReply {
        /// The exchange's number.
        exchange: u64,
        /// The frame.
        bytes: Vec<u8>,
    },
    /// An [`Output::Exchange`] failed.
    StreamFailed {
        /// The exchange's number.
        exchange: u64,
        failure: StreamFailure,
    },
    /// Join the cluster of the agent at an address. Results in [`Event::JoinEnded`].
    Join {
        /// The caller's id for this request.
        request: u64,
        /// The agent's address.
        to: SocketAddr,
    },
    /// Leave the cluster. Results in [`Event::LeaveEnded`].
    Leave,
    /// Declare a failed member to have left.
    ForceLeave {
        /// The member's name.
        name: String,
        /// Also remove it from the list.
        prune: bool,
    },
    /// Replace this member's tags.
    SetTags(Tags),
    /// Replace the note that is sent with round-trip measurements.
    SetNote(Note),
    /// Send a user event to all members. Its logical time is set here.
    Fire(UserEvent),
    /// Replace the encryption keys. This member's tags must advertise the same keys.
    SetSecrets(Option<Secrets>),
}

/// Why an exchange over TCP failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StreamFailure {
    /// The machine is up, but no process is listening.
    #[error("connection refused")]
    Refused,
    /// No connection.
    #[error("no connection")]
    Unreachable,
    /// Connected, but the reply is missing or incomplete.
    #[error("connected, but no reply; it may be overloaded, or be another program such as Consul")]
    NoReply,
}

/// Why a join failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinFailure {
    /// The exchange failed.
    #[error(transparent)]
    Stream(#[from] StreamFailure),
    /// Another program is listening on the port.
    #[error("the program listening there is not a corediscover agent: {0}")]
    NoAgent(String),
    /// This agent is about to leave.
    #[error("this agent is leaving")]
    Leaving,
    /// Two clusters are never merged.
    #[error("it is in another cluster")]
    OtherCluster(
        /// The other cluster's members, starting with the one that responded.
        Vec<Member>,
    ),
    /// The target requires an encryption key that this agent does not have.
    #[error(
        "the remote agent belongs to a cluster whose key this machine does not have: pass that encryption \
         key to this agent with --encrypt-file"
    )]
    KeyNeeded,
    /// The target does not use encryption, but this agent requires it.
    #[error(
        "the remote agent has no encryption key: give it the cluster's key, or configure this agent with \
         encrypt_verify_incoming = false"
    )]
    NoKey,
    /// The target's release is too old.
    #[error(transparent)]
    Outdated(Outdated),
}

/// An action for the caller to execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a datagram.
    Datagram {
        /// The destination address.
        to: SocketAddr,
        /// At most [`crate::DATAGRAM_BYTES_MAX`].
        bytes: Vec<u8>,
    },
    /// Connect, send this frame, report the connection, then the reply or the failure.
    Exchange {
        /// Number of the exchange.
        exchange: u64,
        /// The destination address.
        to: SocketAddr,
        /// The frame.
        bytes: Vec<u8>,
        /// Total timeout for connecting and receiving the reply.
        timeout: Duration,
    },
    /// Reply to an [`Input::StreamRequest`] and close the connection.
    Reply {
        /// The caller's number for the connection.
        stream: u64,
        /// The reply; `None` to close without replying.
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
    /// Its tags or address changed.
    Updated,
    /// About to leave.
    Leaving,
    /// Left.
    Left,
    /// Declared failed because it stopped responding.
    Failed,
    /// Suspected, but still reported as alive.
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
        /// The kind of change.
        change: Change,
        /// The member after the change.
        member: Member,
    },
    /// An [`Input::Join`] finished.
    JoinEnded {
        /// The caller's id for the request.
        request: u64,
        result: Result<(), JoinFailure>,
    },
    /// An [`Input::Leave`] finished: all reachable members have been informed.
    LeaveEnded,
    /// An agent was rejected as a member (reported at most once in 30 s).
    Refused {
        /// The agent's name.
        name: String,
        /// The agent's address.
        address: SocketAddr,
        /// The reason.
        refusal: Refusal,
    },
    /// A round trip was measured.
    RoundTrip(RoundTrip),
    /// A user event from any member, including this one.
    User(UserEvent),
    /// Another member has a newer keyring, which this agent should save and then apply.
    Ring(KeyRing),
    /// Datagrams of a later release were ignored (reported at most once in 30 s).
    NewerDatagrams {
        /// The sender of the latest such datagram.
        from: SocketAddr,
        /// The total number since startup.
        count: u64,
    },
}

/// Why an agent is rejected as a member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Two machines have the same name; the existing member keeps it.
    #[error("its node name is already used by the member at {0}")]
    NameTaken(SocketAddr),
    /// Another machine has the name of this agent.
    #[error("it has the same node name as this agent")]
    OwnName,
    /// The cluster has reached the maximum number of members.
    #[error("the cluster has reached the maximum number of members")]
    Full,
    /// An unspecified address, or port 0.
    #[error("it advertises an unspecified IP address or port 0")]
    Address,
    /// Two clusters are never merged.
    #[error("it is in another cluster")]
    OtherCluster,
    /// The cluster requires encryption, and the agent lacks the key.
    #[error("it does not have the cluster's encryption key")]
    NoKey,
    /// The agent's release is too old.
    #[error(transparent)]
    Outdated(Outdated),
}

/// The gossip encryption settings.
#[derive(Debug, Clone)]
pub struct Secrets {
    pub ring: Arc<KeyRing>,
    /// Whether plaintext packets from agents without a key are accepted.
    pub hears_plain: bool,
    /// Whether plaintext packets are sent to agents without a key.
    pub speaks_plain: bool,
    /// 128 random bits that were never used before; otherwise the encryption can be broken.
    pub random: u128,
}
