//! TLS between agents. Both sides are this program, so only TLS 1.3 is used, sessions are never resumed, and
//! no data is sent before the handshake completes.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use super::client::client_speaking;
use super::server::server_with;
use super::{Authorities, AutoTls, Identity, Requirements, Trust};

/// The ALPN protocol name. It prevents redirecting a connection to another service that uses the same
/// certificate.
const PROTOCOL: &str = "corediscover-rpc";

/// The TLS configuration for an agent's outgoing connections.
///
/// # Errors
/// As [`super::client()`].
pub fn connecting(trust: Trust, identity: Option<Identity>) -> anyhow::Result<Arc<ClientConfig>> {
    let mut config = client_speaking(&[&TLS13], trust, identity)?;
    config.alpn_protocols = vec![PROTOCOL.as_bytes().to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The TLS configuration for an agent's incoming connections. With `authorities`, clients must present a
/// certificate signed by one of them.
///
/// # Errors
/// As [`super::server()`].
pub fn listening(identity: Identity, authorities: Option<Authorities>) -> anyhow::Result<Arc<ServerConfig>> {
    listening_with(identity, authorities, None)
}

/// Like [`listening`], but also accepts the clients whose certificates `automatic` verifies.
pub fn listening_with(
    identity: Identity,
    authorities: Option<Authorities>,
    automatic: Option<Arc<AutoTls>>,
) -> anyhow::Result<Arc<ServerConfig>> {
    let requirements = Requirements { authorities, newest_only: true, ..Requirements::default() };
    let mut config = server_with(identity, requirements, PROTOCOL, automatic)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
