//! TLS server configuration, which can be replaced while the server runs.

use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use rustls::crypto::CryptoProvider;
use rustls::version::TLS13;
use rustls::{CipherSuite, ServerConfig, SupportedCipherSuite};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::client_verifier::ClientVerifier;
use super::{Authorities, AutoTls, Identity, provider};

/// The requirements that a server places on its clients.
#[derive(Debug, Default)]
pub struct Requirements {
    /// If set, every client must present one of these certificates, or a certificate signed by one of them.
    pub authorities: Option<Authorities>,
    /// Whether to accept only TLS 1.3.
    pub newest_only: bool,
    /// The allowed cipher suites besides those of TLS 1.3, which are always offered; `None` for all secure
    /// suites.
    pub cipher_suites: Option<Vec<CipherSuite>>,
}

/// Looks up a cipher suite by its IANA or Go name. `None` if the suite is weak or unknown, and so never
/// offered.
pub fn cipher_suite(name: &str) -> Option<CipherSuite> {
    let is_meant = |known: &str| {
        let known = known.replacen("TLS13_", "TLS_", 1);
        known == name || known.strip_suffix("_SHA256") == Some(name)
    };
    let crypto = provider();
    let mut suites = crypto.cipher_suites.iter().map(SupportedCipherSuite::suite);
    suites.find(|suite| suite.as_str().is_some_and(is_meant))
}

/// Builds the configuration of a server for the ALPN protocol `protocol`.
///
/// # Errors
/// If the certificate and key do not match, or the list of CAs is empty.
pub fn server(
    identity: Identity,
    requirements: Requirements,
    protocol: &str,
) -> anyhow::Result<ServerConfig> {
    server_with(identity, requirements, protocol, None)
}

pub(super) fn server_with(
    identity: Identity,
    requirements: Requirements,
    protocol: &str,
    automatic: Option<Arc<AutoTls>>,
) -> anyhow::Result<ServerConfig> {
    let mut crypto = CryptoProvider::clone(&provider());
    if let Some(wanted) = &requirements.cipher_suites {
        crypto.cipher_suites.retain(|suite| suite.tls13().is_some() || wanted.contains(&suite.suite()));
    }
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto));
    let builder = if requirements.newest_only {
        builder.with_protocol_versions(&[&TLS13])
    } else {
        builder.with_safe_default_protocol_versions()
    };
    let builder = builder.context("cannot prepare TLS")?;
    let builder = match requirements.authorities {
        Some(authorities) => {
            builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(authorities, automatic)?))
        }
        None => builder.with_no_client_auth(),
    };
    let config = builder.with_single_cert(identity.chain.clone(), identity.key.clone_key());
    let mut config = config.map_err(|error| identity.unusable(error))?;
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    Ok(config)
}

/// The configuration in use; all clones share it.
#[derive(Debug, Clone)]
pub struct SharedServerConfig(Arc<ArcSwap<ServerConfig>>);

impl SharedServerConfig {
    pub fn new(config: ServerConfig) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(config)))
    }

    /// Replaces the configuration for all new connections.
    pub fn replace(&self, config: ServerConfig) {
        self.0.store(Arc::new(config));
    }

    /// Performs the TLS handshake with a client.
    ///
    /// # Errors
    /// If the client does not speak TLS, does not trust the certificate, or lacks a required client certificate.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> std::io::Result<TlsStream<S>> {
        TlsAcceptor::from(self.0.load_full()).accept(stream).await
    }
}
