//! Requests that any agent can send to the leader: a report on the servers, changes of them, and the renewal of sessions,
//! whose time only the leader counts.

use std::sync::Arc;

use async_trait::async_trait;
use corediscover_model::catalog::tables::sessions::Session;
use corediscover_model::sync::servers::{Report, Standing};
use serde::{Deserialize, Serialize};

use super::{NoLeader, ProposeError};

/// A request to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Report on the servers.
    Report,
    /// What role does the cluster see for the server with this raft id?
    Standing {
        /// Its raft id.
        id: u64,
        /// The nomination that made it a server; `None` if its configuration did.
        nomination: Option<u64>,
    },
    /// This server wants to leave: let another one take its place first.
    Depart {
        /// Its raft id.
        id: u64,
    },
    /// Remove this server; its agent continues as a client.
    Retire(Which),
    /// Move the leadership to another server.
    Transfer(Option<Which>),
    /// Replace a server by a client.
    Replace {
        /// The server's name; `None` for the dead one.
        old: Option<String>,
        /// The client's name; `None` for the best candidate.
        new: Option<String>,
    },
    /// Set the number of servers.
    Want(u32),
    /// Renew the session with this id, in lower case.
    Renew(String),
}

impl Order {
    /// Whether it may be sent again when its answer was lost: a second time changes nothing more.
    pub fn is_repeatable(&self) -> bool {
        matches!(self, Self::Report | Self::Standing { .. } | Self::Renew(_))
    }
}

/// How an operator names a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Which {
    /// Its node id as in `list-peers`, its raft id (16 hexadecimal digits), or its node name.
    Id(String),
    /// The address of its RPC port.
    Address(String),
}

/// The leader's reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderReply {
    /// Done, or started.
    Done,
    /// Reply to [`Order::Report`].
    Report(Box<Report>),
    /// Reply to [`Order::Standing`].
    Standing(Standing),
    /// Reply to [`Order::Depart`]: whether a replacement was found, so that the server should wait for it.
    Departing(bool),
    /// Reply to [`Order::Renew`]: the session, if it still exists.
    Renewed(Option<Arc<Session>>),
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OrderError {
    /// There is no leader.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// The leader refuses the request for now.
    #[error("{0}")]
    Refused(String),
}

/// Handles requests on the leader.
#[async_trait]
pub trait Steward: Send + Sync {
    /// Handles a request.
    async fn carry_out(&self, order: Order) -> Result<OrderReply, OrderError>;

    /// Raises the cluster's protocol number, for a write that needs it.
    ///
    /// # Errors
    /// If some servers do not support that protocol; names them.
    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError>;
}
