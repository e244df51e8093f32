//! The agent's DNS server, over UDP and TCP.
//!
//! Dedicated threads answer common queries; async tasks answer all others. hickory frames TCP messages and decodes
//! unusual requests.
//!
//! A query for the agent's own zone never waits for the network (invariant I5 in `ARCHITECTURE.md`), except
//! to resolve a CNAME to an external name, and for the first query of a name in another datacenter.
//! [`model`] computes the answers, and [`explain`] traces why a name does or does not resolve, from the container to DNS.
//! Both are pure. The other modules provide the sockets, caches, limits and recursion.
//!
//! # The path of a query
//!
//! UDP thread → `corediscover_base::dns::wire` → the cached answer if the service's index is unchanged, otherwise
//! `model::answer(&catalog, …)`. TCP queries and unusual requests reach the same `answer`. Large services and reverse
//! lookups keep the result of their search, and apply only the changes to it (`searches.rs`). Names in other
//! datacenters are followed with blocking lookups (`remote.rs`).
//!
//! # Design decisions
//!
//! The accept loop for TCP (`tcp.rs`) and recursion (`forward.rs`) are our own. hickory-server's accept loop has no
//! connection limits, and it would re-encode a recursor's answer.

mod backlog;
mod bind;
mod cache;
pub mod explain;
mod forward;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod model;
mod remote;
mod reply_to;
mod responder;
mod searches;
mod shares;
mod slow;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod unusual;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::AgentHandle;
use corediscover_base::dns::Name;
use corediscover_host::interfaces;
use corediscover_host::tasks::Spawner;
use tokio::sync::mpsc;

pub use self::bind::{Bound, bind};
pub use self::forward::Strategy;
use self::responder::Responder;
use self::slow::{SlowPath, UNUSUAL_WAITING_MAX};
use crate::model::{Policy, Zones};

#[derive(Debug, Clone)]
pub struct DnsSettings {
    /// The zone, usually `consul`.
    pub zone: Name,
    /// A second zone with the same content (`alt_domain`).
    pub alternative_zone: Option<Name>,
    /// TTLs, limits, and whether failing instances are returned.
    pub policy: Policy,
    /// Upstream servers for names outside our zones. If there are none, such queries get REFUSED.
    pub recursors: Vec<SocketAddr>,
    /// The order in which the recursors are tried.
    pub strategy: Strategy,
    /// Timeout per recursor.
    pub recursor_timeout: Duration,
}

impl DnsSettings {
    /// Consul's defaults for a zone.
    pub fn new(zone: Name) -> Self {
        Self {
            zone,
            alternative_zone: None,
            policy: Policy::default(),
            recursors: Vec::new(),
            strategy: Strategy::Sequential,
            recursor_timeout: Duration::from_secs(2),
        }
    }
}

/// Overload counters since startup.
#[derive(Debug, Default)]
pub struct Counters {
    /// Queries answered with SERVFAIL because too many slow-path or recursive queries were in progress.
    pub overflowed: AtomicU64,
    /// Queries dropped because more arrived than could be answered.
    pub lost: AtomicU64,
    /// TCP connections closed immediately because the connection limit was reached.
    pub connections_refused: AtomicU64,
}

impl Counters {
    fn overflow(&self) {
        let before = self.overflowed.fetch_add(1, Ordering::Relaxed);
        // Log at powers of two, so that the first event is visible but a flood does not fill the log.
        if (before + 1).is_power_of_two() {
            tracing::warn!(
                total = before + 1,
                "too many concurrent slow-path or recursive DNS queries; responding with SERVFAIL"
            );
        }
    }

    fn lose(&self, questions: u64) {
        let before = self.lost.fetch_add(questions, Ordering::Relaxed);
        // Logged whenever the total has doubled.
        if (before + questions).leading_zeros() < before.leading_zeros() {
            tracing::warn!(
                total = before + questions,
                "DNS queries arrive faster than they can be answered; dropping queries of the busiest clients"
            );
        }
    }

    fn refuse_connection(&self) {
        let before = self.connections_refused.fetch_add(1, Ordering::Relaxed);
        if (before + 1).is_power_of_two() {
            tracing::warn!(total = before + 1, "too many concurrent DNS connections; closing new ones");
        }
    }
}

/// Starts serving the bound sockets. Must be called within a tokio runtime.
///
/// # Errors
/// Fails if a thread cannot be spawned or a socket cannot be set up.
pub fn start(
    bound: Bound,
    agent: &AgentHandle,
    settings: DnsSettings,
    spawner: &Spawner,
) -> anyhow::Result<Arc<Counters>> {
    let counters = Arc::new(Counters::default());
    let zones = Zones {
        primary: settings.zone.clone(),
        alternative: settings.alternative_zone.clone(),
        datacenter: agent.identity.datacenter.clone(),
    };
    let own = bound.addresses();
    let (loops, recursors): (Vec<_>, Vec<_>) =
        settings.recursors.into_iter().partition(|recursor| own.iter().any(|own| is_at(*own, *recursor)));
    for recursor in loops {
        tracing::warn!(%recursor, "ignoring a recursor that points to this agent itself");
    }
    let recursion = !recursors.is_empty();
    let forwarder = forward::Forwarder::new(recursors, settings.strategy, settings.recursor_timeout);
    let responder = Arc::new(Responder {
        searches: searches::Searches::default(),
        remote: remote::RemoteNames::new(agent.clone(), spawner.clone()),
        replica: agent.replica.clone(),
        dead_nodes: agent.dead_nodes.clone(),
        zones,
        policy: settings.policy,
        recursion,
        agent: agent.identity.node_name.clone(),
        sight: agent.acl.dns(),
    });
    let slow = Arc::new(SlowPath::new(responder.clone(), forwarder, counters.clone()));
    let (unusual, waiting) = mpsc::channel(UNUSUAL_WAITING_MAX);
    let (udp, tcp) = bound.into_sockets();
    udp::start(udp, &responder, &unusual, &counters, spawner).context("cannot start DNS over UDP")?;
    drop(unusual);
    slow::start(waiting, &slow, spawner);
    for listener in tcp {
        tcp::start(listener, &slow, &counters, spawner).context("cannot start DNS over TCP")?;
    }
    Ok(counters)
}

/// Whether a question to `recursor` arrives at a socket that is bound to `own`.
fn is_at(own: SocketAddr, recursor: SocketAddr) -> bool {
    if !own.ip().is_unspecified() {
        return own == recursor;
    }
    let is_of_this_machine = || {
        let addresses = interfaces::addresses().unwrap_or_default();
        recursor.ip().is_loopback() || addresses.iter().any(|(_, address)| *address == recursor.ip())
    };
    own.port() == recursor.port() && own.is_ipv4() == recursor.is_ipv4() && is_of_this_machine()
}
