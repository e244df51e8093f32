//! Measures the cost of many open blocking queries for a client agent while an unrelated service changes.
//!
//! Each query watches a different service. The baseline is the same agent without the queries.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::agents::Cluster;
use super::http::{self, Connection};
use super::place::Sandbox;
use super::process::{fine_cpu, resident};
use super::resources::{SERVICES, SETTLE, fill, name};
use super::table::{Better, Figure, Row, say};

/// Changes in one measurement of CPU, one each second.
const CHANGES: u32 = 10;
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a blocking query to return after its service has changed.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);
/// Required file descriptor limit. An agent uses half of its limit for HTTP.
const FILES_MIN: u64 = 20_000;

/// Opens one blocking query for each of the [`SERVICES`], each on its own connection.
pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    let files = corediscover_host::descriptors::raise_limit();
    if files < FILES_MIN {
        say(&format!("not measured: {files} open files are allowed, {FILES_MIN} are needed (ulimit -n)"));
        return Ok(Vec::new());
    }
    let cluster = Cluster::start(place, 1, 1).await?;
    fill(&cluster).await?;
    cluster.sees(1, &format!("/v1/health/service/{}?stale", name(SERVICES - 1)), "8080").await?;
    let (address, id) = ((cluster.agents[1].address, 8500).into(), cluster.agents[1].process.id());
    tokio::time::sleep(SETTLE).await;
    let (memory_before, cpu_before) = (resident(id)?, cpu(&cluster, id).await?);

    let mut leader = Connection::open((cluster.leader().address, 8500).into()).await?;
    leader.exchange(&http::bytes("GET", "/v1/catalog/services", b"")).await?;
    let index = leader.header("X-Consul-Index").context("the response has no index")?;
    let mut waiting = Vec::with_capacity(SERVICES);
    for number in 0..SERVICES {
        waiting.push(ask(address, &name(number), index).await?);
    }
    tokio::time::sleep(SETTLE).await;
    let memory = (resident(id)? - memory_before) * 1024.0 / f64::from(u32::try_from(waiting.len())?);
    let cpu = cpu(&cluster, id).await?;
    let last = waiting.last_mut().context("no query is open")?;
    change(&cluster, &name(SERVICES - 1), 9090).await?;
    answered(last).await?;

    let row = |what: &str, unit, ours, goal| Row {
        what: format!("10,000 open blocking queries, an unwatched service changes every second: {what}"),
        unit,
        better: Better::Less,
        ours,
        peers: Vec::new(),
        goal: Some(goal),
    };
    let note = format!("{cpu_before:.2} without queries");
    Ok(vec![
        row("extra CPU", "% of a core", Figure::noted("", (cpu - cpu_before).max(0.0), note), 1.0),
        row("memory (RSS) per query", "KiB", Figure::new("", memory), 10.0),
    ])
}

/// CPU of a process in percent of a core, while one service changes each second.
async fn cpu(cluster: &Cluster, id: u32) -> Result<f64> {
    let (before, start) = (fine_cpu(id)?, Instant::now());
    for port in 1..=CHANGES {
        tokio::time::sleep(CHANGE_INTERVAL).await;
        change(cluster, "changing", port).await?;
    }
    let used = fine_cpu(id)?.saturating_sub(before);
    Ok(used.as_secs_f64() / start.elapsed().as_secs_f64() * 100.0)
}

/// Registers an instance on the first node.
pub(crate) async fn change(cluster: &Cluster, service: &str, port: u32) -> Result<()> {
    let body = format!(
        r#"{{"Node": "node-0", "Address": "10.2.0.0", "Service": {{"Service": "{service}", "Port": {port}}}}}"#
    );
    cluster.leader().put("/v1/catalog/register", &body).await
}

/// Sends a query that waits for a change after `index`.
async fn ask(address: SocketAddr, service: &str, index: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await.context("cannot open one more connection")?;
    let path = format!("/v1/health/service/{service}?stale&wait=10m&index={index}");
    stream.write_all(&http::bytes("GET", &path, b"")).await?;
    Ok(stream)
}

/// Waits for the response to a blocking query.
async fn answered(stream: &mut TcpStream) -> Result<()> {
    let mut start = [0; 12];
    let read = tokio::time::timeout(ANSWER_DEADLINE, stream.read_exact(&mut start)).await;
    read.context("a blocking query did not return after the change")??;
    ensure!(start == *b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&start));
    Ok(())
}
