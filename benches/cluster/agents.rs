//! The agents under test: clusters of real processes of the released binary.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use super::http;
use super::place::{Sandbox, eventually};
use super::process::{Running, corediscover};

/// A running agent process.
pub(crate) struct Agent {
    pub(crate) address: Ipv4Addr,
    pub(crate) process: Running,
}

/// The agents of one cluster, servers first.
pub(crate) struct Cluster {
    pub(crate) agents: Vec<Agent>,
    /// Index of the leader.
    pub(crate) leader: usize,
}

impl Agent {
    pub(crate) fn start(place: &Sandbox, name: &str, flags: &[&str]) -> Result<Self> {
        Self::start_program(place, &corediscover()?, name, flags)
    }

    /// Starts the agent of corediscover or Consul, which take the same flags.
    pub(crate) fn start_program(place: &Sandbox, program: &Path, name: &str, flags: &[&str]) -> Result<Self> {
        let address = place.address();
        let text = address.to_string();
        let dir = place.dir(name)?;
        let mut command = Command::new(program);
        command.args(["agent", "-node", name, "-bind", &text, "-client", &text]);
        command.arg("-data-dir").arg(dir.join("data")).args(flags);
        Self::run(address, &mut command, &dir)
    }

    /// Starts a machine that discovers the others through etcd.
    pub(crate) fn bootstrap(place: &Sandbox, name: &str, etcd: &str, expect: &str) -> Result<Self> {
        let address = place.address();
        let text = address.to_string();
        let dir = place.dir(name)?;
        let mut command = Command::new(corediscover()?);
        command.args(["bootstrap", "--etcd", etcd, "--machine-id", name, "--advertise", &text]);
        command.args(["--expect", expect, "--data-dir"]).arg(dir.join("data"));
        command.args(["--", "-node", name, "-bind", &text, "-client", &text]);
        Self::run(address, &mut command, &dir)
    }

    fn run(address: Ipv4Addr, command: &mut Command, dir: &Path) -> Result<Self> {
        Ok(Self { address, process: Running::start(command, &dir.join("log"))? })
    }

    /// The leader's address according to this agent.
    pub(crate) async fn leader(&self) -> Option<Ipv4Addr> {
        let body = http::once(self.address, "GET", "/v1/status/leader", b"").await?;
        let text: String = serde_json::from_slice(&body).ok()?;
        text.rsplit_once(':')?.0.parse().ok()
    }

    /// Sends a PUT, which must succeed.
    pub(crate) async fn put(&self, path: &str, body: &str) -> Result<()> {
        if http::once(self.address, "PUT", path, body.as_bytes()).await.is_none() {
            bail!("PUT {path} failed: {}", self.process.captured_output());
        }
        Ok(())
    }
}

impl Cluster {
    /// Starts servers and clients, and waits until all agree on the leader and have every node in their
    /// catalog.
    pub(crate) async fn start(place: &Sandbox, servers: usize, clients: usize) -> Result<Self> {
        Self::start_with(place, servers, clients, &[]).await
    }

    /// Like [`Self::start`], with extra flags for every agent.
    pub(crate) async fn start_with(
        place: &Sandbox,
        servers: usize,
        clients: usize,
        more: &[&str],
    ) -> Result<Self> {
        let start = |name: &str, flags: &[&str]| Agent::start(place, name, &[flags, more].concat());
        let expect = servers.to_string();
        let mut agents = vec![start("s1", &["-server", "-bootstrap-expect", &expect])?];
        let join = agents[0].address.to_string();
        for number in 2..=servers {
            agents.push(start(&format!("s{number}"), &["-server", "-join", &join])?);
        }
        for number in 1..=clients {
            agents.push(start(&format!("c{number}"), &["-join", &join])?);
        }
        Self::form(agents).await
    }

    /// Waits until these agents agree on the leader and have every node in their catalog.
    pub(crate) async fn form(agents: Vec<Agent>) -> Result<Self> {
        let formed = eventually("a cluster has formed", async || formed(&agents).await).await;
        let leader = formed.with_context(|| agents[0].process.captured_output())?;
        Ok(Self { agents, leader })
    }

    pub(crate) fn leader(&self) -> &Agent {
        &self.agents[self.leader]
    }

    /// The process ids of all agents.
    pub(crate) fn ids(&self) -> Vec<u32> {
        self.agents.iter().map(|agent| agent.process.id()).collect()
    }

    /// Waits until the agent's response for `path` contains `text`.
    pub(crate) async fn sees(&self, agent: usize, path: &str, text: &str) -> Result<()> {
        let what = format!("{path} shows {text}");
        eventually(&what, async || {
            let body = http::once(self.agents[agent].address, "GET", path, b"").await?;
            String::from_utf8_lossy(&body).contains(text).then_some(())
        })
        .await
    }
}

async fn formed(agents: &[Agent]) -> Option<usize> {
    let leader = agents[0].leader().await?;
    for agent in agents {
        if agent.leader().await? != leader {
            return None;
        }
        let body = http::once(agent.address, "GET", "/v1/catalog/nodes?stale", b"").await?;
        let nodes: Vec<serde_json::Value> = serde_json::from_slice(&body).ok()?;
        if nodes.len() != agents.len() {
            return None;
        }
    }
    agents.iter().position(|agent| agent.address == leader)
}
