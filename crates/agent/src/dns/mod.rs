//! DNS over UDP and TCP. Dedicated threads answer common questions; async tasks answer all others.
//!
//! A name in our own zone never waits for the network (I5), except for a CNAME to a name outside. `model::dns`
//! decides what to answer; this module has the sockets, caches, limits and recursors.

mod backlog;
mod bind;
mod cache;
mod forward;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod responder;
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
use corediscover_host::interfaces;
use corediscover_host::tasks::Spawner;
use corediscover_model::dns::{Name, Policy, Zones};
use tokio::sync::mpsc;

pub use self::bind::{Bound, bind};
pub use self::forward::Strategy;
use self::responder::Responder;
use self::slow::{Slow, UNUSUAL_WAITING_MAX};
use crate::handle::AgentHandle;

/// Settings of the DNS server.
#[derive(Debug, Clone)]
pub struct DnsSettings {
    /// The zone, usually `consul`.
    pub zone: Name,
    /// Another name for the zone.
    pub alternative_zone: Option<Name>,
    /// TTLs, limits, and whether failing instances are returned.
    pub policy: Policy,
    /// Servers to ask for names outside our zones. Without any, such questions are refused.
    pub recursors: Vec<SocketAddr>,
    /// The order in which they are asked.
    pub strategy: Strategy,
    /// Timeout of each of them.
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

/// Counters since the start.
#[derive(Debug, Default)]
pub struct Counters {
    /// Questions answered with SERVFAIL because too many unusual or recursive ones were in progress.
    pub overflowed: AtomicU64,
    /// Questions dropped because more arrived than could be answered.
    pub lost: AtomicU64,
    /// TCP connections closed at once because there were too many.
    pub connections_refused: AtomicU64,
}

impl Counters {
    fn overflow(&self) {
        let before = self.overflowed.fetch_add(1, Ordering::Relaxed);
        // Logged at powers of two: the first time at once, and a flood does not fill the log.
        if (before + 1).is_power_of_two() {
            tracing::warn!(
                total = before + 1,
                "too many unusual or recursive DNS questions at once: answered SERVFAIL"
            );
        }
    }

    fn lose(&self, questions: u64) {
        let before = self.lost.fetch_add(questions, Ordering::Relaxed);
        // Logged whenever the total has doubled.
        if (before + questions).leading_zeros() < before.leading_zeros() {
            tracing::warn!(
                total = before + questions,
                "more DNS questions arrive than can be answered: dropping some of the busiest clients' questions"
            );
        }
    }

    fn refuse_connection(&self) {
        let before = self.connections_refused.fetch_add(1, Ordering::Relaxed);
        if (before + 1).is_power_of_two() {
            tracing::warn!(total = before + 1, "too many DNS connections at once: closed");
        }
    }
}

/// Starts to serve the bound sockets. Must be called within a tokio runtime.
///
/// # Errors
/// If the system refuses threads or sockets.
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
        tracing::warn!(%recursor, "ignoring this recursor: it is this agent itself");
    }
    let recursion = !recursors.is_empty();
    let forwarder = forward::Forwarder::new(recursors, settings.strategy, settings.recursor_timeout);
    let responder = Arc::new(Responder {
        replica: agent.replica.clone(),
        dead_nodes: agent.dead_nodes.clone(),
        zones,
        policy: settings.policy,
        recursion,
        agent: agent.identity.node_name.clone(),
        sight: agent.acl.dns(),
    });
    let slow = Arc::new(Slow::new(responder.clone(), forwarder, counters.clone()));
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
