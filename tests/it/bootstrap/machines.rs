//! Test fixtures: a real etcd, and machines that bootstrap through it with mock agents.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use corediscover_base::names::ClusterId;
use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{AgentHandle, AgentRunner, AgentStatus, Api, ClaimStore, Settings};
use corediscover_election::store_bootstrap::BootstrapTimeouts;
use corediscover_election::{Plan, Role};
use corediscover_host::tasks::Tasks;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{DEADLINE, PREFIX};
use crate::support::etcd::Etcd;

/// A real etcd, accessed through one of its APIs.
pub(super) struct World {
    pub(super) etcd: Etcd,
    pub(super) space: Space,
}

impl World {
    pub(super) fn new(space: Space) -> Self {
        let etcd = if space == Space::V2 { Etcd::start_with_v2() } else { Etcd::start() };
        Self { etcd, space }
    }

    pub(super) fn store(&self, ttl: Duration) -> corediscover_bootstrap::Etcd {
        self.store_at(PREFIX, ttl)
    }

    pub(super) fn store_at(&self, prefix: &str, ttl: Duration) -> corediscover_bootstrap::Etcd {
        corediscover_bootstrap::Etcd::new(vec![self.etcd.url()], prefix, None, ttl, Api::Only(self.space))
            .unwrap()
    }

    pub(super) fn pairs(&self, prefix: &str) -> Vec<(String, String)> {
        match self.space {
            Space::V2 => self.etcd.pairs_v2(prefix),
            Space::V3 => self.etcd.pairs(prefix),
        }
    }

    pub(super) fn wipe(&self) {
        match self.space {
            Space::V2 => self.etcd.remove_v2(PREFIX),
            Space::V3 => drop(self.etcd.etcdctl(&["del", "--prefix", PREFIX])),
        }
    }
}

/// Calls that a mock agent has received.
#[derive(Default)]
pub(super) struct AgentCalls {
    pub(super) plans: Vec<Plan>,
}

/// A mock agent. If `forms` is set, it reports the cluster as formed as soon as it starts.
pub(super) struct MockAgent {
    pub(super) data_dir: PathBuf,
    pub(super) seen: watch::Sender<AgentCalls>,
    pub(super) status: watch::Sender<AgentStatus>,
    pub(super) forms: bool,
}

#[async_trait]
impl AgentRunner for MockAgent {
    fn has_raft_state(&self) -> anyhow::Result<bool> {
        Ok(self.data_dir.join("raft").exists())
    }

    async fn start(&self, plan: Plan) -> anyhow::Result<AgentHandle> {
        std::fs::create_dir_all(self.data_dir.join("raft"))?;
        if self.forms {
            let leader = matches!(plan.role, Role::Server { .. });
            self.status.send_replace(AgentStatus {
                formed: plan.cluster_id.clone(),
                leader,
                predecessors: Vec::new(),
                ring: None,
            });
        }
        self.seen.send_modify(|seen| seen.plans.push(plan));
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let ended = Box::pin(async move {
            stopped.cancelled().await;
            Ok(())
        });
        Ok(AgentHandle::new(self.status.subscribe(), stop, ended))
    }

    async fn archive(&self, _: &ClusterId) -> anyhow::Result<()> {
        Ok(std::fs::remove_dir_all(self.data_dir.join("raft"))?)
    }

    async fn probe(&self, _: &[String]) -> anyhow::Result<Option<ClusterId>> {
        Ok(None)
    }
}

/// A simulated machine: a task that runs `bootstrap::run`.
pub(super) struct Machine {
    pub(super) stop: CancellationToken,
    pub(super) seen: watch::Receiver<AgentCalls>,
    pub(super) task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl Machine {
    pub(super) fn start(number: usize, dir: &Path, store: impl ClaimStore + 'static, forms: bool) -> Self {
        let data_dir = dir.join(format!("m{number}"));
        let settings = Settings {
            machine_id: format!("m{number}").parse().unwrap(),
            address: format!("10.0.0.{number}"),
            name: format!("m{number}"),
            expect: 3,
            data_dir: data_dir.clone(),
            patience: BootstrapTimeouts {
                other_claim: Duration::from_secs(4),
                stall: Duration::from_secs(2),
            },
            key: None,
        };
        let (seen, receiver) = watch::channel(AgentCalls::default());
        let status = watch::Sender::new(AgentStatus::default());
        let runner = Arc::new(MockAgent { data_dir, seen, status, forms });
        let tasks = Tasks::default();
        let (spawner, stop) = (tasks.spawner(), tasks.stop_token());
        let task = async move {
            let stopped = spawner.stop_token();
            let ended = corediscover_bootstrap::run(settings, Arc::new(store), runner, &spawner).await;
            stopped.cancel();
            tasks.run_until(std::future::ready(())).await.and(ended)
        };
        #[allow(clippy::disallowed_methods, reason = "each simulated machine has its own task set")]
        let task = tokio::spawn(task);
        Self { stop, seen: receiver, task }
    }

    /// Waits until the agent is started; returns its latest plan.
    pub(super) async fn plan(&mut self) -> Plan {
        let wait = self.seen.wait_for(|seen| !seen.plans.is_empty());
        let seen = tokio::time::timeout(DEADLINE, wait).await.expect("an agent is started");
        let plan = seen.ok().and_then(|seen| seen.plans.last().cloned());
        match plan {
            Some(plan) => plan,
            None => panic!("the machine exited without starting an agent: {:?}", (&mut self.task).await),
        }
    }

    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap().expect("stops cleanly");
    }
}

pub(super) fn may_initialise(plan: &Plan) -> bool {
    matches!(plan.role, Role::Server { initial: Some(_) })
}

pub(super) async fn until(world: &World, what: &str, holds: impl Fn(&[(String, String)]) -> bool) {
    let end = Instant::now() + DEADLINE;
    while !holds(&world.pairs(PREFIX)) {
        assert!(Instant::now() < end, "not within {DEADLINE:?}: {what}; {:?}", world.pairs(PREFIX));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(super) fn is_formed(pairs: &[(String, String)]) -> bool {
    pairs.iter().any(|(key, value)| key.ends_with("/cluster") && value.contains("\"formed\":true"))
}
