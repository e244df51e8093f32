//! Connections of probes, with and without TLS. Their errors are in the words of Go's `net` and `tls` packages.

use std::borrow::Cow;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_host::names;
use corediscover_host::tls::{self, Trust};
use corediscover_model::health::{Failure, ProbeTls, dial_failure};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{AgentTls, system_text};

/// The protocol that TLS negotiates for gRPC and for pings.
const HTTP2: &[u8] = b"h2";

/// An open connection.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// What will be spoken over a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// Nothing that TLS has to know.
    Any,
    Http2,
}

/// TLS of all probes. The configurations share the machine's certificates, which take memory.
pub(super) struct Dialer {
    verifying: ClientConfig,
    trusting_anybody: ClientConfig,
}

impl Dialer {
    pub(super) fn new(own: AgentTls) -> anyhow::Result<Self> {
        let trust = own.authorities.map_or(Trust::Machine, Trust::Authorities);
        Ok(Self {
            verifying: tls::client(trust, own.identity.clone())?,
            trusting_anybody: tls::client(Trust::Anybody, own.identity)?,
        })
    }

    /// The configuration of a client that verifies certificates, or does not.
    pub(super) fn tls(&self, skip_verify: bool) -> ClientConfig {
        if skip_verify { self.trusting_anybody.clone() } else { self.verifying.clone() }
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
            Some(tls) => self.shake_hands(address, stream, tls, protocol).await,
        }
    }

    async fn shake_hands(
        &self,
        address: &str,
        stream: TcpStream,
        tls: &ProbeTls,
        protocol: Protocol,
    ) -> Result<Box<dyn Stream>, String> {
        let mut config = self.tls(tls.skip_verify);
        if protocol == Protocol::Http2 {
            config.alpn_protocols = vec![HTTP2.to_vec()];
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = if tls.server_name.is_empty() { host } else { &tls.server_name };
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("tls: {name:?} cannot be the name of a server"))?;
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        match connected {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(tls_failure(&error).unwrap_or_else(|| error.to_string())),
        }
    }
}

/// The address with a host. As in Go, `:80` is on this machine.
pub(super) fn with_host(address: &str) -> Cow<'_, str> {
    if address.starts_with(':') { Cow::Owned(format!("localhost{address}")) } else { Cow::Borrowed(address) }
}

/// The addresses of `host:port`.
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

/// On failure names the first address that was tried, since a host name may have several.
async fn connect(address: &str) -> Result<TcpStream, String> {
    let found = resolve("tcp", address).await?;
    TcpStream::connect(&found[..]).await.map_err(|error| {
        let first = found.first().map_or_else(|| address.to_owned(), ToString::to_string);
        dial_failure("tcp", &first, &failure(&error))
    })
}

/// Classifies an error of the operating system.
pub(super) fn failure(error: &std::io::Error) -> Failure {
    match error.kind() {
        ErrorKind::ConnectionRefused => Failure::Refused,
        ErrorKind::TimedOut => Failure::TimedOut,
        _ => Failure::Other(format!("connect: {}", system_text(error))),
    }
}

/// The text of Go for a certificate that is refused, if this is such an error.
pub(super) fn tls_failure(error: &std::io::Error) -> Option<String> {
    let inner = error.get_ref()?;
    if let Some(wrapped) = inner.downcast_ref::<std::io::Error>() {
        return tls_failure(wrapped);
    }
    let rustls::Error::InvalidCertificate(refused) = inner.downcast_ref::<rustls::Error>()? else {
        return None;
    };
    let reason = match refused {
        CertificateError::UnknownIssuer => "certificate signed by unknown authority".to_owned(),
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            "certificate has expired or is not yet valid".to_owned()
        }
        other => other.to_string(),
    };
    Some(format!("tls: failed to verify certificate: x509: {reason}"))
}
