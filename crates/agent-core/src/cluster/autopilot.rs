//! Commands that any agent can send to the leader: server reports, membership changes, logins, and session
//! renewals (only the leader tracks session TTLs).

use std::sync::Arc;

use async_trait::async_trait;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::jwt::LoginError;
use corediscover_catalog::login::Bindings;
use corediscover_catalog::schedule::messages::{Heartbeat, Plan};
use corediscover_catalog::state::tables::cluster_ca::{SignedCertificate, SigningRequest};
use corediscover_catalog::state::tables::sessions::Session;
use corediscover_catalog::sync::servers::{MembershipStatus, Report};
use serde::{Deserialize, Serialize};

use super::{NoLeader, ProposeError};

/// A request to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Report on the servers.
    Report,
    /// Query the role that the cluster assigns to the server with this Raft id.
    Standing {
        /// The server's Raft id.
        id: u64,
        /// The nomination that made it a server; `None` if its configuration did.
        nomination: Option<u64>,
    },
    /// Announce that a server wants to leave, so that it is replaced first.
    Depart {
        /// The server's Raft id.
        id: u64,
    },
    /// Remove a server from the Raft configuration; its agent continues as a client.
    Retire(ServerSelector),
    /// Transfer leadership to another server.
    Transfer(Option<ServerSelector>),
    /// Replace a server with a client.
    Replace {
        /// The server's name, or `None` to replace the dead server.
        old: Option<String>,
        /// The client's name; `None` for the best candidate.
        new: Option<String>,
    },
    /// Set the desired number of servers.
    Want(u32),
    /// Renew the session with this id, in lower case.
    Renew(String),
    /// Verify a JWT for an auth method, without creating a token. Requires protocol 5.
    VerifyLogin { method: String, bearer: Secret, datacenter: String },
    /// Check that the keys in an auth method's configuration can be loaded. Requires protocol 5.
    CheckSigningKeys { config: String },
    /// Renew the lease of a machine's executor. Requires protocol 6.
    Heartbeat { node: String, heartbeat: Box<Heartbeat> },
    /// Sign a certificate with the cluster CA. Requires protocol 7.
    Sign(Box<SigningRequest>),
    /// Cancel the promotion of a client. Requires servers that support protocol 9.
    CancelChange,
}

impl Order {
    /// Whether the command is idempotent, so that it can be retried if the response is lost.
    pub fn is_repeatable(&self) -> bool {
        matches!(
            self,
            Self::Report
                | Self::Standing { .. }
                | Self::Renew(_)
                | Self::Sign(_)
                | Self::Heartbeat { .. }
                | Self::VerifyLogin { .. }
                | Self::CheckSigningKeys { .. }
        )
    }
}

/// How an operator names a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerSelector {
    /// The server's node id as shown by `list-peers`, its Raft id (16 hexadecimal digits), or its node name.
    Id(String),
    /// The server's RPC address.
    Address(String),
}

/// The leader's reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderReply {
    /// The command was executed or started.
    Done,
    /// Reply to [`Order::Report`].
    Report(Box<Report>),
    /// Reply to [`Order::Standing`].
    Standing(MembershipStatus),
    /// Reply to [`Order::Depart`]: whether a replacement was found, so that the server should wait for it.
    Departing(bool),
    /// Reply to [`Order::Renew`]: the session, if it still exists.
    Renewed(Option<Arc<Session>>),
    /// Reply to [`Order::VerifyLogin`].
    Verified(Result<Box<Bindings>, LoginError>),
    /// Reply to [`Order::Heartbeat`]; `None` if the executor has the current plan.
    Plan(Option<Plan>),
    /// Reply to [`Order::Sign`].
    Signed(Box<SignedCertificate>),
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OrderError {
    /// There is no leader.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// The leader rejects the request for now.
    #[error("{0}")]
    Refused(String),
}

/// Handles requests on the leader.
#[async_trait]
pub trait AutopilotHandle: Send + Sync {
    async fn carry_out(&self, order: Order) -> Result<OrderReply, OrderError>;

    /// Raises the cluster's protocol version, for a write that needs it.
    ///
    /// # Errors
    /// If some servers do not support that version. The error names them.
    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError>;
}
