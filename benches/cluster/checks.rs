//! Measures the cost of many health checks for the agent that runs them.
//!
//! Half of the checks use HTTP, and half use TCP. They come from a configuration file, and all connect to one
//! server.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::agents::Agent;
use super::place::{Sandbox, eventually};
use super::process::{fine_cpu, resident};
use super::resources::SETTLE;
use super::table::{Better, Figure, Row};
use super::{echo, http};

/// Number of checks. Half are HTTP checks, half are TCP checks.
const CHECKS: usize = 10_000;
/// The check interval, and also the duration of the measurement.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs all checks on one agent, against one target server in a separate process.
pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    let (target, _server) = echo::start(place, b"fine").await?;
    let check = |number: usize| {
        let (kind, target) = if number.is_multiple_of(2) {
            ("http", format!("http://{target}:8500/"))
        } else {
            ("tcp", format!("{target}:8500"))
        };
        json!({"id": number.to_string(), kind: target, "interval": format!("{}s", INTERVAL.as_secs())})
    };
    let checks: Vec<_> = (0..CHECKS).map(check).collect();
    let file = place.file("checks.json", json!({ "checks": checks }).to_string().as_bytes())?;
    let file = file.to_str().context("the path is not valid UTF-8")?;
    let agent = Agent::start(place, "s1", &["-server", "-bootstrap", "-config-file", file])?;
    let passed = eventually("all checks pass", async || {
        let ill = http::once(agent.address, "GET", "/v1/agent/checks?filter=Status!=passing", b"").await?;
        (ill == b"{}").then_some(())
    });
    passed.await.with_context(|| agent.process.captured_output())?;
    tokio::time::sleep(SETTLE).await;
    let (before, start) = (fine_cpu(agent.process.id())?, Instant::now());
    tokio::time::sleep(INTERVAL).await;
    let used = fine_cpu(agent.process.id())?.saturating_sub(before);
    let row = |what: &str, unit, ours, goal| Row {
        what: format!("10,000 checks every 10 s on one agent: {what}"),
        unit,
        better: Better::Less,
        ours: Figure::new("", ours),
        peers: Vec::new(),
        goal,
    };
    let cpu = used.as_secs_f64() / start.elapsed().as_secs_f64() * 100.0;
    Ok(vec![
        row("CPU", "% of a core", cpu, Some(50.0)),
        row("memory (RSS)", "MiB", resident(agent.process.id())?, None),
    ])
}
