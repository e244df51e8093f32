//! Runs the health checks that the agent performs itself.
//!
//! The local state lists the checks to run, and receives their results, through [`ProbeBoard`].
//! `model::health` interprets the results. TTL checks (updated by external callers) and aliases of local
//! services (tracked by the local state) do not run here.

mod alias;
mod dial;
mod docker;
mod grpc;
mod h2ping;
mod http;
mod http_request;
mod os_service;
mod script;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use corediscover_agent_core::handle::{ProbeBoard, ProbeOrder, ProbeOrders, Replica};
use corediscover_catalog::health::{CheckKind, Thresholds};
use corediscover_catalog::state::Status;
use corediscover_host::tasks::Spawner;
use corediscover_host::tls::{Authorities, Identity};
use imbl::ordmap::DiffItem;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::dial::Dialer;
use self::http::HttpProbes;

/// Checks may use at most `1 / OPEN_FILES_DIVISOR` of the open file limit. Each running check holds one socket, for
/// the full timeout if its target is down.
const OPEN_FILES_DIVISOR: u64 = 4;
/// Upper bound on concurrent check sockets, however high the open file limit is.
const SOCKETS_MAX: usize = 4096;
/// Maximum number of concurrent commands. Further commands wait.
const COMMANDS_MAX: usize = 256;
/// Timeout of a check that sets none (Consul's default).
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Default timeout of checks that run a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum interval. Registration already rejects intervals below 1 s; this guards against a busy loop caused
/// by a bug.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Checks that were registered before the agent started get their first run within this time, because their
/// saved status is stale.
const SOON: Duration = Duration::from_secs(1);

/// The status and output of one run of a check.
type CheckResult = (Status, String);

/// Formats an OS error the way Go does: `network is unreachable`.
fn system_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// The agent's certificate and CAs, if the configuration lets checks use them.
#[derive(Default)]
pub struct AgentTls {
    /// The client certificate, for servers that require one.
    pub identity: Option<Identity>,
    /// The CAs that verify server certificates; `None` uses the system's root certificates.
    pub authorities: Option<Authorities>,
}

/// The HTTP clients and the TCP/TLS dialer that checks connect with.
pub struct Connectors {
    http: HttpProbes,
    dialer: Arc<Dialer>,
}

impl Connectors {
    /// Creates the HTTP clients and the dialer.
    ///
    /// # Errors
    /// Fails if the TLS configuration cannot be built.
    pub fn new(own: AgentTls) -> anyhow::Result<Self> {
        let dialer = Arc::new(Dialer::new(own)?);
        Ok(Self { http: HttpProbes::new(dialer.clone()), dialer })
    }
}

/// Starts the check runner. `open_files_max` is the process's open file limit. Each run loads the current
/// value of `connectors`, so a reload takes effect on the next run.
pub fn start(
    board: Arc<dyn ProbeBoard>,
    replica: Arc<Replica>,
    open_files_max: u64,
    connectors: Arc<ArcSwap<Connectors>>,
    spawner: &Spawner,
) {
    let sockets = usize::try_from(open_files_max / OPEN_FILES_DIVISOR).unwrap_or(SOCKETS_MAX);
    let tools = SharedResources {
        connectors,
        docker: docker::Engine::default(),
        replica,
        sockets: Semaphore::new(sockets.clamp(1, SOCKETS_MAX)),
        commands: Semaphore::new(COMMANDS_MAX),
    };
    let runner = Runner { tools: Arc::new(tools), board, spawner: spawner.clone() };
    spawner.start("checks", runner.run(spawner.stop_token()));
}

/// Resources shared by all checks.
struct SharedResources {
    connectors: Arc<ArcSwap<Connectors>>,
    docker: docker::Engine,
    replica: Arc<Replica>,
    /// Limits concurrent checks that need a socket.
    sockets: Semaphore,
    /// Limits concurrent checks that run a command.
    commands: Semaphore,
}

struct Runner {
    tools: Arc<SharedResources>,
    board: Arc<dyn ProbeBoard>,
    spawner: Spawner,
}

impl Runner {
    /// Keeps one task per check: starts it when the check appears, stops it when the check is removed.
    async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut orders = self.board.orders();
        let mut present = ProbeOrders::default();
        let mut running: HashMap<String, CancellationToken> = HashMap::new();
        loop {
            let wanted = orders.borrow_and_update().clone();
            for change in present.diff(&wanted) {
                let (id, order) = match change {
                    DiffItem::Add(id, order) | DiffItem::Update { new: (id, order), .. } => (id, Some(order)),
                    DiffItem::Remove(id, _) => (id, None),
                };
                if let Some(old) = running.remove(id) {
                    old.cancel();
                }
                if let Some(order) = order {
                    let end = stop.child_token();
                    running.insert(id.clone(), end.clone());
                    self.start_check(id.clone(), order.clone(), end);
                }
            }
            present = wanted;
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                changed = orders.changed() => if changed.is_err() {
                    // The local state has shut down, so there are no checks left.
                    stop.cancelled().await;
                    return Ok(());
                },
            }
        }
    }

    fn start_check(&self, id: String, order: Arc<ProbeOrder>, end: CancellationToken) {
        let probe = Probe { tools: self.tools.clone(), board: self.board.clone(), id, order };
        self.spawner.start_short("check", async move {
            tokio::select! {
                () = end.cancelled() => {}
                never = probe.run() => never,
            }
        });
    }
}

struct Probe {
    tools: Arc<SharedResources>,
    board: Arc<dyn ProbeBoard>,
    id: String,
    order: Arc<ProbeOrder>,
}

impl Probe {
    async fn run(&self) -> ! {
        if let CheckKind::Alias { node, service } = &self.order.definition.kind {
            alias::follow(self, node, service).await;
        }
        self.repeat().await
    }

    fn report(&self, (status, output): CheckResult) {
        self.board.report(&self.id, self.order.generation, status, &output);
    }

    fn log_change(&self, status: Status) {
        if status == Status::Passing {
            tracing::info!(check = self.id, "check is now passing");
        } else {
            tracing::warn!(
                check = self.id,
                "check is now {}; `GET /v1/agent/checks` shows its output",
                status.as_str()
            );
        }
    }

    /// Runs the check repeatedly. The first run is delayed by a random fraction of the interval, to spread
    /// out checks that were registered together. If the first run must happen soon, the second run gets that
    /// random delay instead. The interval is measured from the end of a run.
    async fn repeat(&self) -> ! {
        let interval = self.order.definition.interval.max(INTERVAL_MIN);
        let first_within = if self.order.soon { interval.min(SOON) } else { interval };
        let mut thresholds = Thresholds::new(&self.order.definition);
        // The Docker exec ID of the previous run, if it is still running.
        let mut left = None;
        // Starts as passing, so that a check that fails from its first run is logged too.
        let mut logged = Status::Passing;
        tokio::time::sleep(rand::random_range(Duration::ZERO..first_within)).await;
        let mut pause = if self.order.soon { rand::random_range(Duration::ZERO..interval) } else { interval };
        loop {
            // Boxed to keep the task small: thousands of checks are sleeping while only a few run.
            let (result, output) = Box::pin(self.once(&mut left)).await;
            if result != Status::Passing {
                // The output is not logged, because it may contain credentials from a URL or a script.
                tracing::debug!(check = self.id, status = result.as_str(), "check failed");
            }
            // The check keeps its status until enough consecutive results reach the threshold.
            if let Some(status) = thresholds.judge(result) {
                if std::mem::replace(&mut logged, status) != status {
                    self.log_change(status);
                }
                self.report((status, output));
            }
            tokio::time::sleep(pause).await;
            pause = interval;
        }
    }

    async fn once(&self, left: &mut Option<String>) -> CheckResult {
        let tools = &*self.tools;
        let definition = &self.order.definition;
        let runs_command =
            definition.kind.runs_command() || matches!(definition.kind, CheckKind::OsService { .. });
        let (places, timeout) =
            if runs_command { (&tools.commands, COMMAND_TIMEOUT) } else { (&tools.sockets, PROBE_TIMEOUT) };
        // The semaphore is never closed.
        let _place = places.acquire().await.ok();
        let timeout = definition.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(timeout);
        let connectors = tools.connectors.load_full();
        let dialer = &connectors.dialer;
        let output_max = definition.output_max(self.board.output_max());
        match &definition.kind {
            CheckKind::Http { .. } => connectors.http.probe(&definition.kind, timeout, output_max).await,
            CheckKind::Tcp { address, tls } => tcp::probe(dialer, address, tls.as_ref(), timeout).await,
            CheckKind::Udp { address } => udp::probe(address, timeout).await,
            CheckKind::Grpc { target, tls } => grpc::probe(dialer, target, tls.as_ref(), timeout).await,
            CheckKind::H2Ping { address, tls } => h2ping::probe(dialer, address, tls.as_ref(), timeout).await,
            CheckKind::Script { args } => script::probe(args, timeout, output_max).await,
            CheckKind::Docker { container, args } => {
                tools.docker.probe(container, args, timeout, output_max, left).await
            }
            CheckKind::OsService { name } => os_service::probe(name, timeout).await,
            kind @ (CheckKind::Ttl { .. } | CheckKind::Alias { .. }) => {
                (Status::Critical, format!("{} checks are not run", kind.name()))
            }
        }
    }
}
