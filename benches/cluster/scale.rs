//! Large clusters: startup time, idle CPU, and how fast a registration reaches every agent.
//!
//! A registration is timed until a blocking query has returned on every agent. The servers get no more CPU
//! time than the clients, so on a slow machine they can lose their leader during startup. An agent that is
//! short of CPU time also delays fetching the member list.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::{join, try_join_all};

use super::agents::Agent;
use super::bootstrap::median;
use super::http::{self, Connection};
use super::place::Sandbox;
use super::process::{memory_left, part_of_memory, thread_cpu};
use super::table::{Better, Figure, Row, say};

/// Sizes of the clusters; three agents of each are servers.
const SIZES: [u32; 3] = [100, 300, 1000];
/// Goal in seconds for 1,000 agents to pass their `serfHealth` checks and see each other. Scaled down
/// linearly for smaller clusters.
const START_GOAL: f64 = 60.0;
/// Goal for the idle CPU of one agent, in percent of a core.
const CALM_GOAL: f64 = 0.05;
/// Goal for a registration to reach all agents, in milliseconds.
const KNOWN_GOAL: f64 = 250.0;
/// Timeout for all agents to become healthy and see each other.
const START_DEADLINE: Duration = Duration::from_mins(5);
/// Interval for polling the catalog. The response has an entry for each agent.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time after startup until the cluster is idle. Each client saves its replica a minute after the replica
/// changed.
const SETTLING: Duration = Duration::from_secs(65);
/// Duration of the CPU measurement: two rounds of network coordinate updates.
const WINDOW: Duration = Duration::from_secs(30);
/// The run aborts below this much available memory, in MiB, before the OOM killer steps in.
const MEMORY_LEFT_MIN: f64 = 1024.0;
/// Number of registrations to measure.
const REGISTRATIONS: usize = 5;
/// Time allowed for every agent's blocking query to start before the registration.
const WAITING_BEGINS: Duration = Duration::from_secs(2);
/// Timeout for a registration to reach an agent.
const KNOWN_DEADLINE: Duration = Duration::from_secs(30);

/// The agents of one cluster.
struct Agents(Vec<Agent>);

impl Drop for Agents {
    /// Kills all agents before waiting for any. Otherwise the remaining agents would be busy handling the
    /// failures of the others.
    fn drop(&mut self) {
        self.0.iter_mut().for_each(|agent| agent.process.kill());
    }
}

pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    corediscover_host::descriptors::raise_limit();
    let mut rows = Vec::new();
    for size in SIZES {
        say(&format!("{size} agents …"));
        let measured = tokio::select! {
            measured = cluster(place, size) => measured,
            ended = memory_ends() => ended,
        };
        rows.extend(measured.with_context(|| format!("{size} agents"))?);
    }
    Ok(rows)
}

/// Returns an error once the machine is almost out of memory.
async fn memory_ends() -> Result<Vec<Row>> {
    loop {
        let left = memory_left()?;
        ensure!(left >= MEMORY_LEFT_MIN, "the machine has only {left:.0} MiB of memory left");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn cluster(place: &Sandbox, size: u32) -> Result<Vec<Row>> {
    warn_about_conntrack(size);
    let began = Instant::now();
    // Print each result immediately, so that it is not lost if a later phase fails.
    let after = |what: &str| {
        let seconds = began.elapsed().as_secs_f64();
        say(&format!("{size} agents {what} after {seconds:.1} s"));
        seconds
    };
    let crowd = start(place, size).await?;
    let agents = &crowd.0;
    after("started");
    all_pass(agents, began).await?;
    let pass = after("pass");
    all_know_all(agents, began).await?;
    let met = after("know each other");
    let calm = calm_cpu(agents).await?;
    let mut memory = 0.0;
    for agent in agents {
        memory += part_of_memory(agent.process.id())?;
    }
    say(&format!("{memory:.0} MiB of memory for all agents"));
    let known = known_to_all(agents).await?;
    let row = |what: &str, unit, ours, goal| Row {
        what: format!("{size} agents: {what}"),
        unit,
        better: Better::Less,
        ours: Figure::new("", ours),
        peers: Vec::new(),
        goal,
    };
    let start_goal = Some(START_GOAL * f64::from(size) / 1000.0);
    Ok(vec![
        row("start → all nodes passing", "s", pass, start_goal),
        row("start → all member lists complete", "s", met, start_goal),
        row("idle CPU per agent", "% of a core", calm / f64::from(size), Some(CALM_GOAL)),
        row("memory (PSS) per agent", "MiB", memory / f64::from(size), None),
        row("register → visible on all agents: median", "ms", known.as_secs_f64() * 1e3, Some(KNOWN_GOAL)),
    ])
}

/// Warns if the conntrack table is too small for a flow between every pair of agents. The kernel tracks
/// connections on hosts that run Docker, and drops datagrams when the table is full.
fn warn_about_conntrack(size: u32) {
    let flows = size * (size - 1) / 2;
    let text = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_max").unwrap_or_default();
    if text.trim().parse::<u32>().is_ok_and(|most| most < flows) {
        say(&format!(
            "datagrams may be dropped; enlarge the conntrack table: sysctl -w net.netfilter.nf_conntrack_max={flows}"
        ));
    }
}

/// Starts all agents without waiting for any.
async fn start(place: &Sandbox, size: u32) -> Result<Agents> {
    let mut crowd = Agents(vec![Agent::start(place, "s1", &["-server", "-bootstrap-expect", "3"])?]);
    let agents = &mut crowd.0;
    let first = agents[0].address.to_string();
    for name in ["s2", "s3"] {
        let flags = ["-server", "-bootstrap-expect", "3", "-retry-join", first.as_str()];
        agents.push(Agent::start(place, name, &flags)?);
    }
    let servers: Vec<String> = agents.iter().map(|agent| agent.address.to_string()).collect();
    let flags: Vec<&str> = servers.iter().flat_map(|server| ["-retry-join", server.as_str()]).collect();
    for number in 4..=size {
        agents.push(Agent::start(place, &format!("c{number}"), &flags)?);
        // Let the memory monitor and the Ctrl-C handler run.
        tokio::task::yield_now().await;
    }
    Ok(crowd)
}

async fn all_pass(agents: &[Agent], began: Instant) -> Result<()> {
    loop {
        let body = http::once(agents[0].address, "GET", "/v1/health/state/passing?stale", b"").await;
        let passing = body.map_or(0, |body| String::from_utf8_lossy(&body).matches("\"serfHealth\"").count());
        if passing >= agents.len() {
            return Ok(());
        }
        ensure!(
            began.elapsed() < START_DEADLINE,
            "only {passing} agents are healthy: {}",
            agents[0].process.captured_output()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until each agent sees all others as alive.
async fn all_know_all(agents: &[Agent], began: Instant) -> Result<()> {
    let all = agents.len().to_string();
    for agent in agents {
        loop {
            let body = http::once(agent.address, "GET", "/v1/agent/self", b"").await.unwrap_or_default();
            let agent_self: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            let members = &agent_self["Stats"]["serf_lan"];
            if members["members"] == all && members["failed"] == "0" {
                break;
            }
            ensure!(
                began.elapsed() < START_DEADLINE,
                "{} does not see all members: {members}: {}",
                agent.address,
                agent.process.captured_output()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Cumulative resource usage of the agents at one moment.
struct Usage {
    at: Instant,
    threads: BTreeMap<PathBuf, Duration>,
    /// Machine-wide datagram counts: sent, and dropped because a receive buffer was full.
    datagrams: [f64; 2],
}

impl Usage {
    fn now(agents: &[Agent]) -> Result<Self> {
        let mut threads = BTreeMap::new();
        for agent in agents {
            threads.extend(thread_cpu(agent.process.id())?);
        }
        let text = std::fs::read_to_string("/proc/net/snmp")?;
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("Udp: "));
        let (names, values) = lines.next().zip(lines.next()).context("/proc/net/snmp has no UDP counters")?;
        let value = |wanted: &str| {
            let mut both = names.split(' ').zip(values.split(' '));
            both.find(|(name, _)| *name == wanted)
                .and_then(|(_, value)| value.parse::<f64>().ok())
                .unwrap_or(0.0)
        };
        Ok(Self { at: Instant::now(), threads, datagrams: ["OutDatagrams", "RcvbufErrors"].map(value) })
    }

    /// CPU since an earlier moment.
    fn cpu_since(&self, before: &Self) -> Duration {
        let earlier = |thread: &PathBuf| before.threads.get(thread).copied().unwrap_or_default();
        self.threads.iter().map(|(thread, time)| time.saturating_sub(earlier(thread))).sum()
    }
}

/// Total CPU of all agents in percent of a core, after startup has settled.
async fn calm_cpu(agents: &[Agent]) -> Result<f64> {
    tokio::time::sleep(SETTLING).await;
    let before = Usage::now(agents)?;
    tokio::time::sleep(WINDOW).await;
    let now = Usage::now(agents)?;
    let seconds = (now.at - before.at).as_secs_f64();
    let share = now.cpu_since(&before).as_secs_f64() / seconds * 100.0;
    let [sent, lost] = [0, 1].map(|at| (now.datagrams[at] - before.datagrams[at]) / seconds);
    say(&format!(
        "{share:.1} % of a core for all agents; {sent:.0} datagrams a second, {lost:.0} of them lost"
    ));
    Ok(share)
}

/// Median time from a registration until every agent has it in its own catalog.
async fn known_to_all(agents: &[Agent]) -> Result<Duration> {
    let mut connections =
        try_join_all(agents.iter().map(|agent| Connection::open((agent.address, 8500).into()))).await?;
    let last = agents.last().context("the cluster has no agents")?.address;
    let mut times = Vec::new();
    for number in 0..REGISTRATIONS {
        let name = format!("known-{number}");
        let waiting = try_join_all(connections.iter_mut().map(|connection| known(connection, &name)));
        let (known, registered) = join(waiting, register(last, &name)).await;
        let (known, registered) = (known?, registered?);
        times.extend(known.into_iter().max().map(|at| at.saturating_duration_since(registered)));
    }
    Ok(median(times))
}

/// Waits for the blocking queries to start, then registers a service. Returns the time at which the request
/// was sent.
async fn register(at: Ipv4Addr, name: &str) -> Result<Instant> {
    tokio::time::sleep(WAITING_BEGINS).await;
    let (now, body) = (Instant::now(), format!(r#"{{"Name": "{name}", "Port": 80}}"#));
    let put = http::once(at, "PUT", "/v1/agent/service/register", body.as_bytes()).await;
    put.with_context(|| format!("cannot register {name}"))?;
    Ok(now)
}

/// Waits until this agent has the service, and returns that moment.
async fn known(connection: &mut Connection, name: &str) -> Result<Instant> {
    let wait = async {
        let mut index = "0".to_owned();
        loop {
            let path = format!("/v1/health/service/{name}?stale&wait=60s&index={index}");
            let is_known = connection.exchange(&http::bytes("GET", &path, b"")).await? != b"[]";
            if is_known {
                return anyhow::Ok(Instant::now());
            }
            index = connection.header("X-Consul-Index").context("the response has no index")?.to_owned();
        }
    };
    tokio::time::timeout(KNOWN_DEADLINE, wait)
        .await
        .with_context(|| format!("{name} did not reach all agents"))?
}
