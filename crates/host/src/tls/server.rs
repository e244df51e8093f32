//! TLS of a server. Its configuration can be replaced while it runs.

use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{CipherSuite, ServerConfig, SupportedCipherSuite};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{Authorities, Identity, provider};

/// What a server requires of its clients.
#[derive(Debug, Default)]
pub struct Requirements {
    /// Every client needs a certificate that one of these authorities has signed.
    pub authorities: Option<Authorities>,
    /// TLS 1.3 and no earlier version.
    pub newest_only: bool,
    /// The only cipher suites beside those of TLS 1.3, which are always offered; `None` for all good ones.
    pub cipher_suites: Option<Vec<CipherSuite>>,
}

/// The cipher suite with this name, as the IANA or Go spells it. `None` for one that is never offered, because it is weak or
/// unknown.
pub fn cipher_suite(name: &str) -> Option<CipherSuite> {
    let is_meant = |known: &str| {
        let known = known.replacen("TLS13_", "TLS_", 1);
        known == name || known.strip_suffix("_SHA256") == Some(name)
    };
    let crypto = provider();
    let mut suites = crypto.cipher_suites.iter().map(SupportedCipherSuite::suite);
    suites.find(|suite| suite.as_str().is_some_and(is_meant))
}

/// The configuration of a server that speaks `protocol` (its name in ALPN).
///
/// # Errors
/// If certificate and key do not belong together, or there is no authority.
pub fn server(
    identity: Identity,
    requirements: Requirements,
    protocol: &str,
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
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities.roots()?, provider());
            builder
                .with_client_cert_verifier(verifier.build().context("cannot verify certificates of clients")?)
        }
        None => builder.with_no_client_auth(),
    };
    let Identity { chain, key, origin } = identity;
    let mut config =
        builder.with_single_cert(chain, key).with_context(|| format!("{origin} cannot be used together"))?;
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    Ok(config)
}

/// The configuration in use; all clones share it.
#[derive(Debug, Clone)]
pub struct Served(Arc<ArcSwap<ServerConfig>>);

impl Served {
    /// Begins with this configuration.
    pub fn new(config: ServerConfig) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(config)))
    }

    /// Uses another configuration for all connections from now on.
    pub fn replace(&self, config: ServerConfig) {
        self.0.store(Arc::new(config));
    }

    /// The handshake with a client that has connected.
    ///
    /// # Errors
    /// If the client does not speak TLS, does not trust the certificate, or has none although it needs one.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> std::io::Result<TlsStream<S>> {
        TlsAcceptor::from(self.0.load_full()).accept(stream).await
    }
}
