//! Checks that a connection leads to this machine's agent, before a machine token is sent over it.
//!
//! Any user can listen on the agent's port while the agent is down. The listener must therefore belong to the
//! agent's user, and be the same socket before and after the connection is made.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use corediscover_base::installation::DATA_DIR_VARIABLE;
use corediscover_host::interfaces;
use corediscover_host::listener::{self, Socket};
use tower::{BoxError, Service};

use super::{Address, Client, ClientError};

/// An address at which this machine's agent may listen.
#[derive(Debug)]
pub(super) enum Endpoint {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl Endpoint {
    /// Returns `None` for a host name other than `localhost`, because its address can change.
    pub(super) fn of(address: &Address) -> Option<Self> {
        let (host, port) = match address {
            Address::Unix(path) => return Some(Self::Unix(path.clone())),
            Address::Http { host, port } | Address::Https { host, port } => (host, *port),
        };
        let host = if host == "localhost" { "127.0.0.1" } else { host.trim_matches(['[', ']']) };
        let ip = match host.parse::<IpAddr>().ok()?.to_canonical() {
            // The kernel connects to loopback in place of the unspecified address.
            IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            ip => ip,
        };
        Some(Self::Tcp(SocketAddr::new(ip, port)))
    }

    /// Whether the address currently belongs to this machine.
    pub(super) fn is_local(&self) -> bool {
        let Self::Tcp(address) = self else { return true };
        address.ip().is_loopback()
            || interfaces::addresses().is_ok_and(|own| own.iter().any(|(_, ip)| *ip == address.ip()))
    }

    fn listeners(&self) -> io::Result<Vec<Socket>> {
        match self {
            Self::Tcp(address) if self.is_local() => listener::at_address(*address),
            Self::Tcp(_) => Ok(Vec::new()),
            Self::Unix(path) => Ok(listener::at_path(path).into_iter().collect()),
        }
    }
}

/// The expected listener.
#[derive(Debug)]
pub(super) struct LocalAgent {
    pub(super) endpoint: Endpoint,
    /// The agent's user. A dynamic user can change when the agent restarts.
    pub(super) uid: AtomicU32,
}

impl Client {
    /// Restricts the client to a local listener of the user `uid`. Returns `None` if its address is not local.
    ///
    /// # Errors
    /// [`ClientError::Build`].
    pub fn restricted_to_local_agent(mut self, uid: u32) -> Result<Option<Self>, ClientError> {
        let Some(endpoint) = Endpoint::of(&self.address).filter(Endpoint::is_local) else { return Ok(None) };
        self.http = self.verifying_client(Arc::new(LocalAgent { endpoint, uid: AtomicU32::new(uid) }))?;
        Ok(Some(self))
    }

    /// Builds an HTTP client that connects only to `agent`.
    pub(super) fn verifying_client(&self, agent: Arc<LocalAgent>) -> Result<reqwest::Client, ClientError> {
        let mut builder = Self::builder(&self.address, rustls::ClientConfig::clone(&self.tls));
        if let Endpoint::Tcp(address) = &agent.endpoint {
            // `localhost` also resolves to ::1, where another user may listen.
            builder = builder.resolve(self.server_name.as_deref().unwrap_or("localhost"), *address);
        }
        let layer =
            tower::layer::layer_fn(move |inner| VerifyingConnector { inner, agent: Arc::clone(&agent) });
        builder.connector_layer(layer).build().map_err(ClientError::Build)
    }
}

/// The listener is not known to be the agent's.
#[derive(Debug, thiserror::Error)]
#[error(
    "this machine's ACL token was not sent, because the listener does not belong to the agent's user (UID {0}); \
     `ss -lnp` shows its process. To use another agent on purpose, pass a token, or set {DATA_DIR_VARIABLE} to \
     that agent's data directory or to the empty string"
)]
struct ForeignListener(u32);

/// A connector that returns only connections to the local agent.
#[derive(Clone)]
pub(super) struct VerifyingConnector<S> {
    pub(super) inner: S,
    pub(super) agent: Arc<LocalAgent>,
}

impl<S, R> Service<R> for VerifyingConnector<S>
where
    S: Service<R, Error = BoxError>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let agent = Arc::clone(&self.agent);
        let before = agent.endpoint.listeners();
        let connecting = self.inner.call(request);
        Box::pin(async move {
            let connection = connecting.await?;
            let (after, uid) = (agent.endpoint.listeners()?, agent.uid.load(Ordering::Relaxed));
            if after.is_empty() || after.iter().any(|socket| socket.uid != uid) {
                return Err(BoxError::from(ForeignListener(uid)));
            }
            if before? != after {
                return Err(BoxError::from("the agent started while the connection was made; try again"));
            }
            Ok(connection)
        })
    }
}
