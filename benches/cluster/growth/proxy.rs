//! The CPU time that `corediscover proxy` and HAProxy need to start, and to follow changes of one large service.
//!
//! A step ends when the proxy's statistics list exactly the healthy instances.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};

use super::FACTOR;
use super::client::Timeout;
use super::operation::Goal;
use super::report::Report;
use crate::agents::Cluster;
use crate::http::{self, Connection};
use crate::place::Sandbox;
use crate::process::{family, fine_cpu, is_running, reaped_cpu};
use crate::proxy::{Proxy, start_ours};

const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// The proxy is idle if it uses less than a fiftieth of a core for this long.
const IDLE: Duration = Duration::from_millis(300);

/// A title, a goal, and the node whose check is critical after the step. See [`node_of`].
type Step = (&'static str, Goal, Option<&'static str>);

const STEPS: [Step; 5] = [
    ("start", Goal::Linear, None),
    ("one instance fails", Goal::Flat, Some("one")),
    ("one instance recovers", Goal::Flat, None),
    ("a fifth of the instances fail", Goal::Linear, Some("fifth")),
    ("a fifth of the instances recover", Goal::Linear, None),
];

pub(super) async fn measure(place: &Sandbox, report: &mut Report<'_>) -> Result<()> {
    run(place, 300, &STEPS, report).await?;
    // With fewer instances, the fixed cost of a start hides its growth.
    run(place, 1000, &STEPS[..1], report).await
}

async fn run(place: &Sandbox, size: u32, steps: &[Step], report: &mut Report<'_>) -> Result<()> {
    let title = |step| format!("HAProxy with instances ({size}): {step}");
    // Each step needs the state that the earlier ones leave.
    let Some(last) = steps.iter().rposition(|(step, ..)| report.selects(&title(*step))) else {
        return Ok(());
    };
    let mut small = Site::start(place, size).await?;
    let mut large = Site::start(place, size * FACTOR).await?;
    for &(step, goal, failing) in &steps[..=last] {
        let costs = async {
            anyhow::Ok([
                small.step(failing).await.context("at N")?,
                large.step(failing).await.context("at 10 N")?,
            ])
        }
        .await;
        let is_stuck = costs.is_err();
        report.row(&title(step), "ms", goal, costs)?;
        if is_stuck {
            break;
        }
    }
    Ok(())
}

/// Places the instances so that a single write makes one of them fail, or a fifth of them.
fn node_of(instance: u32) -> &'static str {
    match instance {
        1 => "one",
        _ if instance.is_multiple_of(5) => "fifth",
        _ => "others",
    }
}

fn port_of(instance: u32) -> u32 {
    10_000 + instance
}

struct Site {
    proxy: Proxy,
    cluster: Cluster,
    /// The address of all instances. Nothing listens there, because no requests are sent.
    address: Ipv4Addr,
    size: u32,
    /// The CPU time that belongs to earlier steps, or to reading the statistics.
    counted: Duration,
}

impl Site {
    async fn start(place: &Sandbox, size: u32) -> Result<Self> {
        let (cluster, address) = (Cluster::start(place, 1, 1).await?, place.address());
        let nodes = ["one", "fifth", "others"]
            .map(|node| json!({ "Node": { "Verb": "set", "Node": { "Node": node, "Address": address } } }));
        let services = (0..size).map(|number| {
            let service = json!({ "ID": format!("web-{number}"), "Service": "web", "Port": port_of(number) });
            json!({ "Service": { "Verb": "set", "Node": node_of(number), "Service": service } })
        });
        let operations: Vec<Value> = nodes.into_iter().chain(checks(None)).chain(services).collect();
        for batch in operations.chunks(128) {
            cluster.leader().put("/v1/txn", &json!(batch).to_string()).await?;
        }
        cluster.sees(1, "/v1/catalog/service/web?stale", &format!("web-{}", size - 1)).await?;
        Ok(Self { proxy: start_ours(place, &cluster, &[])?, cluster, address, size, counted: Duration::ZERO })
    }

    /// Returns the CPU time in ms until HAProxy uses exactly the instances on the healthy nodes.
    async fn step(&mut self, failing: Option<&str>) -> Result<f64> {
        self.cluster.leader().put("/v1/txn", &json!(checks(failing)).to_string()).await?;
        let healthy: BTreeSet<u32> =
            (0..self.size).filter(|number| Some(node_of(*number)) != failing).map(port_of).collect();
        let start = Instant::now();
        while start.elapsed() < STEP_TIMEOUT {
            let earlier = self.cpu_if_asleep();
            tokio::time::sleep(IDLE).await;
            let (Some(earlier), Some(now)) = (earlier, self.cpu_if_asleep()) else { continue };
            if now.abs_diff(earlier) > IDLE / 50 {
                continue;
            }
            let used = now.saturating_sub(self.counted);
            let ports = tokio::time::timeout(STEP_TIMEOUT, self.ports_in_use()).await;
            // HAProxy's counter is exact once it sleeps again.
            tokio::time::sleep(IDLE / 10).await;
            self.counted += self.cpu().unwrap_or(now).saturating_sub(now);
            if matches!(ports, Ok(Ok(ports)) if ports == healthy) {
                self.counted += used;
                return Ok(used.as_secs_f64() * 1e3);
            }
        }
        let has_haproxy = family(self.proxy.process.id())?.len() > 1;
        Err(if has_haproxy {
            Timeout(STEP_TIMEOUT).into()
        } else {
            anyhow!("HAProxy is not running: {}", self.proxy.process.captured_output())
        })
    }

    fn cpu_if_asleep(&self) -> Option<Duration> {
        let is_busy = family(self.proxy.process.id()).ok()?.into_iter().any(is_running);
        self.cpu().ok().filter(|_| !is_busy)
    }

    /// Includes processes that have exited, such as `haproxy -c`. Fails if one exits during the call.
    fn cpu(&self) -> Result<Duration> {
        let ids = family(self.proxy.process.id())?;
        Ok(ids.iter().map(|id| fine_cpu(*id)).sum::<Result<Duration>>()? + reaped_cpu(&ids)?)
    }

    async fn ports_in_use(&self) -> Result<BTreeSet<u32>> {
        let mut connection = Connection::open((self.proxy.address, 1936).into()).await?;
        let table = connection.exchange(&http::bytes("GET", "/;csv;up", b"")).await?;
        let prefix = format!(",{}:", self.address);
        let servers = std::str::from_utf8(table)?.split(&prefix).skip(1);
        Ok(servers.filter_map(|rest| rest.split(',').next()?.parse().ok()).collect())
    }
}

fn checks(failing: Option<&str>) -> [Value; 2] {
    ["one", "fifth"].map(|node| {
        let status = if Some(node) == failing { "critical" } else { "passing" };
        let check = json!({ "Node": node, "CheckID": "alive", "Name": "alive", "Status": status });
        json!({ "Check": { "Verb": "set", "Check": check } })
    })
}
