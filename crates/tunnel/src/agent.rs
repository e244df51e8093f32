//! Reaches the agent of the first machine that works.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_catalog::schedule::STATE_PATH;
use corediscover_client::{Client, ClientError, REQUEST_TIME_MAX};
use corediscover_fleet::Machine;
use corediscover_fleet::commands::candidates::Candidates;
use corediscover_host::bounded::STREAM_BYTES_MAX;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_host::runtime::block_on_this_thread;
use corediscover_ssh::restore_at_signals;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use nix::sys::signal::SigSet;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::link::{Link, Tunnel, spawn_thread};
use crate::message::{self, Body, MACHINE_TOKEN_PLACEHOLDER, TOKEN_HEADER};

/// The subcommand that runs [`crate::relay::serve_agent`].
const RELAY: [&str; 2] = ["operator", "relay-agent"];
/// The response lists the ids that the cluster had before its recoveries.
const SERVERS_PATH: &str = "/v1/operator/servers";
/// The delay after a failure to accept, such as a lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// The cluster that a command works on.
#[derive(Clone)]
pub struct Destination {
    pub machines: Candidates,
    /// The id of the remembered cluster, which the machine must still have.
    pub cluster_id: Option<String>,
    /// The operator's own ACL token; usually empty.
    pub token: Secret,
}

/// A machine whose agent responds.
struct Reached {
    link: Link,
    /// Whether the agent accepts the relay's requests as root.
    accepts_root: bool,
    /// The reason why the machine's cluster is unknown.
    doubt: Option<String>,
}

/// The way to an agent of a cluster. It stays open until the process ends.
pub struct AgentTunnel {
    /// The machine that was reached first.
    pub machine: String,
    /// Problems that did not prevent the connection.
    pub warnings: Vec<String>,
    /// The token that gives requests root's permissions; empty if the machine has none.
    pub root_token: Secret,
    pub(crate) router: Arc<Router>,
    socket: PathBuf,
}

/// Sends requests over the current link.
pub(crate) struct Router {
    tunnel: Tunnel,
    destination: Destination,
}

impl Destination {
    /// Connects to the first machine that works. It blocks, but needs no runtime and disturbs none.
    pub fn open(self) -> anyhow::Result<AgentTunnel> {
        let destination = self.clone();
        let first = with_terminal_guard(|| self.machines.first(move |machine| destination.reach(&machine)))?;
        let (Reached { link, accepts_root, doubt }, mut warnings) = (first.value, first.failures);
        warnings.extend(doubt.map(|doubt| format!("{doubt}; changes are refused")));
        let (machine, destination) = (link.machine.clone(), self.clone());
        let reconnect = move || {
            let attempt = destination.clone();
            Ok(destination.machines.first(move |machine| attempt.reach(&machine))?.value.link)
        };
        let router = Arc::new(Router { tunnel: Tunnel::new(link, reconnect), destination: self });
        let root_token = if accepts_root { MACHINE_TOKEN_PLACEHOLDER } else { "" }.into();
        let socket = listen(Arc::clone(&router)).context("cannot create a local socket")?;
        Ok(AgentTunnel { machine, warnings, root_token, router, socket })
    }

    /// Returns the first machine that works, for a command that reads its files.
    pub fn into_machine(self) -> anyhow::Result<Arc<Machine>> {
        let machines = self.machines.clone();
        let check = move |machine: Arc<Machine>| {
            // Without a remembered cluster there is nothing to check, so the agent need not run.
            if self.cluster_id.is_some() {
                let pipe = machine.start_piped(&RELAY)?;
                drop(self.examine(Link::new(pipe.socket, &machine.target.name)?, &machine)?);
                // A connection runs one command at a time.
                drop(pipe.thread.join());
            }
            Ok(machine)
        };
        Ok(with_terminal_guard(|| machines.first(check))?.value)
    }

    fn reach(&self, machine: &Arc<Machine>) -> anyhow::Result<Reached> {
        self.examine(Link::new(machine.start_piped(&RELAY)?.socket, &machine.target.name)?, machine)
    }

    fn examine(&self, link: Link, machine: &Machine) -> anyhow::Result<Reached> {
        block_on_this_thread(async {
            let accepts_root = match get(&link, "/v1/agent/self", MACHINE_TOKEN_PLACEHOLDER).await {
                Err(error) if is_forbidden(&error) => false,
                own => own.map(|_| true)?,
            };
            if !accepts_root && self.token.is_empty() {
                machine.check_root_once()?;
            }
            let doubt = match self.verify(&link).await {
                Ok(true) => None,
                Ok(false) => return Err(other_cluster(&link.machine)),
                Err(error) => Some(causes(&error)),
            };
            Ok(Reached { link, accepts_root, doubt })
        })
    }

    /// Whether the link leads to the remembered cluster. Fails if the agent cannot determine that.
    async fn verify(&self, link: &Link) -> anyhow::Result<bool> {
        let Some(wanted) = self.cluster_id.as_deref().filter(|id| !id.is_empty()) else {
            link.is_verified.store(true, Ordering::Relaxed);
            return Ok(true);
        };
        let read = async |path: &str| match get(link, path, MACHINE_TOKEN_PLACEHOLDER).await {
            Err(error) if is_forbidden(&error) && !self.token.is_empty() => {
                get(link, path, self.token.expose()).await
            }
            result => result,
        };
        let is_successor = |servers: Value| {
            servers["Predecessors"].as_array().is_some_and(|ids| ids.iter().any(|id| id == wanted))
        };
        let compare = async {
            // The agent knows the first id even without servers. The scheduler's id differs from it after a recovery.
            anyhow::Ok(
                read("/v1/agent/self").await?["Member"]["Tags"]["cluster"] == wanted
                    || read(&format!("{STATE_PATH}?stale")).await?["Cluster"] == wanted
                    || read(SERVERS_PATH).await.is_ok_and(is_successor),
            )
        };
        let is_same = compare.await.with_context(|| {
            format!("cannot check that {} belongs to the remembered cluster", link.machine)
        })?;
        link.is_verified.store(is_same, Ordering::Relaxed);
        Ok(is_same)
    }
}

/// Runs a login, which may prompt for a passphrase. The guard blocks signals, and the commands that `lock` and `watch`
/// start later must not inherit that.
fn with_terminal_guard<T>(log_in: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mask = SigSet::thread_get_mask()?;
    let result = restore_at_signals().and_then(|()| log_in());
    mask.thread_set_mask()?;
    result
}

fn other_cluster(machine: &str) -> anyhow::Error {
    fault(
        format!("the remembered machine {machine} now belongs to another cluster"),
        "if the cluster was rebuilt, run `corediscover cluster add HOST` with one of its machines",
    )
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(ClientError::is_forbidden)
}

async fn get(link: &Link, path: &str, token: &str) -> anyhow::Result<Value> {
    let exchange = async {
        let response = link
            .send(Request::get(path).header(TOKEN_HEADER, token.as_bytes()).body(message::full(""))?)
            .await?;
        let status = response.status();
        let body = message::collect(response.into_body(), STREAM_BYTES_MAX).await?;
        let text = || String::from_utf8_lossy(&body).trim_end().to_owned();
        match status {
            StatusCode::OK => Ok(serde_json::from_slice(&body)?),
            StatusCode::BAD_GATEWAY => Err(message::error_of(&text())),
            _ => Err(ClientError::Status { code: status.as_u16(), body: text() }.into()),
        }
    };
    let result = tokio::time::timeout(REQUEST_TIME_MAX, exchange).await;
    result.ok().with_context(|| format!("the agent did not respond within {REQUEST_TIME_MAX:?}"))?
}

impl AgentTunnel {
    /// See [`Destination::token`].
    pub fn given_token(&self) -> &Secret {
        &self.router.destination.token
    }

    /// A client that sends `token`, which may be empty or [`Self::root_token`].
    pub fn client(&self, token: Secret) -> Result<Client, ClientError> {
        Client::through_socket(&self.socket, &self.machine, token)
    }
}

impl Router {
    /// Returns the agent's response, or else status 502 with the reason.
    pub(crate) async fn respond(&self, request: Request<Body>) -> Response<Body> {
        match self.send(request).await {
            Ok(response) => response.map(message::streamed),
            Err(error) => message::bad_gateway(&error),
        }
    }

    async fn send(&self, request: Request<Body>) -> anyhow::Result<Response<Incoming>> {
        let link = self.tunnel.link().await?;
        // Reads are allowed in doubt, because `status` is needed most when the cluster is broken.
        if !request.method().is_safe() && !link.is_verified.load(Ordering::Relaxed) {
            let advice = "if you are sure, select the machine with --machines instead of --cluster";
            if !self.destination.verify(&link).await.hint(advice)? {
                return Err(other_cluster(&link.machine));
            }
        }
        link.send(request).await
    }
}

/// Serves this process on a new abstract socket, and returns its path.
fn listen(router: Arc<Router>) -> anyhow::Result<PathBuf> {
    let name = format!("corediscover-{:032x}", rand::random::<u128>());
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    listener.set_nonblocking(true)?;
    spawn_thread("agent socket", move || drop(block_on_this_thread(accept(listener, router))))?;
    Ok(format!("\0{name}").into())
}

async fn accept(listener: UnixListener, router: Arc<Router>) -> anyhow::Result<!> {
    let listener = tokio::net::UnixListener::from_std(listener)?;
    let (own_id, mut connections) = (i32::try_from(std::process::id())?, JoinSet::new());
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_DELAY).await;
            continue;
        };
        // An abstract socket has no permissions, so every user can connect.
        if !socket.peer_cred().is_ok_and(|peer| peer.pid() == Some(own_id)) {
            continue;
        }
        let router = Arc::clone(&router);
        let service = service_fn(move |request: Request<Incoming>| {
            let router = Arc::clone(&router);
            async move { Ok::<_, !>(router.respond(request.map(message::streamed)).await) }
        });
        while connections.try_join_next().is_some() {}
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}
