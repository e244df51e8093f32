//! HTTP reads at a server and at a client agent, compared with the plain HTTP library and with etcd.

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
/// Microseconds of CPU per request: 80,000 requests per core-second.
const GOAL_CPU: f64 = 1e6 / 80_000.0;

/// A default read may cost this many times as much as the same read with `?stale`.
const DEFAULT_TIMES_MAX: f64 = 1.1;
/// Number of alternating measurement rounds.
const ROUNDS: usize = 9;
/// The goal for KV reads at a client agent, as a minimum fraction of bare hyper's requests per CPU time. The
/// client agent has to forward these reads to a server.
const KEY_SHARE_MIN: f64 = 0.33;

/// The reads: title, path, and whether they go to the client agent. A default read of the catalog is compared with the same
/// read with `?stale`.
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
    let mut echoed: Option<(String, Load)> = None;
    for (title, path, client) in READS {
        let address = cluster.agents[usize::from(*client)].address;
        let (is_key, is_stale) = (path.starts_with("/v1/kv/"), path.ends_with("stale"));
        let ids = cluster.ids();
        let (ours, stale) = if is_key || is_stale {
            (read(address, path, &ids, time).await?, None)
        } else {
            let paths =
                [(*path).to_owned(), format!("{path}{}stale", if path.contains('?') { '&' } else { '?' })];
            let measure = async |which: usize, time| read(address, &paths[which], &ids, time).await;
            let [ours, stale] = Rounds::run(ROUNDS, time, measure).await?.median(|load| load.cpu);
            (ours, Some(stale))
        };
        let family = path.split('?').next().unwrap_or_default();
        if echoed.as_ref().is_none_or(|(echoed, _)| echoed != family) {
            let body = http::once(address, "GET", path, b"").await.context("no response")?;
            let (address, process) = echo::start(place, &body).await?;
            echoed = Some((family.to_owned(), read(address, "/", &[process.id()], time).await?));
        }
        let (_, ceiling) = echoed.as_ref().context("no ceiling was measured")?;
        let mut peers = vec![figure("bare hyper", ceiling)];
        let mut goal = GOAL_CPU;
        if is_key {
            peers.push(figure("etcd linearizable=false", &etcd));
            if *client {
                goal = ceiling.cpu / KEY_SHARE_MIN;
            }
        } else if let Some(stale) = stale {
            peers.push(figure("the same ?stale", &stale));
            goal = stale.cpu * DEFAULT_TIMES_MAX;
        }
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

fn figure(name: &str, load: &Load) -> Figure {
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
