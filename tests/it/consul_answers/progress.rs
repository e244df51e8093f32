//! Reads an agent's gauges to track the background work that a step started.

use std::net::SocketAddr;

use serde_json::Value;

use crate::support::machine::exchange;
use crate::support::{TIMEOUT, eventually};

/// The management token of most recorded agents with ACLs.
pub(super) const MANAGEMENT: &str = "99999999-9999-4999-8999-999999999999";

/// Consul writes a registration to the catalog before it responds, and our agent afterwards. Without this wait, two
/// registrations could share one log entry where the recording has two indexes.
pub(super) fn until_synced(address: SocketAddr) {
    eventually(TIMEOUT, "the agent's changes reach the catalog", || {
        (gauge(address, "agent.sync_pending")? == 0.0).then_some(())
    });
}

pub(super) fn has_blocked_query(address: SocketAddr) -> bool {
    gauge(address, "rpc.queries_blocking").is_some_and(|count| count > 0.0)
}

fn gauge(address: SocketAddr, name: &str) -> Option<f64> {
    let headers = format!("X-Consul-Token: {MANAGEMENT}\r\n");
    let (_, _, body) = exchange(address, "GET", "/v1/agent/metrics", &headers, b"", TIMEOUT)?;
    let metrics: Value = serde_json::from_slice(&body).ok()?;
    let is_wanted = |gauge: &&Value| gauge["Name"].as_str().is_some_and(|full| full.ends_with(name));
    metrics["Gauges"].as_array()?.iter().find(is_wanted)?["Value"].as_f64()
}
