//! The messages between servers that bootstrap a cluster over gossip, and each server's events and actions.

use corediscover_base::names::{ClusterId, MachineId};
use serde::{Deserialize, Serialize};

use crate::certificate::{Certificate, InitialMember};
use crate::claim::Incarnation;

/// A server as seen through gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenServer {
    /// The Raft node id.
    pub node_id: u64,
    pub name: String,
    /// Identifies the server's data directory.
    pub incarnation: Incarnation,
    /// The RPC address.
    pub address: String,
    /// The expected number of initial servers (`-bootstrap-expect`), if configured.
    pub expect: Option<usize>,
    /// The formed cluster that the server belongs to.
    pub cluster: Option<ClusterId>,
}

impl SeenServer {
    pub(super) fn member(&self) -> Option<InitialMember> {
        let machine_id: Result<MachineId, _> = self.name.parse();
        // A node name may contain characters that a machine-id may not, such as spaces. Then the incarnation is used.
        let machine_id = machine_id.or_else(|_| self.incarnation.as_str().parse()).ok()?;
        Some(InitialMember {
            machine_id,
            incarnation: self.incarnation.clone(),
            address: self.address.clone(),
        })
    }
}

/// The state that a server keeps on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BirthRecord {
    /// The accepted certificate, unless another server has rejected it since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<Certificate>,
    /// Whether all servers on the accepted certificate have accepted it.
    #[serde(default)]
    pub born: bool,
    /// This server rejects any further certificate whose epoch is at most this number.
    #[serde(default)]
    pub refused_through: u64,
    /// The formed cluster that this disk belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
}

/// A request from one server to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BirthRequest {
    /// Accept this certificate.
    Accept {
        /// The proposed certificate.
        certificate: Certificate,
        /// The server that proposes it.
        proposer: Incarnation,
        /// The receiver. Another incarnation at the same address must not respond.
        to: Incarnation,
    },
    /// Confirm that you have accepted this certificate, or reject it permanently.
    Settle {
        certificate: Certificate,
        /// The receiver.
        to: Incarnation,
    },
    /// The proposer withdraws its proposal, so no cluster can be formed with this certificate.
    Withdraw {
        /// The withdrawn certificate.
        certificate: Certificate,
        /// The receiver.
        to: Incarnation,
    },
    /// All servers have accepted the certificate.
    Proclaim {
        certificate: Certificate,
        /// The receiver.
        to: Incarnation,
    },
}

/// The reply to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BirthReply {
    /// The certificate is accepted, and the acceptance is on disk.
    Accepted {
        /// The certificate's cluster.
        cluster_id: ClusterId,
        /// Whether this server knows that all others have accepted it too.
        born: bool,
    },
    /// The certificate is rejected, and the rejection is on disk. It needs every server's acceptance, so no
    /// cluster can be formed with it.
    Refused {
        /// The certificate's cluster.
        cluster_id: ClusterId,
        /// The highest epoch that this server rejects. A new proposal needs a higher one.
        refused_through: u64,
        /// The reason for the rejection, in words. The receiver does not interpret it.
        because: String,
    },
    /// The server at this address is not the requested incarnation. This is neither an acceptance nor a
    /// rejection.
    NotMe,
}

/// An input to [`GossipBirth::step`](super::GossipBirth::step).
#[derive(Debug, Clone)]
pub enum GossipEvent {
    /// The process started; the first event.
    Started,
    /// This server has tried once to reach every server in its join addresses or its saved peers. The servers
    /// that responded are reported in `Seen`.
    Looked,
    /// The other servers that are alive according to gossip.
    Seen(Vec<SeenServer>),
    /// A request from another server.
    Request {
        /// Identifies the request. The reply has the same number.
        number: u64,
        request: BirthRequest,
    },
    /// Another server's reply.
    Reply {
        /// The server that sent it.
        from: Incarnation,
        reply: BirthReply,
    },
    /// The cluster id was found in this server's own Raft log.
    Formed(ClusterId),
    /// Time has passed. Sent a few times a second.
    Timer,
}

/// An action for the caller. The order matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipAction {
    /// Write this to disk before the next action. If that fails, the process must exit.
    Persist(BirthRecord),
    /// Reply to a request.
    Reply {
        /// The request's number.
        number: u64,
        reply: BirthReply,
    },
    /// Send a request to a server. It may get lost.
    Send {
        /// The receiver.
        to: InitialMember,
        request: BirthRequest,
    },
    /// Run Raft for this certificate. If the log is empty, initialise it with exactly this list.
    Born(Certificate),
    /// Join this formed cluster without initialising Raft. Its leader decides whether this server becomes a voter.
    Join(ClusterId),
    /// Tell the operator what this server is waiting for. Sent when it changes.
    Wait(String),
}
