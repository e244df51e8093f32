//! The addresses that the agent has bound.

use std::net::SocketAddr;

/// Where the agent listens.
#[derive(Debug, Clone)]
pub(crate) struct Sockets {
    pub(crate) gossip: SocketAddr,
    pub(crate) rpc: Option<SocketAddr>,
    pub(crate) dns: Vec<SocketAddr>,
    pub(crate) http: Vec<SocketAddr>,
    pub(crate) https: Vec<SocketAddr>,
}
