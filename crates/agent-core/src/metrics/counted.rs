//! The counters and timers that are updated where events occur. They are statics, because a process runs only
//! one agent.
//!
//! Each event is counted in exactly one place: a write on the leader that applies it, a request at the port
//! that receives it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use corediscover_catalog::state::{Command, TableCommand};
use parking_lot::Mutex;

use super::timer::Timer;

/// Counts events since the start.
pub struct Counter(AtomicU64);

impl Counter {
    const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub fn count(&self) {
        self.add(1);
    }

    pub fn add(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A gauge of the operations currently in progress.
pub struct InFlight(AtomicU64);

impl InFlight {
    const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Increments the gauge until the returned guard is dropped.
    pub fn enter(&'static self) -> InFlightGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(self)
    }

    pub(crate) fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A guard that decrements its gauge on drop.
pub struct InFlightGuard(&'static InFlight);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A metric with its Consul name, without the prefix, and its help text.
pub(crate) struct Named<T: 'static> {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) metric: &'static T,
}

macro_rules! metrics {
    ($kind:ident, $all:ident: $($metric:ident $name:literal $help:literal;)*) => {
        $(#[doc = $help] pub static $metric: $kind = $kind::new();)*
        pub(crate) static $all: &[Named<$kind>] = &[$(Named { name: $name, help: $help, metric: &$metric }),*];
    };
}

metrics! { Timer, TIMERS:
    RAFT_COMMIT         "raft.commitTime"         "Time from a write's arrival at this leader until a majority has it.";
    RAFT_LAST_CONTACT   "raft.leader.lastContact" "Time since a majority of the servers last responded to this leader.";
    KVS_APPLY           "kvs.apply"               "Time to write a KV entry.";
    TXN_APPLY           "txn.apply"               "Time to apply a transaction.";
    SESSION_APPLY       "session.apply"           "Time to write a session.";
    QUERY_APPLY         "prepared-query.apply"    "Time to write a prepared query.";
    CATALOG_REGISTER    "catalog.register"        "Time to write nodes, services and checks.";
    CATALOG_DEREGISTER  "catalog.deregister"      "Time to remove nodes, services and checks.";
    DNS_DOMAIN_QUERY    "dns.domain_query"        "Time to answer a DNS question.";
    DNS_PTR_QUERY       "dns.ptr_query"           "Time to answer a reverse DNS question.";
    PROBE_NODE          "memberlist.probeNode"    "Time until another member responds to a probe.";
}

metrics! { Counter, COUNTERS:
    RAFT_APPLY          "raft.apply"              "Writes that this leader applied.";
    RAFT_CANDIDATE      "raft.state.candidate"    "Elections in which this server was a candidate.";
    RAFT_LEADER         "raft.state.leader"       "Elections that this server won.";
    SCHEDULER_MOVES     "scheduler.moves"         "Units that this leader moved to another machine.";
    RPC_ACCEPT          "rpc.accept_conn"         "RPC connections that other agents opened.";
    RPC_REQUEST         "rpc.request"             "RPC requests from other agents.";
    RPC_QUERY           "rpc.query"               "Read RPC requests from other agents.";
    RPC_ERROR           "rpc.request_error"       "Failed RPC requests from other agents.";
    CLIENT_RPC          "client.rpc"              "RPC requests to other agents.";
    CLIENT_RPC_FAILED   "client.rpc.failed"       "Failed RPC requests to other agents.";
    RPC_CROSS_DC        "rpc.cross-dc"            "Requests from this server to other datacenters.";
    RPC_CROSS_DC_FAILED "rpc.cross-dc.failed"     "Failed requests from this server to other datacenters.";
    DNS_STALE           "dns.stale_names"         "Times that a name of an unreachable datacenter became stale.";
    CATALOG_SERVICE     "catalog.service.query"   "Queries for the instances of a service.";
    HEALTH_SERVICE      "health.service.query"    "Queries for the instances of a service and their checks.";
    SERF_JOIN           "serf.member.join"        "Members that joined or rejoined.";
    SERF_LEFT           "serf.member.left"        "Members that left.";
    SERF_FAILED         "serf.member.failed"      "Members that stopped responding.";
    SERF_FLAP           "serf.member.flap"        "Members that failed and rejoined shortly afterwards.";
    SERF_UPDATE         "serf.member.update"      "Members that changed their tags or address.";
    SERF_EVENTS         "serf.events"             "User events received.";
    SUSPECTED           "memberlist.msg.suspect"  "Members that were suspected to be dead.";
    UDP_SENT            "memberlist.udp.sent"     "Bytes of gossip sent by UDP.";
    UDP_RECEIVED        "memberlist.udp.received" "Bytes of gossip received by UDP.";
    TCP_ACCEPT          "memberlist.tcp.accept"   "Gossip connections that other members opened.";
    TCP_CONNECT         "memberlist.tcp.connect"  "Gossip connections to other members.";
}

/// The blocking queries currently waiting at this agent.
pub static BLOCKING_QUERIES: InFlight = InFlight::new();

/// The kind of a write, which selects its timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    Key,
    Transaction,
    Session,
    Query,
    Registration,
    Deregistration,
    /// Counted only in the totals for all writes.
    Other,
}

impl WriteKind {
    pub fn of(command: &Command) -> Self {
        match command {
            Command::KvWrite(_) | Command::KvDelete(_) => Self::Key,
            Command::Authorized(_, command) | Command::Guarded(_, command) => Self::of(command),
            Command::Txn(_) => Self::Transaction,
            Command::Table(TableCommand::Sessions(_)) => Self::Session,
            Command::Table(TableCommand::PreparedQueries(_)) => Self::Query,
            Command::Register(_) | Command::Batch(_) => Self::Registration,
            Command::Deregister(_) => Self::Deregistration,
            _ => Self::Other,
        }
    }

    /// Records an applied write.
    pub fn record(self, took: Duration) {
        RAFT_APPLY.count();
        RAFT_COMMIT.record(took);
        let timer = match self {
            Self::Key => &KVS_APPLY,
            Self::Transaction => &TXN_APPLY,
            Self::Session => &SESSION_APPLY,
            Self::Query => &QUERY_APPLY,
            Self::Registration => &CATALOG_REGISTER,
            Self::Deregistration => &CATALOG_DEREGISTER,
            Self::Other => return,
        };
        timer.record(took);
    }
}

/// A timer for one combination of label values.
pub(crate) struct Labelled {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) labels: Vec<(&'static str, String)>,
    pub(crate) timer: Timer,
}

static LABELLED: Mutex<Vec<&'static Labelled>> = Mutex::new(Vec::new());

/// Returns the timer for an HTTP method and path, creating and leaking it on first use. Several routes may
/// share a path.
pub fn http_timer(method: &str, path: &str) -> &'static Timer {
    let labels = vec![("method", method.to_owned()), ("path", path.to_owned())];
    let mut all = LABELLED.lock();
    if let Some(known) = all.iter().copied().find(|known| known.labels == labels) {
        return &known.timer;
    }
    let labelled: &'static Labelled = Box::leak(Box::new(Labelled {
        name: "api.http",
        help: "Time to serve an HTTP request.",
        labels,
        timer: Timer::new(),
    }));
    all.push(labelled);
    &labelled.timer
}

/// All timers with labels, always in the same order.
pub(crate) fn labelled() -> Vec<&'static Labelled> {
    LABELLED.lock().clone()
}
