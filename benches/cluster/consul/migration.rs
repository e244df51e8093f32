//! Measures `migrate`. The peer is the time that Consul needs to store the same data through transactions.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::super::http::{self, Connection};
use super::super::place::Sandbox;
use super::super::process::corediscover;
use super::super::resources::SERVICES;
use super::super::table::{Figure, Row};
use super::{row, start_both};

const KEYS: usize = 100_000;
const NODES: usize = 100;
/// Consul 1.7's limit for one transaction.
const OPERATIONS_MAX: usize = 64;
const GOAL_SECONDS: f64 = 60.0;

pub(super) async fn measure(place: &Sandbox) -> Result<Row> {
    let clusters = start_both(place).await?;
    let [ours, consul] = clusters.each_ref().map(|cluster| cluster.leader().address);
    let node = |number: usize| format!("node-{}", number % NODES);
    let nodes = (0..NODES)
        .map(|n| json!({ "Node": { "Verb": "set", "Node": { "Node": node(n), "Address": "10.0.0.1" } } }));
    let services = (0..SERVICES).map(|n| {
        let service = json!({ "ID": format!("web-{n}"), "Service": format!("web-{n}"), "Port": 80 });
        json!({ "Service": { "Verb": "set", "Node": node(n), "Service": service } })
    });
    let keys = (0..KEYS)
        .map(|n| json!({ "KV": { "Verb": "set", "Key": format!("app/{n}"), "Value": "eHh4".repeat(33) } }));
    let operations: Vec<Value> = nodes.chain(services).chain(keys).collect();
    let mut connection = Connection::open((consul, 8500).into()).await?;
    let start = Instant::now();
    for transaction in operations.chunks(OPERATIONS_MAX) {
        connection.exchange(&http::bytes("PUT", "/v1/txn", &serde_json::to_vec(transaction)?)).await?;
    }
    let filling = start.elapsed();

    let mut migrate = tokio::process::Command::new(corediscover()?);
    migrate.args(["migrate", "--from", &consul.to_string(), "-http-addr", &ours.to_string()]);
    migrate.current_dir(place.dir("migration")?);
    let start = Instant::now();
    let output = migrate.output().await?;
    let figures = [start.elapsed(), filling].map(|time| Figure::new("", time.as_secs_f64()));
    let verdict = format!(" {} equal, 0 different", operations.len());
    ensure!(String::from_utf8_lossy(&output.stdout).contains(&verdict), "the migration failed: {output:?}");
    Ok(Row {
        goal: Some(GOAL_SECONDS),
        ..row("migration of 100,000 keys and 10,000 services", "s", figures, None)
    })
}
