//! Limits on connections, bodies and time.

use std::net::IpAddr;
use std::time::Duration;

use crate::message::request::BlockingLimits;
use corediscover_agent_core::connection_limits;

/// Limits of the HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open connections. At this limit, a new connection evicts an idle one of the client
    /// with the most connections.
    pub connections: usize,
    /// Maximum number of open connections from one address (Consul's `http_max_conns_per_client`). Loopback
    /// is exempt, because all local programs share that address.
    pub connections_per_client: usize,
    /// Idle timeout of a connection.
    pub idle_deadline: Duration,
    /// Request-header timeout, counted from the first byte.
    pub head_deadline: Duration,
    /// Request-body timeout.
    pub body_deadline: Duration,
    /// TLS handshake timeout (`https_handshake_timeout`).
    pub handshake_deadline: Duration,
    /// Maximum size of a KV value in bytes (`kv_max_value_size`).
    pub value_bytes: usize,
    /// Maximum size of a transaction in bytes (`txn_max_req_len`). As in Consul, `value_bytes` applies instead
    /// if it is larger.
    pub txn_bytes: usize,
    /// Maximum size of any other body in bytes. A registration with all its metadata stays under 100 KiB.
    pub body_bytes: usize,
    /// Maximum size of a snapshot in bytes.
    pub snapshot_bytes: usize,
    /// Timeout for receiving a snapshot.
    pub snapshot_deadline: Duration,
    /// Wait times of blocking queries.
    pub waits: BlockingLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 16_384,
            connections_per_client: 200,
            idle_deadline: Duration::from_mins(2),
            head_deadline: Duration::from_secs(10),
            body_deadline: Duration::from_secs(30),
            handshake_deadline: Duration::from_secs(5),
            value_bytes: 512 * 1024,
            txn_bytes: 512 * 1024,
            body_bytes: 1024 * 1024,
            snapshot_bytes: 256 * 1024 * 1024,
            snapshot_deadline: Duration::from_mins(10),
            waits: BlockingLimits::default(),
        }
    }
}

impl Limits {
    pub(crate) fn share_of(&self, client: IpAddr) -> usize {
        if client.is_loopback() { connection_limits::ALL } else { self.connections_per_client }
    }
}
