//! Runs the agent inside the process of `corediscover bootstrap`, in the role that bootstrap decides.

use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use async_trait::async_trait;
use clap::Parser;
use corediscover_agent::{Agent, Birth, KEY_RING_FILE};
use corediscover_agent_config::{Fragment, Settings, Source};
use corediscover_agent_core::acl::Acl;
use corediscover_base::names::ClusterId;
use corediscover_bootstrap::{AgentHandle, AgentRunner, AgentStatus};
use corediscover_catalog::acl::SecurityMode;
use corediscover_election::{Plan, Role};
use corediscover_host::hint::fault;
use corediscover_host::tasks::StopRequest;
use corediscover_raft::consensus::FOLDER as RAFT_DIRECTORY;
use corediscover_raft::rpc::probe;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{agent, logging};

/// Parser for the agent's flags, which follow `--`.
#[derive(Parser)]
#[command(name = "agent", disable_version_flag = true)]
struct AgentCommandLine {
    #[command(flatten)]
    args: agent::Args,
}

/// The agent's flags after validation.
pub(super) struct CheckedFlags {
    pub(super) settings: Settings,
    args: agent::Args,
    decided: Fragment,
}

impl CheckedFlags {
    /// Validates the flags. `decided` holds the settings from bootstrap's own flags, which take precedence.
    pub(super) fn new(flags: &[String], decided: Fragment) -> anyhow::Result<Self> {
        let line = AgentCommandLine::try_parse_from(
            std::iter::once("agent").chain(flags.iter().map(String::as_str)),
        )
        .map_err(|error| fault(format!("invalid agent flags: {error}"), "check the flags after `--`"))?;
        line.args.follow_parent()?;
        let settings = line.args.clone().settings(decided.clone())?;
        if settings.server || settings.bootstrap {
            return Err(fault(
                "--server, --bootstrap and --bootstrap-expect cannot be given to the agent here",
                "bootstrap chooses the servers; set their number with --expect",
            ));
        }
        Ok(Self { settings, args: line.args, decided })
    }
}

/// Starts an agent when bootstrap requests one. At most one agent runs at a time.
pub(super) struct LocalAgent {
    /// The settings at the start of the process.
    settings: Settings,
    source: Arc<Source>,
    /// The ACL state of the agent, once it has started.
    acl: watch::Sender<Option<Acl>>,
    /// The signal that stops the process, which determines whether the agent leaves the cluster.
    pub(super) signal: Arc<OnceLock<StopRequest>>,
}

impl LocalAgent {
    /// `level` controls the log level, which a reload of the configuration may change.
    pub(super) fn new(checked: CheckedFlags, level: logging::Level) -> Self {
        let CheckedFlags { settings, args, decided } = checked;
        let read = move || args.clone().settings(decided.clone());
        let taken = move |settings: &Settings| level.set(&settings.log_level);
        Self {
            source: Arc::new(Source::new(settings.clone(), read, taken)),
            settings,
            acl: watch::Sender::new(None),
            signal: Arc::default(),
        }
    }

    /// Returns the source from which the settings are reloaded.
    pub(super) fn source(&self) -> Arc<Source> {
        self.source.clone()
    }

    fn raft_directory(&self) -> anyhow::Result<std::path::PathBuf> {
        let data_dir = self.settings.data_dir.as_ref().context("bootstrap needs a data directory")?;
        Ok(data_dir.join(RAFT_DIRECTORY))
    }
}

#[async_trait]
impl AgentRunner for LocalAgent {
    fn has_raft_state(&self) -> anyhow::Result<bool> {
        let dir = self.raft_directory()?;
        let there = dir.try_exists().with_context(|| format!("cannot access {}", dir.display()))?;
        // A server that was replaced has deliberately moved its Raft log aside. It still counts as having
        // Raft state, because it has not lost any data.
        Ok(there || self.settings.data_dir.as_deref().map_or(Ok(false), corediscover_agent::was_server)?)
    }

    fn is_secure(&self) -> bool {
        self.settings.acl.settings.secure
            || self.acl.borrow().as_ref().is_some_and(|acl| acl.security_mode() == SecurityMode::On)
    }

    fn needs_key(&self) -> bool {
        let has_keyring = self.settings.data_dir.as_ref().is_some_and(|dir| dir.join(KEY_RING_FILE).exists());
        self.is_secure() && self.acl.borrow().is_none() && self.settings.encrypt.key.is_none() && !has_keyring
    }

    async fn start(&self, plan: Plan) -> anyhow::Result<AgentHandle> {
        let mut settings = self.source.settings();
        let initial = match plan.role {
            Role::Server { initial } => {
                settings.server = true;
                initial
            }
            Role::Client => None,
        };
        settings.retry_join.extend(plan.join);
        let formation = Birth::Decided { cluster: plan.cluster_id, initial, keys: plan.keys };
        let agent = Box::pin(Agent::start(settings, formation, self.source())).await?;
        self.acl.send_replace(Some(agent.acl()));
        let keys = agent.keys();
        let (status_sender, status) = watch::channel(AgentStatus::default());
        let mut state = agent.state();
        let stop = CancellationToken::new();
        let (stopped, signal) = (stop.clone(), self.signal.clone());
        let ended = async move {
            let running = agent.run_until(async move {
                stopped.cancelled().await;
                signal.get().copied().unwrap_or(StopRequest::Terminate)
            });
            let reporting = async {
                loop {
                    let now = state.borrow_and_update().clone();
                    status_sender.send_replace(AgentStatus {
                        formed: now.formed,
                        leader: now.leader,
                        predecessors: now.predecessors,
                        ring: now.ring,
                    });
                    if state.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };
            tokio::select! {
                ended = running => ended,
                () = reporting => Ok(()),
            }
        };
        Ok(AgentHandle::new(status, stop, Box::pin(ended)).taking_keys(move |ring| keys.offer(ring)))
    }

    async fn archive(&self, cluster_id: &ClusterId) -> anyhow::Result<()> {
        self.acl.send_replace(None);
        // Move the keyring aside too, because it belongs to the abandoned cluster.
        for name in [RAFT_DIRECTORY, KEY_RING_FILE] {
            let path = self.raft_directory()?.with_file_name(name);
            let away = path.with_file_name(format!("{name}.closed-{cluster_id}"));
            match tokio::fs::rename(&path, &away).await {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error)
                        .with_context(|| format!("cannot move {} to {}", path.display(), away.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn probe(&self, addresses: &[String]) -> anyhow::Result<Option<ClusterId>> {
        probe(addresses, self.settings.ports.server).await
    }
}
