//! Measures TCP throughput to a replica through its stable address, beside the container's own address.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{GOAL, IPERF, SHORTEST_TRANSFER, alternate, transfer};
use crate::apps::{DEPLOY, form_cluster, write_project};
use crate::machine::{Machine, Network};
use crate::table::{Better, Figure, Row};

const NETWORK: &str = "bench_default";

/// `tools` is the directory with iperf3.
pub(super) async fn measure(network: &Network, tools: &Path, seconds: Duration) -> Result<Vec<Row>> {
    std::fs::copy(crate::tools::compose()?, tools.join("docker-compose")).context("cannot copy Compose")?;
    let machines =
        [Machine::boot(network, "host-1", tools).await?, Machine::boot(network, "host-2", tools).await?];
    form_cluster(&machines[0], &machines).await?;
    let placement = json!({"constraints": ["node.hostname == host-2"]});
    let server = json!({"image": "tools", "command": format!("{IPERF} --server"), "tmpfs": "/tmp", "deploy": {"placement": placement}});
    write_project(&machines[0], [("server".to_owned(), server)].into_iter().collect()).await?;
    machines[0].run(DEPLOY).await?;
    let status: Value = serde_json::from_str(&machines[0].run("corediscover network status --json").await?)?;
    let forward = &status["stable_addresses"][0];
    let (stable, own) = forward["address"]
        .as_str()
        .zip(forward["target"]["address"].as_str())
        .context("the server has no stable address")?;
    let mut rows = Vec::new();
    for (sender, place) in machines.iter().zip(["another", "the same"]) {
        transfer(sender, NETWORK, stable, SHORTEST_TRANSFER).await?;
        let [mut ours, mut direct] = alternate(sender, [(NETWORK, stable), (NETWORK, own)], seconds).await?;
        let peer = Figure::median("the container's address", &mut direct);
        rows.push(Row {
            what: format!("TCP to the stable address of a replica on {place} machine: median"),
            unit: "Mbit/s",
            better: Better::More,
            ours: Figure::median("", &mut ours),
            goal: Some(peer.value * GOAL),
            peers: vec![peer],
        });
    }
    Ok(rows)
}
