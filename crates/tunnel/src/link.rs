//! The workstation's end of a link, and the replacement of a link that was lost.

use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_host::hint;
use corediscover_host::runtime::block_on_this_thread;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::http::uri::{PathAndQuery, Uri};
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::{Mutex, oneshot};

use crate::message::{self, Body, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// Pings detect a dead machine behind a jump host, where TCP's keepalives do not.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failure to connect is reported without another attempt. A client that retries must not cause a flood of logins.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// A connection to a relay. Its own thread drives it, so any runtime can send requests. Dropping it ends the relay.
pub struct Link {
    sender: SendRequest<Body>,
    /// The machine's name in the operator's list.
    pub(crate) machine: String,
    /// Whether the machine is known to belong to the selected cluster.
    pub(crate) is_verified: AtomicBool,
}

impl Link {
    /// `socket` leads to the standard input and output of a relay on `machine`.
    pub fn new(socket: UnixStream, machine: &str) -> anyhow::Result<Self> {
        socket.set_nonblocking(true)?;
        let (started, sender) = sync_channel(1);
        let drive = async move {
            let (sender, connection) = Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_local_error_reset_streams(None)
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true)
                .handshake(TokioIo::new(tokio::net::UnixStream::from_std(socket)?))
                .await?;
            started.send(sender).ok();
            Ok(connection.await?)
        };
        // The requests report a lost connection.
        spawn_thread("link", move || drop(block_on_this_thread(drive)))?;
        let sender = sender.recv().ok().with_context(|| lost(machine))?;
        Ok(Self { sender, machine: machine.to_owned(), is_verified: AtomicBool::new(false) })
    }

    /// Sends a request, of whose URI only the path and the query matter.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> anyhow::Result<Response<Incoming>> {
        let target = request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
        *request.uri_mut() =
            Uri::builder().scheme("http").authority("relay").path_and_query(target).build()?;
        *request.version_mut() = Version::HTTP_2;
        message::remove_connection_headers(request.headers_mut());
        self.sender.clone().send_request(request).await.with_context(|| lost(&self.machine))
    }
}

fn lost(machine: &str) -> String {
    format!("the SSH connection to {machine} was lost")
}

pub(crate) fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop).context("cannot start a thread")
}

enum State {
    Connected(Arc<Link>),
    Discarded,
    Failed { at: Instant, answer: String },
}

/// A link that is replaced when it is needed after its loss. Requests are never repeated.
pub(crate) struct Tunnel {
    state: Mutex<State>,
    /// Blocks until there is a new link.
    connect: Arc<dyn Fn() -> anyhow::Result<Link> + Send + Sync>,
}

impl Tunnel {
    pub(crate) fn new(
        link: Link,
        connect: impl Fn() -> anyhow::Result<Link> + Send + Sync + 'static,
    ) -> Self {
        Self { state: Mutex::new(State::Connected(Arc::new(link))), connect: Arc::new(connect) }
    }

    pub(crate) async fn link(&self) -> anyhow::Result<Arc<Link>> {
        let mut state = self.state.lock().await;
        match &*state {
            State::Connected(link) if !link.sender.is_closed() => return Ok(Arc::clone(link)),
            State::Failed { at, answer } if at.elapsed() < RETRY_DELAY => {
                return Err(message::error_of(answer));
            }
            _ => {}
        }
        // A thread of the runtime's pool would delay the command's exit until the attempt has timed out.
        let (connect, (sender, receiver)) = (Arc::clone(&self.connect), oneshot::channel());
        spawn_thread("reconnect", move || drop(sender.send(connect())))?;
        let result = receiver.await?.map(Arc::new);
        *state = match &result {
            Ok(link) => State::Connected(Arc::clone(link)),
            Err(error) => State::Failed { at: Instant::now(), answer: hint::answer(error) },
        };
        result
    }

    /// Stops using `link` for new requests, unless it has been replaced already.
    pub(crate) async fn discard(&self, link: &Arc<Link>) {
        let mut state = self.state.lock().await;
        if matches!(&*state, State::Connected(current) if Arc::ptr_eq(current, link)) {
            *state = State::Discarded;
        }
    }
}
