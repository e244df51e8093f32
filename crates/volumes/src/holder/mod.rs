//! Serves this machine's repositories with restic's REST protocol.
//!
//! A client must present the certificate of a machine of the cluster. Every machine may read, because a restore can go to
//! any of them. Only the machine that has a set's data may add files, and none may replace or delete one.

mod files;
mod requests;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{Access, PORT};
use corediscover_host::tls::{self, Authorities, Identity, Requirements, pem};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use self::requests::Holder;
use crate::agent::Agent;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Anyone can begin a handshake, so those have a limit of their own.
const HANDSHAKES_MAX: usize = 256;
const CONNECTIONS_MAX: usize = 512;
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) async fn listen(address: IpAddr) -> anyhow::Result<TcpListener> {
    let socket = SocketAddr::new(address, PORT);
    TcpListener::bind(socket).await.with_context(|| format!("cannot listen on {socket}"))
}

/// The machines that may connect.
struct Clients {
    access: Arc<Access>,
    acceptor: TlsAcceptor,
}

impl Clients {
    fn new(identity: &Identity, access: Arc<Access>) -> anyhow::Result<Self> {
        let machines = access.peers.values().filter_map(|peer| peer.machine.as_ref());
        let authorities =
            Authorities::from_pem(&machines.map(|machine| machine.certificate.as_str()).collect::<String>())?;
        let requirements =
            Requirements { authorities: Some(authorities), newest_only: true, ..Requirements::default() };
        let config = tls::server(identity.clone(), requirements, "http/1.1")?;
        Ok(Self { access, acceptor: Arc::new(config).into() })
    }

    fn node_with(&self, certificate: &[u8]) -> Option<String> {
        let text = pem("CERTIFICATE", certificate);
        let mut peers = self.access.peers.iter();
        let found =
            peers.find(|(_, peer)| peer.machine.as_ref().is_some_and(|machine| machine.certificate == text));
        found.map(|(node, _)| node.clone())
    }
}

pub(crate) async fn serve(
    listener: TcpListener,
    identity: Identity,
    agent: Agent,
    mut access: watch::Receiver<Arc<Access>>,
) -> ! {
    let (holder, handshakes) = (Arc::new(Holder::new(agent)), Arc::new(Semaphore::new(HANDSHAKES_MAX)));
    let (mut clients, mut connections) = (None, JoinSet::new());
    access.mark_changed();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if access.has_changed().unwrap_or(false) {
            // Nobody can connect until a machine has announced its certificate.
            clients = Clients::new(&identity, access.borrow_and_update().clone()).ok().map(Arc::new);
        }
        if let (Some(clients), Ok(permit)) = (&clients, handshakes.clone().try_acquire_owned())
            && connections.len() < CONNECTIONS_MAX
        {
            connections.spawn(serve_connection(stream, permit, clients.clone(), holder.clone()));
        }
    }
}

async fn serve_connection(
    stream: TcpStream,
    handshake: OwnedSemaphorePermit,
    clients: Arc<Clients>,
    holder: Arc<Holder>,
) {
    drop(stream.set_nodelay(true));
    let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, clients.acceptor.accept(stream)).await else { return };
    drop(handshake);
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let Some(node) = certificate.and_then(|certificate| clients.node_with(certificate)) else { return };
    let (holder, node) = (&holder, &node);
    let service = service_fn(|request| async move { Ok::<_, !>(holder.respond(node, request).await) });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!("the connection from {node} has ended: {error}");
    }
}
