//! Compares corediscover with Consul. Both run as the same cluster, and the same code measures and verifies them.
//! In every pair of values, corediscover comes first.
//!
//! Memory is `VmRSS` in new clusters. It includes mapped files, such as Consul's Raft database.

mod failures;
mod migration;
mod requests;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use super::agents::{Agent, Cluster};
use super::place::{Sandbox, eventually};
use super::process::{corediscover, resident};
use super::resources::{self, SERVICES, SETTLE};
use super::table::{Better, Figure, Row};
use super::{http, tools};

/// The groups of rows that `--only` can select. Each starts its own clusters.
const SECTIONS: [&str; 6] = ["dns", "health", "writes", "failures", "memory", "migration"];
const SERVERS: usize = 3;
/// The position of the client agent with default settings.
const CLIENT: usize = SERVERS;
/// The position of the client agent at which Consul caches DNS lookups.
const CACHING_CLIENT: usize = SERVERS + 1;

#[derive(Clone, Copy, Debug)]
enum Product {
    Corediscover,
    Consul,
}

pub(crate) async fn measure(place: &Sandbox, time: Duration, only: &[String]) -> Result<Vec<Row>> {
    let sections =
        if only.is_empty() { SECTIONS.to_vec() } else { only.iter().map(String::as_str).collect() };
    let mut rows = Vec::new();
    for section in sections {
        rows.extend(match section {
            "dns" => requests::measure_dns(place, time).await?,
            "health" => requests::measure_health(place, time).await?,
            "writes" => requests::measure_writes(place, time).await?,
            "failures" => failures::measure(place).await?,
            "memory" => memory(place).await?,
            "migration" => vec![migration::measure(place).await?],
            _ => bail!("unknown section {section} in --only; expected one of {}", SECTIONS.join(", ")),
        });
    }
    Ok(rows)
}

impl Product {
    /// Starts three servers and two client agents, and waits until every server is a voter.
    async fn start(self, place: &Sandbox) -> Result<Cluster> {
        let mut agents = Vec::new();
        while agents.len() <= CACHING_CLIENT {
            agents.push(self.start_next(place, &agents).await?);
        }
        let cluster = Cluster::form(agents).await.with_context(|| format!("cannot start {self:?}"))?;
        eventually("all servers are voters", async || {
            let raft = get(cluster.leader(), "/v1/operator/raft/configuration").await.ok()?;
            let voters = raft["Servers"].as_array()?.iter().filter(|server| server["Voter"] == true);
            (voters.count() == SERVERS).then_some(())
        })
        .await?;
        Ok(cluster)
    }

    async fn start_next(self, place: &Sandbox, earlier: &[Agent]) -> Result<Agent> {
        let position = earlier.len();
        let join: Vec<_> = earlier.iter().map(|agent| agent.address).collect();
        let mut settings = json!({ "retry_join": join, "server": position < SERVERS });
        if position < SERVERS {
            settings["bootstrap_expect"] = json!(SERVERS);
        }
        let program = match self {
            Self::Corediscover => corediscover()?,
            Self::Consul => {
                settings["disable_update_check"] = json!(true);
                // Consul's documentation recommends this for production. Its default makes elections five times as slow.
                settings["performance"] = json!({ "raft_multiplier": 1 });
                settings["dns_config"] = json!({ "use_cache": position == CACHING_CLIENT });
                tools::consul()?
            }
        };
        let file = place.file("agent.json", settings.to_string().as_bytes())?;
        let flags = ["-config-file", file.to_str().context("the path is not valid UTF-8")?];
        let agent = Agent::start_program(place, &program, &format!("agent-{position}"), &flags)?;
        // If the next agent started earlier, Consul would retry its join only after 30 s.
        let listens = async || get(&agent, "/v1/agent/members").await.ok();
        eventually("an agent listens", listens).await.with_context(|| agent.process.captured_output())?;
        Ok(agent)
    }
}

async fn start_both(place: &Sandbox) -> Result<[Cluster; 2]> {
    Ok([Product::Corediscover.start(place).await?, Product::Consul.start(place).await?])
}

fn follower(cluster: &Cluster) -> &Agent {
    &cluster.agents[(cluster.leader + 1) % SERVERS]
}

async fn get(agent: &Agent, path: &str) -> Result<Value> {
    let body = http::once(agent.address, "GET", path, b"").await;
    Ok(serde_json::from_slice(
        &body.with_context(|| format!("GET {path} failed: {}", agent.process.captured_output()))?,
    )?)
}

/// Builds a row in which less is better. `factor` is the goal for the ratio to Consul.
fn row(what: &str, unit: &'static str, [ours, consul]: [Figure; 2], factor: Option<f64>) -> Row {
    let goal = factor.map(|factor| consul.value / factor);
    let peers = vec![Figure { name: "Consul".to_owned(), ..consul }];
    Row { what: what.to_owned(), unit, better: Better::Less, ours, peers, goal }
}

async fn memory(place: &Sandbox) -> Result<Vec<Row>> {
    let clusters = start_both(place).await?;
    let mut rows = Vec::new();
    for (state, services) in [("idle", 0), ("10,000 services", SERVICES)] {
        for cluster in &clusters {
            resources::register(cluster, services).await?;
            eventually("all services are registered", async || {
                let names = get(follower(cluster), "/v1/catalog/services?stale").await.ok()?;
                // The catalog also has the service `consul`.
                (names.as_object()?.len() == services + 1).then_some(())
            })
            .await?;
        }
        tokio::time::sleep(SETTLE).await;
        for (role, position) in [("leader", None), ("client agent", Some(CLIENT))] {
            let [ours, consul] = clusters
                .each_ref()
                .map(|cluster| resident(cluster.agents[position.unwrap_or(cluster.leader)].process.id()));
            let figures = [ours?, consul?].map(|value| Figure::new("", value));
            rows.push(row(&format!("memory (RSS), {state}, {role}"), "MiB", figures, None));
        }
    }
    Ok(rows)
}
