//! HTTP reads at a server and at a client agent, compared with the plain HTTP library and with etcd.
//!
//! The requests use keep-alive HTTP/1.1 connections. Bare hyper returns the same body, but does no routing
//! and sends none of Consul's headers. It alternates with the agent, and the round with the median ratio is
//! reported. etcd serves range requests with `linearizable=false`.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::agents::Cluster;
use super::etcd::{self, Etcd, StaleGets};
use super::http::{self, Requests};
use super::load::{self, Load, Rounds};
use super::place::Sandbox;
use super::table::{Better, Figure, Row};
use super::{dns, echo};

/// Number of connections.
const CONNECTIONS: usize = 64;
/// Microseconds of CPU per KV read at a server: 80,000 requests per core-second.
const GOAL_CPU: f64 = 1e6 / 80_000.0;

/// The goal for health and catalog reads, as a minimum fraction of bare hyper's requests per CPU time.
const CATALOG_SHARE_MIN: f64 = 0.7;
/// Number of alternating measurement rounds.
const ROUNDS: usize = 5;
/// The goal for KV reads at a client agent, as a minimum fraction of bare hyper's requests per CPU time. The
/// client agent has to forward these reads to a server.
const KEY_SHARE_MIN: f64 = 0.33;

/// The reads: title, path, and whether they go to the client agent.
const READS: &[(&str, &str, bool)] = &[
    ("health/service?passing&stale at a server", "/v1/health/service/web?passing&stale", false),
    ("health/service?passing (default) at the leader", "/v1/health/service/web?passing", false),
    ("health/service?passing&stale at a client agent", "/v1/health/service/web?passing&stale", true),
    ("health/service?passing (default) at a client agent", "/v1/health/service/web?passing", true),
    ("catalog/service?stale at a server", "/v1/catalog/service/web?stale", false),
    ("catalog/service (default) at the leader", "/v1/catalog/service/web", false),
    ("catalog/service?stale at a client agent", "/v1/catalog/service/web?stale", true),
    ("catalog/service (default) at a client agent", "/v1/catalog/service/web", true),
    ("KV GET ?stale at a server", "/v1/kv/bench?stale", false),
    ("KV GET ?stale at a client agent", "/v1/kv/bench?stale", true),
    ("KV GET (default) at a client agent", "/v1/kv/bench", true),
];

pub(crate) async fn measure(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let cluster = Cluster::start(place, 1, 1).await?;
    dns::register_three(cluster.leader()).await?;
    cluster.leader().put("/v1/kv/bench", &"v".repeat(256)).await?;
    cluster.sees(1, "/v1/health/service/web?passing&stale", "10.1.0.3").await?;

    let etcd = etcd_reads(place, time).await?;
    let mut rows = Vec::new();
    for (title, path, client) in READS {
        let address = cluster.agents[usize::from(*client)].address;
        let body = http::once(address, "GET", path, b"").await.context("no response")?;
        let (echo, process) = echo::start(place, &body).await?;
        let targets = [(address, *path, cluster.ids()), (echo, "/", vec![process.id()])];
        let measure = async |which: usize, time| {
            let (address, path, ids) = &targets[which];
            read(*address, path, ids, time).await
        };
        let [ours, ceiling] = Rounds::run(ROUNDS, time, measure).await?.median(|load| load.cpu);
        let mut peers = vec![figure("bare hyper", &ceiling)];
        let goal = if path.starts_with("/v1/kv/") {
            peers.push(figure("etcd linearizable=false", &etcd));
            if *client { ceiling.cpu / KEY_SHARE_MIN } else { GOAL_CPU }
        } else {
            ceiling.cpu / CATALOG_SHARE_MIN
        };
        rows.push(Row {
            what: format!("{title}: CPU of all agents"),
            unit: "µs/request",
            better: Better::Less,
            ours: figure("", &ours),
            peers,
            goal: Some(goal),
        });
    }
    Ok(rows)
}

/// CPU time per request, with the rate as a note.
pub(crate) fn figure(name: &str, load: &Load) -> Figure {
    Figure::noted(name, load.cpu, format!("{:.0}/s", load.rate))
}

/// Sends the same request over all connections.
pub(crate) async fn read(address: Ipv4Addr, path: &str, servers: &[u32], time: Duration) -> Result<Load> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(Requests::open((address, 8500).into(), vec![http::bytes("GET", path, b"")]).await?);
    }
    load::run(clients, servers, time).await
}

async fn etcd_reads(place: &Sandbox, time: Duration) -> Result<Load> {
    let etcd = Etcd::start(place, 1).await?;
    etcd::connect(etcd.leader()).await?.put("bench", vec![b'v'; 256], None).await?;
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(StaleGets { connection: etcd::connect(etcd.leader()).await?, key: "bench" });
    }
    load::run(clients, &etcd.ids(), time).await
}
