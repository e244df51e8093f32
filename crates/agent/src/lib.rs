//! The discovery agent: builds its components, forms the cluster, and runs the background tasks.
//!
//! The components interact only through [`corediscover_agent_core::handle`]. [`Agent`] is the running agent.
//!
//! | module | contents |
//! |---|---|
//! | `startup` | builds the agent from its settings, and handles reloads |
//! | [`federation`] | the connections to other datacenters, their lookups, and ACL replication |
//! | `formation` | forming and joining a cluster; `cluster_node.rs` holds the cluster logic that simulated machines also run |
//! | `role` | promotion and demotion, leaving, and recovery |
//! | [`tasks`] | on servers: autopilot, session expiry, the scheduler, scheduled snapshots, alerts and disk monitoring; on every agent: network coordinates, gossip port probing, user events, the change history, and `exec` |
//! | [`tasks::leader`] | `serfHealth`, the service `consul`, tombstones, the initial autopilot settings, ACME certificates, the cluster's CA and its ACL policy |
//! | [`membership`] | the gossip sockets |
//! | `keys` | the keyring on disk, and the certificates for RPC, HTTPS and checks |
//! | [`login`] | the leader's verification of JWT signatures, and its cache of the issuers' keys |
//! | [`watches`] | runs the handlers of the configuration's `watches` |
//! | `simulation` | tests only: whole clusters on a simulated network, disk and clock |
//!
//! # Flows
//!
//! - **Leaving:** `Leaving::request` → `role/hand_over.rs` repeats `Order::Depart` → the leader nominates a
//!   replacement, or admits one departure at a time → `role/leaving.rs` refuses if this is the last server → gossip →
//!   a leader confirms the removal.
//! - **A login:** the HTTP API sends `Order::VerifyLogin` → the leader checks the signature and the claims, and
//!   evaluates the binding rules (`tasks/orders.rs`) → `AclAuthMethodCommand::Login` in the log, which is rejected if
//!   the auth method or its rules have changed since.
//! - **A certificate:** `tasks/leader/cluster_ca.rs` creates the CA. For a service, the HTTP API generates a key and
//!   sends `Order::Sign`. For a client agent, `keys/auto_encrypt.rs` uses `rpc::enrollment`, which needs no certificate
//!   and reaches no other RPC. In a secondary datacenter, `federation/trust_domain.rs` has the primary sign the CA's
//!   key, and services receive that intermediate too.
//!
//! # Adding a feature
//!
//! - For a background task, add a module to `tasks`, and a line to its `mod.rs`.
//! - A check that can stop a start also belongs in `startup/preflight.rs`, which `validate` runs.
//!
//! # Design decisions
//!
//! jwtk parses keys and verifies JWT signatures with OpenSSL. jsonwebtoken would add another cryptography library,
//! and josekit enables `preserve_order` in `serde_json`. The checks of claims are our own, because they follow
//! Consul's leeways and take the time as a value.

mod data_dir;
pub mod federation;
mod formation;
mod keys;
pub mod login;
pub mod membership;
mod protection;
mod role;
#[cfg(test)]
mod simulation;
mod sockets;
mod startup;
pub mod tasks;
pub mod watches;

use std::net::SocketAddr;
use std::sync::Arc;

use corediscover_agent_config::{Settings, Source};
use corediscover_agent_core::acl::Acl;
use corediscover_agent_core::handle::{ClusterKeys, Leaving};
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::ClusterId;
use corediscover_election::Certificate;
use corediscover_host::disk::{FileLock, HostDisk};
use corediscover_host::pid_file::PidFile;
use corediscover_host::tasks::{StopRequest, Tasks};
use corediscover_local::local::LocalState;
use tokio::sync::watch;

pub use self::keys::key_store::{KEY_RING_FILE, KEY_RING_FORMAT, NextKey};
use self::role::Roles;
use self::sockets::Sockets;
pub use self::startup::data_reset::reset as reset_data;
pub use self::startup::preflight::preflight;

/// How this agent finds or bootstraps its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "there is only one value per agent")]
pub enum Birth {
    /// Through gossip, according to the flags `-bootstrap`, `-bootstrap-expect` and `-join`.
    ByGossip,
    /// As decided by `corediscover bootstrap` through etcd or a shared file.
    Decided {
        /// The only cluster that this agent may join, if known.
        cluster: Option<ClusterId>,
        /// The bootstrap certificate, which permits this agent to form the cluster.
        initial: Option<Certificate>,
        /// The cluster's keyring, if the bootstrap store holds one.
        keys: Option<KeyRing>,
    },
}

/// The state that an agent reports to the code that started it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentState {
    /// The cluster's id, once its bootstrap entry is committed.
    pub formed: Option<ClusterId>,
    /// Whether this agent is the leader.
    pub leader: bool,
    /// The clusters that this one was recovered from, oldest first.
    pub predecessors: Vec<ClusterId>,
    /// The cluster's keyring.
    pub ring: Option<Arc<KeyRing>>,
}

/// A running agent.
pub struct Agent {
    tasks: Tasks,
    settings: Settings,
    local: Arc<LocalState>,
    roles: Arc<Roles>,
    leaving: Leaving,
    keys: ClusterKeys,
    acl: Acl,
    state: watch::Receiver<AgentState>,
    sockets: Sockets,
    /// Keeps other agents from using the data directory.
    _lock: Option<Box<dyn FileLock>>,
    /// Removed when the agent stops.
    _pid_file: Option<PidFile>,
}

impl Agent {
    /// Binds all sockets, builds the parts and starts their tasks. `source` is used to reload the settings.
    ///
    /// # Errors
    /// If a socket is in use, the data directory cannot be used, or a service in the configuration is invalid.
    pub async fn start(settings: Settings, how: Birth, source: Arc<Source>) -> anyhow::Result<Self> {
        startup::start::start(settings, how, source).await
    }

    /// The agent's state, updated on each change.
    pub fn state(&self) -> watch::Receiver<AgentState> {
        self.state.clone()
    }

    /// The agent's encryption keys, to which a keyring from a bootstrap store can be offered.
    pub fn keys(&self) -> ClusterKeys {
        self.keys.clone()
    }

    /// The agent's ACL state, which includes its security mode.
    pub fn acl(&self) -> Acl {
        self.acl.clone()
    }

    /// Runs until `stop` completes, an API request asks the agent to leave, or a task fails; then stops everything.
    ///
    /// # Errors
    /// If a task failed, or tasks did not stop in time.
    pub async fn run_until(self, stop: impl Future<Output = StopRequest>) -> anyhow::Result<()> {
        let Self { tasks, settings, local, roles, leaving, .. } = self;
        let ending = async {
            let notify_stopping = || startup::assembly::notify(sd_notify::NotifyState::Stopping);
            tokio::pin!(stop);
            let leave = loop {
                let mode = tokio::select! {
                    biased;
                    request = &mut stop => break settings.leaves_on(request, roles.part().server.is_some()),
                    () = leaving.asked() => break true,
                    Some(mode) = leaving.next_request() => mode,
                };
                let silence = || {
                    notify_stopping();
                    local.stop_sync();
                };
                let outcome = Box::pin(roles.leave_on_request(mode, silence)).await;
                leaving.respond(mode, &outcome.result);
                if outcome.has_left {
                    return leaving.finish();
                }
            };
            notify_stopping();
            roles.hand_over_leadership().await;
            if leave {
                tracing::info!("leaving the cluster");
                roles.leave(|| local.stop_sync()).await;
                leaving.finish();
            }
        };
        tasks.run_until(ending).await
    }

    fn announce(&self) {
        let settings = &self.settings;
        let join = |list: &[SocketAddr]| list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        tracing::info!(
            node = settings.node_name,
            datacenter = %settings.datacenter,
            server = settings.server,
            http = join(&self.sockets.http),
            https = join(&self.sockets.https),
            dns = join(&self.sockets.dns),
            gossip = %SocketAddr::new(settings.advertise, self.sockets.gossip.port()),
            "agent running!"
        );
        startup::assembly::notify(sd_notify::NotifyState::Ready);
    }
}

/// Whether the machine with this data directory has ever stopped being a server. If so, its flags and
/// bootstrap certificate do not determine its role.
///
/// # Errors
/// If the directory cannot be read.
pub fn was_server(data_dir: &std::path::Path) -> anyhow::Result<bool> {
    role::disk::is_past_first_life(&HostDisk, data_dir)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use corediscover_agent_config::{Dialect, Fragment, parse_file};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::{Agent, Birth, Settings, Source};

    /// Generous timeout, reached only if the test hangs.
    const DEADLINE: Duration = Duration::from_mins(1);
    /// Time limit for the leave. Shorter than the time that a leaving server waits for a replacement.
    const LEAVE_MAX: Duration = Duration::from_secs(10);

    #[tokio::test(flavor = "multi_thread")]
    async fn single_agent_leaves_promptly_and_responds_once_it_has_left() {
        let text =
            r#"{"bind_addr": "127.0.0.1", "ports": {"http": 0, "dns": -1, "server": 0, "serf_lan": 0}}"#;
        let dir = tempfile::tempdir().unwrap();
        let pid_file = dir.path().join("pid");
        let written = pid_file.clone();
        let read = move || {
            let pid_file = Some(written.clone());
            let flags = Fragment { dev: Some(true), pid_file, ..Fragment::default() };
            Settings::check(parse_file("a.json", Dialect::Json, text)?.merge(flags), "m1")
        };
        let settings = read().unwrap();
        let source = Arc::new(Source::new(settings.clone(), read, |_| ()));
        let agent = Box::pin(Agent::start(settings, Birth::ByGossip, source)).await.unwrap();
        agent.state().wait_for(|state| state.leader && state.formed.is_some()).await.unwrap();
        let content = std::fs::read_to_string(&pid_file).unwrap();
        assert_eq!(content.trim(), std::process::id().to_string());
        let http = agent.sockets.http[0];
        let leaving = async {
            let mut stream = TcpStream::connect(http).await.unwrap();
            stream.write_all(b"PUT /v1/agent/leave HTTP/1.1\r\nHost: t\r\n\r\n").await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        };
        let both = async { tokio::join!(agent.run_until(std::future::pending()), leaving) };
        let begin = std::time::Instant::now();
        let (ended, response) =
            tokio::time::timeout(DEADLINE, both).await.expect("the agent leaves without waiting");
        histories::soak::at_most("leaving a cluster of one agent", begin.elapsed(), LEAVE_MAX);
        ended.unwrap();
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        assert!(!pid_file.exists());
    }
}
