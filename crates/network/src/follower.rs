//! Keeps this machine in the cluster's topology, and stores each topology that includes it.

use std::time::Duration;

use corediscover_catalog::network::{DEVICE, JoinRequest, RequestedSettings, Settings, Topology};
use corediscover_client::{Client, ClientError};
use corediscover_host::hint::{advise, fault};
use tokio::sync::watch;

use crate::docker::Docker;
use crate::kernel::{self, wireguard};
use crate::machine::{Machine, State};
use crate::model::plan::Plan;
use crate::model::status::{Problem, ProblemKind};
use crate::{cluster, problem};

const QUERY_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Combines the changes of many machines that join at once.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// The follower's latest result.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// An error never clears the plan, so the loss of the agent or the quorum changes nothing.
    pub plan: Option<Plan>,
    pub problem: Option<Problem>,
}

pub(crate) struct Follower<'a> {
    pub client: &'a Client,
    pub machine: &'a Machine,
    pub requested: RequestedSettings,
    pub state: State,
    pub public_key: String,
    pub target: watch::Sender<Target>,
}

impl Follower<'_> {
    pub(crate) async fn run(mut self) -> ! {
        let mut index = 0;
        loop {
            let result = self.step(index).await;
            let delay = if result.is_ok() { QUERY_INTERVAL } else { RETRY_INTERVAL };
            index = result.as_ref().copied().unwrap_or_default();
            if self.target.borrow().problem.as_ref() != result.as_ref().err() {
                self.target.send_modify(|target| target.problem = result.err());
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Waits for a topology that is newer than `index`, and returns its index.
    async fn step(&mut self, index: u64) -> Result<u64, Problem> {
        let (topology, index) = cluster::next_topology(self.client, index, QUERY_TIMEOUT)
            .await
            .map_err(|error| request_failed(error, "cannot read the container network's topology"))?;
        let settings =
            self.requested.or(topology.settings.or(self.state.topology.settings).unwrap_or_default());
        self.adopt(topology).map_err(problem::of_kind(ProblemKind::Cluster))?;
        if self.state.topology.settings.is_none() {
            self.check_requirements(&settings).await?;
        } else if self.state.topology.settings != Some(settings) {
            let routing = kernel::routing().await.map_err(problem::of_kind(ProblemKind::Device))?;
            routing.overlap(settings.range).map_or(Ok(()), Err)?;
        }
        // A peer repeats this request, because its agent's address, name or incarnation may have changed.
        let previous_slot = self.target.borrow().plan.as_ref().map(|plan| plan.slot);
        cluster::join(
            self.client,
            &JoinRequest { public_key: self.public_key.clone(), settings, previous_slot },
        )
        .await
        .map_err(|error| request_failed(error, "cannot join the container network"))?;
        Ok(index)
    }

    fn adopt(&mut self, topology: Topology) -> anyhow::Result<()> {
        let Some(plan) = Plan::new(&topology, &self.public_key)? else { return Ok(()) };
        // The plan applies even if the disk is full, so that a removed peer always loses its access.
        if self.target.borrow().plan.as_ref() != Some(&plan) {
            self.target.send_modify(|target| target.plan = Some(plan));
        }
        if topology != self.state.topology {
            let mut state = self.state.clone();
            state.topology = topology;
            self.machine.store(&state)?;
            self.state = state;
        }
        Ok(())
    }

    /// Keeps a machine that cannot run the network from taking blocks, and from deciding the cluster's settings.
    async fn check_requirements(&self, settings: &Settings) -> Result<(), Problem> {
        Docker::connect(&self.machine.docker_socket).await.map_err(problem::of_kind(ProblemKind::Docker))?;
        kernel::with_rules(|_| ()).await.map_err(problem::of_kind(ProblemKind::Firewall))?;
        let routing = kernel::routing().await.map_err(problem::of_kind(ProblemKind::Device))?;
        routing.overlap(settings.range).map_or(Ok(()), Err)?;
        if routing.link(DEVICE).is_none() {
            wireguard::create(settings.port).await.map_err(problem::of_kind(ProblemKind::Device))?;
        }
        Ok(())
    }
}

fn request_failed(error: ClientError, action: &'static str) -> Problem {
    let advice = match error.code() {
        Some(403) => {
            "secure the cluster with `corediscover fleet secure`, or set CONSUL_HTTP_TOKEN_FILE in \
             /etc/corediscover/network.env to a file with a token that has `operator` write"
        }
        Some(404) => "upgrade and restart this machine's agent",
        _ => {
            "`corediscover status` shows whether the agent runs and has a leader; existing networks keep working"
        }
    };
    let error = match error {
        // The cluster's refusals have the form "cause; fix".
        ClientError::Status { code: 400 | 409, body } => {
            let (cause, fix) = body
                .split_once("; ")
                .unwrap_or((&body, "correct the network's settings, and restart the unit"));
            fault(cause, fix)
        }
        error => advise(error.into(), advice),
    };
    problem::of_kind(ProblemKind::Cluster)(error.context(action))
}
