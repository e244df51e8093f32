//! Compares `corediscover proxy` with a statically configured HAProxy in front of the same backends.
//!
//! CPU time includes HAProxy and corediscover. The static configuration routes by host name and forwards the
//! client's address, but does not add `X-Forwarded-Proto` or `X-Forwarded-Port`. A second one also retries
//! requests. The proxies alternate, and the round with the median ratio is reported.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::agents::Cluster;
use super::load::{Load, Rounds};
use super::place::{Sandbox, eventually};
use super::process::{Running, corediscover, family};
use super::table::{Better, Figure, Row};
use super::{echo, http, reads};

/// Number of servers behind the proxies.
const INSTANCES: usize = 3;
/// Size of the backends' response bodies.
const BODY_BYTES: usize = 1024;
/// Number of alternating measurement rounds. A small difference would be lost in the noise of a single round.
const ROUNDS: usize = 15;
/// The goal, as a minimum fraction of plain HAProxy's speed.
const SHARE_MIN: f64 = 0.98;

/// A statically configured HAProxy: its name in the table, and extra lines for its backend section.
#[derive(Clone, Copy)]
struct Peer {
    name: &'static str,
    lines: &'static str,
}

const PLAIN: Peer = Peer { name: "HAProxy with a fixed config", lines: "" };
/// Retries a request on another instance if the first one dies while handling it, as `corediscover proxy` does.
const RESENDING: Peer = Peer {
    name: "HAProxy with a fixed config that also retries",
    lines: "    option redispatch 1\n    retry-on conn-failure empty-response\n",
};

/// A running proxy. It listens on port 8500, like every HTTP server in these benchmarks.
pub(crate) struct Proxy {
    pub(crate) address: Ipv4Addr,
    pub(crate) process: Running,
}

pub(crate) async fn measure(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let cluster = Cluster::start(place, 1, 1).await?;
    let mut servers = Vec::new();
    for number in 1..=INSTANCES {
        let (address, process) = echo::start(place, &[b'w'; BODY_BYTES]).await?;
        // The clients' requests are for the host `bench`.
        let body = format!(
            r#"{{"Node": "node-{number}", "Address": "{address}", "Service": {{"Service": "bench", "Port": 8500}}}}"#
        );
        cluster.leader().put("/v1/catalog/register", &body).await?;
        cluster.sees(1, "/v1/health/service/bench?passing&stale", &format!("\"{address}\"")).await?;
        servers.push((address, process));
    }
    let addresses: Vec<Ipv4Addr> = servers.iter().map(|(address, _)| *address).collect();
    let mut rows = Vec::new();
    for (flags, peer) in [(&[][..], PLAIN), (&["--no-resend"], PLAIN), (&[], RESENDING)] {
        let proxies = [start_ours(place, &cluster, flags)?, start_plain(place, &addresses, peer)?];
        rows.extend(compare(&proxies, &[&["proxy"], flags].concat().join(" "), peer, time).await?);
    }
    Ok(rows)
}

/// Compares `corediscover proxy` (the first element) with HAProxy (the second).
async fn compare(proxies: &[Proxy; 2], title: &str, peer: Peer, time: Duration) -> Result<Vec<Row>> {
    let mut ids = Vec::new();
    for Proxy { address, process } in proxies {
        let answers = async || http::once(*address, "GET", "/", b"").await;
        eventually("a proxy responds", answers).await.with_context(|| process.captured_output())?;
        ids.push(family(process.id())?);
    }
    let rounds = Rounds::run(ROUNDS, time, async |which, time| {
        let Proxy { address, process } = &proxies[which];
        reads::read(*address, "/", &ids[which], time).await.with_context(|| process.captured_output())
    })
    .await?;
    let row = |what: &str, unit, better: Better, value: fn(&Load) -> f64| {
        let [ours, plain] = rounds.median(value).map(|load| value(&load));
        let goal = if better == Better::More { plain * SHARE_MIN } else { plain / SHARE_MIN };
        Row {
            what: format!("{title}, 3 instances, 64 connections: {what}"),
            unit,
            better,
            ours: Figure::new("", ours),
            peers: vec![Figure::new(peer.name, plain)],
            goal: Some(goal),
        }
    };
    Ok(vec![
        row("throughput", "request/s", Better::More, |load| load.rate),
        row("CPU of the proxy", "µs/request", Better::Less, |load| load.cpu),
    ])
}

/// Starts `corediscover proxy` against the client agent.
pub(crate) fn start_ours(place: &Sandbox, cluster: &Cluster, flags: &[&str]) -> Result<Proxy> {
    let (dir, address) = (place.dir("proxy")?, place.address());
    let mut command = Command::new(corediscover()?);
    command.args(["proxy", "--http-addr", &format!("{}:8500", cluster.agents[1].address)]);
    command.args(["--bind", &address.to_string(), "--http-port", "8500"]);
    command.args(["--stats", &format!("{address}:1936"), "--run-dir"]).arg(dir.join("run")).args(flags);
    Ok(Proxy { address, process: Running::start(&mut command, &dir.join("log"))? })
}

/// Starts HAProxy with a typical static configuration: it routes by `Host` and sets `X-Forwarded-For`.
fn start_plain(place: &Sandbox, servers: &[Ipv4Addr], peer: Peer) -> Result<Proxy> {
    let address = place.address();
    let mut configuration = format!(
        "global\n    maxconn 20000\n    no strict-limits\n\
         defaults\n    mode http\n    option forwardfor\n    timeout connect 2s\n    timeout client 50s\n    \
         timeout server 50s\n\
         frontend http\n    bind {address}:8500\n    use_backend bench if {{ hdr(host) -i bench }}\n\
         backend bench\n{}",
        peer.lines
    );
    for (number, server) in servers.iter().enumerate() {
        writeln!(configuration, "    server s{number} {server}:8500")?;
    }
    let file = place.file("haproxy.cfg", configuration.as_bytes())?;
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f"]).arg(file);
    Ok(Proxy { address, process: Running::start(&mut command, &place.dir("haproxy")?.join("log"))? })
}
