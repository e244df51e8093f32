//! TLS between agents. Both sides are this program, so there is one version, no session is resumed, and nothing is sent
//! before the handshake has ended.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use super::client::client_speaking;
use super::{Authorities, Identity, Requirements, Trust, server};

/// The protocol's name, without which a certificate for it could be used to lead a connection to another service.
const PROTOCOL: &str = "corediscover-rpc";

/// The configuration of an agent that connects.
///
/// # Errors
/// As [`super::client`].
pub fn connecting(trust: Trust, identity: Option<Identity>) -> anyhow::Result<Arc<ClientConfig>> {
    let mut config = client_speaking(&[&TLS13], trust, identity)?;
    config.alpn_protocols = vec![PROTOCOL.as_bytes().to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The configuration of an agent that listens. With `authorities`, only certificates that those have signed are let in.
///
/// # Errors
/// As [`super::server`].
pub fn listening(identity: Identity, authorities: Option<Authorities>) -> anyhow::Result<Arc<ServerConfig>> {
    let requirements = Requirements { authorities, newest_only: true, ..Requirements::default() };
    let mut config = server(identity, requirements, PROTOCOL)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
