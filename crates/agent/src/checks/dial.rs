//! Opens the connections for checks, with or without TLS. Error messages imitate Go's `net` and `tls` packages.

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

/// The ALPN protocol ID used by gRPC and `H2PING` checks.
const HTTP2: &[u8] = b"h2";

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

/// TLS client configurations for all checks. They share one copy of the system's root certificates to save
/// memory.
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

    /// Returns the TLS client configuration, with or without certificate verification.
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
            Some(tls) => self.handshake(address, stream, tls, protocol).await,
        }
    }

    async fn handshake(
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
            .map_err(|_| format!("tls: {name:?} is not a valid server name"))?;
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        match connected {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(tls_failure(&error).unwrap_or_else(|| error.to_string())),
        }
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

/// Returns Go's error message if `error` is a certificate verification failure.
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
