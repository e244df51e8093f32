//! DNS queries, health reads, KV writes and registrations in a healthy cluster of each product.
//!
//! The loads are those of the parts `dns`, `reads` and `kv`. The products alternate, and the round with the
//! median ratio is reported. The status of every response is checked, and the content of one after each
//! round.
//!
//! The rows with Consul's cache use a client agent with `dns_config.use_cache`, and add `?cached` to the
//! health reads of both products.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{CACHING_CLIENT, CLIENT, follower, get, row, start_both};
use crate::agents::{Agent, Cluster};
use crate::bootstrap::median;
use crate::dns::{self, Target};
use crate::http::{self, Connection};
use crate::load::{Load, Rounds};
use crate::lookup::{Transport, lookup};
use crate::place::Sandbox;
use crate::table::{Better, Figure, Row};
use crate::{kv, latency, reads};

/// The goals, as Consul's CPU time per request divided by ours.
const DNS_FACTOR: f64 = 9.0;
const HEALTH_FACTOR: f64 = 10.0;
const KV_FACTOR: f64 = 7.0;

const ROUNDS: usize = 3;
const REGISTRATIONS: usize = 100;
const HEALTH: &str = "/v1/health/service/web?passing";
const NAME: &str = "web.service.consul";
/// The addresses that [`dns::register_three`] registers.
const HEALTHY: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 1, 0, 1), Ipv4Addr::new(10, 1, 0, 2), Ipv4Addr::new(10, 1, 0, 3)];

/// The agent that receives the reads.
#[derive(Clone, Copy)]
enum Reader {
    /// Consul needs no RPC here.
    Leader,
    Client,
    /// Consul serves reads from its agent cache here, which users have to turn on.
    CachingClient,
}

impl Reader {
    const ALL: [Self; 3] = [Self::Leader, Self::Client, Self::CachingClient];

    fn title(self) -> &'static str {
        match self {
            Self::Leader => "at the leader",
            Self::Client => "at a client agent",
            Self::CachingClient => "at a client agent, with Consul's cache",
        }
    }

    fn of(self, cluster: &Cluster) -> &Agent {
        match self {
            Self::Leader => cluster.leader(),
            Self::Client => &cluster.agents[CLIENT],
            Self::CachingClient => &cluster.agents[CACHING_CLIENT],
        }
    }
}

async fn start_with_service(place: &Sandbox) -> Result<[Cluster; 2]> {
    let clusters = start_both(place).await?;
    for cluster in &clusters {
        dns::register_three(cluster.leader()).await?;
        for agent in 0..cluster.agents.len() {
            cluster.sees(agent, &format!("{HEALTH}&stale"), "10.1.0.3").await?;
        }
    }
    Ok(clusters)
}

pub(super) async fn measure_dns(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let clusters = start_with_service(place).await?;
    let mut rows = Vec::new();
    for reader in Reader::ALL {
        rows.push(queries(place, &clusters, reader, time).await?);
    }
    Ok(rows)
}

pub(super) async fn measure_health(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let clusters = start_with_service(place).await?;
    let mut rows = Vec::new();
    for reader in Reader::ALL {
        rows.push(health(&clusters, reader, time).await?);
    }
    Ok(rows)
}

pub(super) async fn measure_writes(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let clusters = start_both(place).await?;
    // This precedes the writes, after which a server may be busy with a snapshot.
    let figures = [registrations(&clusters[0]).await?, registrations(&clusters[1]).await?];
    let mut rows = writes(&clusters, time).await?;
    rows.push(row("registration on a client → in DNS on another client: median", "ms", figures, None));
    Ok(rows)
}

async fn queries(place: &Sandbox, clusters: &[Cluster; 2], reader: Reader, time: Duration) -> Result<Row> {
    let file = place.file("queries", format!("{NAME} A\n").as_bytes())?;
    let measure = async |cluster: &Cluster| {
        let address = reader.of(cluster).address;
        let target = Target { address, port: 8600, processes: cluster.ids() };
        let figure = dns::ask("", &target, &file.to_string_lossy(), time / 4).await?;
        let response = lookup(address, Transport::Udp, "A", NAME).await?;
        let summary = response.summary();
        let is_right =
            summary == "NOERROR, 3 records" && HEALTHY.iter().all(|address| response.has(*address));
        ensure!(is_right, "the answer for {NAME} ({summary}) is not {HEALTHY:?}");
        Ok(figure)
    };
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push([measure(&clusters[0]).await?, measure(&clusters[1]).await?]);
    }
    let ratio = |[ours, consul]: &[Figure; 2]| consul.value / ours.value;
    rounds.sort_by(|one, other| ratio(one).total_cmp(&ratio(other)));
    let what = format!("DNS A, 3 instances, {}: CPU of all agents", reader.title());
    Ok(row(&what, "µs/query", rounds.swap_remove(ROUNDS / 2), Some(DNS_FACTOR)))
}

async fn health(clusters: &[Cluster; 2], reader: Reader, time: Duration) -> Result<Row> {
    let path = format!("{HEALTH}{}", if matches!(reader, Reader::CachingClient) { "&cached" } else { "" });
    let measure = async |which: usize, time| {
        let agent = reader.of(&clusters[which]);
        let load = reads::read(agent.address, &path, &clusters[which].ids(), time).await?;
        let response = get(agent, &path).await?;
        let instances = response.as_array().into_iter().flatten();
        let mut addresses: Vec<Ipv4Addr> =
            instances.filter_map(|instance| instance["Node"]["Address"].as_str()?.parse().ok()).collect();
        addresses.sort();
        ensure!(addresses == HEALTHY, "{path} returned {addresses:?} instead of {HEALTHY:?}");
        Ok(load)
    };
    let loads = Rounds::run(ROUNDS, time, measure).await?.median(|load| load.cpu);
    let what = format!("health/service?passing, 3 instances, {}: CPU of all agents", reader.title());
    Ok(row(&what, "µs/request", loads.map(|load| reads::figure("", &load)), Some(HEALTH_FACTOR)))
}

async fn writes(clusters: &[Cluster; 2], time: Duration) -> Result<Vec<Row>> {
    let measure = async |which: usize, connections: usize, time| {
        let load = kv::puts(&clusters[which], connections, time).await?;
        let path = format!("/v1/kv/bench/{}/0?raw&consistent", connections - 1);
        let value = http::once(follower(&clusters[which]).address, "GET", &path, b"").await;
        ensure!(value.is_some_and(|value| value.len() == kv::VALUE_BYTES), "{path} lacks the written value");
        Ok(load)
    };
    let one = Rounds::run(ROUNDS, time, async |which, time| measure(which, 1, time).await).await?;
    let many = Rounds::run(ROUNDS, time, async |which, time| measure(which, 64, time).await).await?;
    let row = |what: &str, unit, rounds: &Rounds, pick: fn(&Load) -> f64, factor| {
        let figures = rounds.median(pick).map(|load| Figure::new("", pick(&load)));
        row(&format!("KV PUT, 3 servers, {what}"), unit, figures, factor)
    };
    Ok(vec![
        row("1 connection: median", "ms", &one, |load| load.median, None),
        row("1 connection: CPU of all agents", "µs/put", &one, |load| load.cpu, None),
        Row {
            better: Better::More,
            ..row("64 connections: throughput", "put/s", &many, |load| load.rate, None)
        },
        row("64 connections: CPU of all agents", "µs/put", &many, |load| load.cpu, Some(KV_FACTOR)),
    ])
}

async fn registrations(cluster: &Cluster) -> Result<Figure> {
    let (from, to) = (cluster.agents[CACHING_CLIENT].address, cluster.agents[CLIENT].address);
    let mut connection = Connection::open((from, 8500).into()).await?;
    let mut times = Vec::new();
    for number in 0..REGISTRATIONS {
        times.push(latency::until_answered(&mut connection, &format!("new-{number}"), to).await?);
    }
    let response = lookup(to, Transport::Udp, "A", "new-0.service.consul").await?;
    ensure!(response.has(from), "a service that was registered at {from} resolves to another address");
    Ok(Figure::new("", median(times).as_secs_f64() * 1e3))
}
