//! The HTTP server: limits connections, logs requests, and lets downloads finish when it stops.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::architecture::Architecture;
use corediscover_host::hint::{self, WithHint as _};
use corediscover_host::runtime;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::response::respond;
use super::{Programs, Site};
use crate::model::format::Format;
use crate::model::served::missing_binary;

/// Maximum number of open connections. Further connections wait in the kernel's accept queue.
const CONNECTIONS_MAX: usize = 256;
/// Maximum size of a request head in bytes. Clients that fetch user-data send a few hundred.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of header fields in a request.
const HEADERS_MAX: usize = 64;
/// Request-header timeout.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);
/// How long sent data may remain unacknowledged before the kernel closes the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);
/// Maximum lifetime of a connection, so that slow readers cannot occupy all slots. It is enough to download
/// the 30 MB binary at 300 kbit/s; slower clients can resume with a range request.
const CONNECTION_DEADLINE: Duration = Duration::from_mins(15);
/// Grace period for downloads at shutdown. It is shorter than the overall shutdown deadline for tasks.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// Delay after a failed accept, for example when file descriptors run out, to avoid a busy loop.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// A server that has bound its address but is not yet serving requests.
pub struct Bound {
    listener: TcpListener,
    site: Arc<Site>,
    programs: Arc<Programs>,
}

impl Bound {
    /// The bound address.
    ///
    /// # Errors
    /// If the operating system cannot report the address.
    pub fn address(&self) -> anyhow::Result<SocketAddr> {
        self.listener.local_addr().context("the socket has no address")
    }
}

/// Generates all documents once to validate them, and binds the address.
///
/// # Errors
/// If the binary or the documents cannot be served, or the address is in use.
pub async fn bind(listen: SocketAddr, site: Site, programs: Programs) -> anyhow::Result<Bound> {
    // All served formats consist of units, so one check covers them.
    site.draft.network.check(Format::Units).hint("see `corediscover serve-provision --help`")?;
    site.draft
        .acme
        .check(site.draft.proxy == Some(true))
        .hint("see `corediscover serve-provision --help`")?;
    let pages = site.pages(&site.base(listen), &programs)?;
    if let Some(error) = pages.documents.first().and_then(|document| document.text.as_ref().err())
        && pages.documents.iter().all(|document| document.text.is_err())
    {
        return Err(error.clone()).hint("see `corediscover serve-provision --help`");
    }
    for document in &pages.documents {
        if let Err(error) = &document.text {
            tracing::warn!("{} is not available: {error}", document.path);
        }
    }
    let listener = TcpListener::bind(listen)
        .await
        .with_context(|| format!("cannot listen on {listen}"))
        .hint("choose another address or port with --listen; `ss -lntp` shows which program uses this one")?;
    // If the settings name their own source, the user-data does not refer to the served binaries.
    if site.draft.binary.is_none() {
        log_architectures(&programs);
    }
    Ok(Bound { listener, site: Arc::new(site), programs: Arc::new(programs) })
}

fn log_architectures(programs: &Programs) {
    if let Err(error) = programs.first().architecture() {
        tracing::warn!("all machines get the same file: {}", hint::causes(&error));
    }
    for architecture in Architecture::ALL {
        if let Some(program) = programs.of(architecture) {
            tracing::info!("{architecture} machines get {}", program.path().display());
        } else if programs.lacks(architecture) {
            tracing::info!("{}", missing_binary(architecture));
        }
    }
}

/// Serves requests until `stop` is cancelled.
///
/// # Errors
/// Never fails: errors only affect their connection.
pub async fn run(bound: Bound, stop: CancellationToken) -> anyhow::Result<()> {
    let Bound { listener, site, programs } = bound;
    let mut connections = JoinSet::new();
    loop {
        let full = connections.len() >= CONNECTIONS_MAX;
        tokio::select! {
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next() => report(ended),
            accepted = listener.accept(), if !full => match accepted {
                Ok((stream, peer)) => {
                    connections.spawn(serve(site.clone(), programs.clone(), stream, peer, stop.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_DELAY).await;
                }
            },
        }
    }
    drop(listener);
    let all = async {
        while let Some(ended) = connections.join_next().await {
            report(ended);
        }
    };
    if tokio::time::timeout(STOP_GRACE, all).await.is_err() {
        tracing::warn!("{} downloads were aborted at shutdown", connections.len());
        connections.shutdown().await;
    }
    Ok(())
}

fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a connection task panicked");
    }
}

async fn serve(
    site: Arc<Site>,
    programs: Arc<Programs>,
    stream: TcpStream,
    peer: SocketAddr,
    stop: CancellationToken,
) {
    let set = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
    let local = match set.and_then(|()| stream.local_addr()) {
        Ok(local) => local,
        Err(error) => {
            tracing::debug!(%peer, %error, "cannot set up an accepted connection");
            return;
        }
    };
    let service = service_fn(move |request| {
        let (site, programs) = (site.clone(), programs.clone());
        async move {
            let look = runtime::spawn_blocking(move || {
                let response = respond(&site, &programs, local, &request);
                tracing::info!(
                    %peer,
                    method = %request.method(),
                    path = request.uri().path(),
                    range = request.headers().get("range").and_then(|value| value.to_str().ok()),
                    status = response.status().as_u16(),
                    "handled a request"
                );
                response
            });
            // If the task panicked, the connection is closed.
            look.await
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_DEADLINE)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let all = async {
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    let Ok(ended) = tokio::time::timeout(CONNECTION_DEADLINE, all).await else {
        tracing::warn!(%peer, "closed a connection that exceeded its deadline of {CONNECTION_DEADLINE:?}");
        return;
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "a connection ended early");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::Instant;
    use tokio_util::sync::CancellationToken;

    use super::{CONNECTION_DEADLINE, Programs, Site, serve};
    use crate::model::draft::Draft;

    /// Larger than the socket buffers, so that the server has to wait for the client to read.
    const PROGRAM_BYTES: usize = 64 << 20;

    #[tokio::test(start_paused = true)]
    async fn slow_readers_are_disconnected_at_the_deadline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(PROGRAM_BYTES as u64).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listen = listener.local_addr().unwrap();
        let program = Arc::new(Programs::open(file.path().to_owned()).unwrap());
        let site = Site { url: None, draft: Draft::default(), explained: false };
        let mut client = TcpStream::connect(listen).await.unwrap();
        let (stream, peer) = listener.accept().await.unwrap();
        client.write_all(b"GET /corediscover HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let began = Instant::now();
        let place = serve(Arc::new(site), program, stream, peer, CancellationToken::new());
        let mut first = [0; 1024];
        // The paused clock of this test advances when all tasks wait.
        let (read, ()) = tokio::join!(client.read_exact(&mut first), place);
        read.unwrap();
        assert!(first.starts_with(b"HTTP/1.1 200 OK"));
        let lasted = began.elapsed();
        assert!(lasted >= CONNECTION_DEADLINE && lasted < CONNECTION_DEADLINE * 2, "{lasted:?}");
        let mut rest = Vec::new();
        // A reset also ends the connection.
        drop(client.read_to_end(&mut rest).await);
        assert!(rest.len() < PROGRAM_BYTES, "received {} bytes", rest.len());
    }
}
