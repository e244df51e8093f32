//! Measures DNS queries and reads for another datacenter against local ones, at a client agent.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::agents::Cluster;
use super::http::{self, Requests};
use super::place::Sandbox;
use super::security::KEY;
use super::table::{Better, Figure, Row};
use super::{dns, load};

/// Number of alternating measurement rounds. The round with the median ratio is reported.
const ROUNDS: usize = 5;
/// The CPU time of a cached remote name, relative to a local one.
const DNS_RATIO_MAX: f64 = 1.2;

pub(crate) async fn measure(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let key = place.file("key.hcl", format!("encrypt = {KEY:?}").as_bytes())?;
    let key = key.to_str().context("the path is not valid UTF-8")?;
    let local = Cluster::start_with(place, 1, 1, &["-config-file", key]).await?;
    let join = local.leader().address.to_string();
    let remote = Cluster::start_with(
        place,
        1,
        0,
        &["-config-file", key, "-datacenter", "dc2", "-retry-join-wan", &join],
    )
    .await?;
    for cluster in [&local, &remote] {
        dns::register_three(cluster.leader()).await?;
        cluster.leader().put("/v1/kv/key", "value").await?;
    }
    local.sees(1, "/v1/kv/key?raw&dc=dc2", "value").await?;
    let client = &local.agents[1];
    let target = dns::Target { address: client.address, port: 8600, processes: vec![client.process.id()] };
    let (mut names, mut reads) = (Vec::new(), Vec::new());
    for datacenter in ["dc1", "dc2"].repeat(ROUNDS) {
        let queries = place.file("queries", format!("web.service.{datacenter}.consul A\n").as_bytes())?;
        names.push(dns::ask("", &target, &queries.to_string_lossy(), time / 2).await?.value);
        let read = http::bytes("GET", &format!("/v1/kv/key?dc={datacenter}"), b"");
        let connection = Requests::open((client.address, 8500).into(), vec![read]).await?;
        reads.push(load::run(vec![connection], &local.ids(), time / 4).await?.median);
    }
    Ok(vec![
        row("DNS A of another datacenter, cached: CPU", "µs/query", &names, Some(DNS_RATIO_MAX)),
        row("KV read of another datacenter over loopback: median", "ms", &reads, None),
    ])
}

/// `figures` alternates between the local and the remote datacenter.
fn row(what: &str, unit: &'static str, figures: &[f64], ratio_max: Option<f64>) -> Row {
    let mut rounds = figures.as_chunks::<2>().0.to_vec();
    rounds.sort_by(|one, other| (one[1] / one[0]).total_cmp(&(other[1] / other[0])));
    let [local, remote] = rounds[ROUNDS / 2];
    Row {
        what: what.to_owned(),
        unit,
        better: Better::Less,
        ours: Figure::new("", remote),
        peers: vec![Figure::new("local", local)],
        goal: ratio_max.map(|ratio| ratio * local),
    }
}
