//! Opens the connections for checks, with or without TLS. Error messages imitate Go's `net` and `tls` packages.

use std::borrow::Cow;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_catalog::health::{Failure, ProbeTls, dial_failure};
use corediscover_host::names;
use corediscover_host::tls::{CheckClient, CheckHandshake};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::{AgentTls, system_text};

/// An open connection, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The application protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// No ALPN protocol is negotiated.
    Any,
    Http2,
}

/// Opens the connections of all checks, which share one copy of the trusted certificates.
pub(super) struct Dialer {
    tls: CheckClient,
}

impl Dialer {
    pub(super) fn new(own: AgentTls) -> anyhow::Result<Self> {
        Ok(Self { tls: CheckClient::new(own.authorities, own.identity)? })
    }

    /// Connects to `host:port`.
    pub(super) async fn connect(
        &self,
        address: &str,
        tls: Option<&ProbeTls>,
        protocol: Protocol,
        timeout: Duration,
    ) -> Result<Box<dyn Stream>, String> {
        let connected = tokio::time::timeout(timeout, self.open(address, tls, protocol)).await;
        connected.unwrap_or_else(|_| Err(dial_failure("tcp", address, &Failure::TimedOut)))
    }

    async fn open(
        &self,
        address: &str,
        tls: Option<&ProbeTls>,
        protocol: Protocol,
    ) -> Result<Box<dyn Stream>, String> {
        let stream = connect(address).await?;
        match tls {
            None => Ok(Box::new(stream)),
            Some(tls) => self.handshake(address, stream, tls, protocol).await,
        }
    }

    /// Starts TLS on a connection to `host:port`.
    pub(super) async fn handshake(
        &self,
        address: &str,
        stream: TcpStream,
        tls: &ProbeTls,
        protocol: Protocol,
    ) -> Result<Box<dyn Stream>, String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let server_name = if tls.server_name.is_empty() { host } else { &tls.server_name };
        let handshake =
            CheckHandshake { server_name, skip_verify: tls.skip_verify, http2: protocol == Protocol::Http2 };
        let stream = self.tls.connect(stream, handshake).await?;
        Ok(Box::new(stream))
    }
}

/// Adds `localhost` to an address without a host, such as `:80`, as Go does.
pub(super) fn with_host(address: &str) -> Cow<'_, str> {
    if address.starts_with(':') { Cow::Owned(format!("localhost{address}")) } else { Cow::Borrowed(address) }
}

/// Resolves `host:port`.
pub(super) async fn resolve(network: &str, address: &str) -> Result<Vec<SocketAddr>, String> {
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if !has_port {
        return Err(dial_failure(network, address, &Failure::MissingPort));
    }
    names::resolve_address(&with_host(address)).await.map_err(|error| {
        tracing::debug!("cannot resolve {address}: {error}");
        dial_failure(network, address, &Failure::NoSuchHost)
    })
}

/// A host name may resolve to several addresses; the error names the first.
async fn connect(address: &str) -> Result<TcpStream, String> {
    let found = resolve("tcp", address).await?;
    TcpStream::connect(&found[..]).await.map_err(|error| {
        let first = found.first().map_or_else(|| address.to_owned(), ToString::to_string);
        dial_failure("tcp", &first, &failure(&error))
    })
}

/// Converts an OS error from `connect` to a `Failure`.
pub(super) fn failure(error: &std::io::Error) -> Failure {
    match error.kind() {
        ErrorKind::ConnectionRefused => Failure::Refused,
        ErrorKind::TimedOut => Failure::TimedOut,
        _ => Failure::Other(format!("connect: {}", system_text(error))),
    }
}
