//! The time that each product needs to recover after a client agent or the leader is killed.
//!
//! A client's death is timed until DNS at the other client returns only the surviving instance. The leader's
//! death is timed until another server acknowledges a write. The kernel closes a killed process's
//! connections, so both may be detected sooner than a power loss.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::{select_ok, try_join_all};
use tokio::time::sleep;

use super::{CACHING_CLIENT, CLIENT, Product, follower, get, row};
use crate::agents::Cluster;
use crate::http;
use crate::lookup::{Transport, lookup};
use crate::place::{Sandbox, eventually};
use crate::resources::SETTLE;
use crate::table::{Figure, Row};

/// Both times depend on random timeouts, so several clusters are measured. They mostly wait, and can run together.
const CLUSTERS: usize = 5;
/// The delay between the kills in different clusters, which spreads them over the period of the probes.
const STAGGER: Duration = Duration::from_millis(230);
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const WRITES_MAX: u32 = 400;

pub(super) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    let [our_machine, our_leader] = recoveries(place, Product::Corediscover).await?;
    let [machine, leader] = recoveries(place, Product::Consul).await?;
    Ok(vec![
        row("leader killed → a write succeeds: median", "s", [our_leader, leader], None),
        row("machine killed → out of DNS: median", "s", [our_machine, machine], None),
    ])
}

/// Returns the figures for a dead machine and for a dead leader.
async fn recoveries(place: &Sandbox, product: Product) -> Result<[Figure; 2]> {
    let mut clusters = try_join_all((0..CLUSTERS).map(|_| product.start(place))).await?;
    let runs = clusters.iter_mut().zip(0..).map(async |(cluster, number): (_, u32)| {
        sleep(SETTLE + STAGGER * number).await;
        anyhow::Ok((dead_machine(cluster).await?, dead_leader(cluster).await?))
    });
    let times = try_join_all(runs).await.with_context(|| format!("{product:?} did not recover"))?;
    let (machine, leader) = times.into_iter().unzip();
    Ok([figure(machine), figure(leader)])
}

fn figure(mut seconds: Vec<f64>) -> Figure {
    seconds.sort_by(f64::total_cmp);
    Figure::noted("", seconds[CLUSTERS / 2], format!("{:.2} to {:.2}", seconds[0], seconds[CLUSTERS - 1]))
}

/// Kills one of the two machines of a service, and waits until DNS returns only the other one.
async fn dead_machine(cluster: &mut Cluster) -> Result<f64> {
    for agent in &cluster.agents[CLIENT..] {
        agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#).await?;
    }
    let (survivor, victim) = (cluster.agents[CLIENT].address, cluster.agents[CACHING_CLIENT].address);
    let resolves = async |with_victim: bool| {
        let response = lookup(survivor, Transport::Udp, "A", "web.service.consul").await.ok()?;
        (response.has(survivor) && response.has(victim) == with_victim).then_some(())
    };
    eventually("both machines are in DNS", async || resolves(true).await).await?;
    cluster.agents[CACHING_CLIENT].process.kill();
    let start = Instant::now();
    eventually("the dead machine is out of DNS", async || resolves(false).await).await?;
    Ok(start.elapsed().as_secs_f64())
}

/// Kills the leader, and waits until another server acknowledges a write.
async fn dead_leader(cluster: &mut Cluster) -> Result<f64> {
    cluster.leader().put("/v1/kv/before", "1").await?;
    // There may have been an election since the cluster formed.
    let leader = cluster.leader().leader().await;
    cluster.leader = cluster
        .agents
        .iter()
        .position(|agent| Some(agent.address) == leader)
        .context("the cluster has no leader")?;
    cluster.agents[cluster.leader].process.kill();
    let (start, survivor) = (Instant::now(), follower(cluster));
    // The writes overlap, so the backoff with which an agent retries a single write is not measured.
    let write = async |number: u32| {
        sleep(WRITE_INTERVAL * number).await;
        http::once(survivor.address, "PUT", "/v1/kv/after", b"1").await.context("no write succeeded")
    };
    drop(select_ok((0..WRITES_MAX).map(|number| Box::pin(write(number)))).await?);
    let seconds = start.elapsed().as_secs_f64();
    for key in ["before", "after"] {
        ensure!(
            get(survivor, &format!("/v1/kv/{key}?raw")).await? == 1,
            "the write {key} the failover is lost"
        );
    }
    Ok(seconds)
}
