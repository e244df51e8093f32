//! TLS for the HTTP API: listen addresses and certificate.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use corediscover_agent_config::Settings;
use corediscover_base::names::is_dns_label;
use corediscover_host::tls;
use corediscover_host::tls::{Authorities, AutoTls, Identity, Requirements, SharedServerConfig};
use rustls::ServerConfig;

/// The API's ALPN protocol id.
const PROTOCOL: &str = "http/1.1";

/// The HTTPS listen addresses and server configuration.
pub(crate) struct Https {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) served: SharedServerConfig,
}

impl Https {
    /// Returns `None` if no HTTPS port is configured.
    pub(crate) fn new(settings: &Settings, automatic: &Arc<AutoTls>) -> anyhow::Result<Option<Self>> {
        let Some(port) = settings.ports.https else { return Ok(None) };
        if settings.tls.certificate.is_none() && !settings.connect.requests_certificate {
            tracing::warn!(
                "HTTPS uses a temporary self-signed certificate, which no client can verify (`curl -k`, \
                 CONSUL_HTTP_SSL_VERIFY=false): set your own with cert_file and key_file"
            );
        }
        let addresses = settings.https.iter().map(|address| SocketAddr::new(*address, port)).collect();
        Ok(Some(Self { addresses, served: SharedServerConfig::new(Self::read(settings, automatic)?) }))
    }

    /// Reads the configured certificate, or generates one.
    pub(crate) fn read(settings: &Settings, automatic: &Arc<AutoTls>) -> anyhow::Result<ServerConfig> {
        let wanted = &settings.tls;
        let identity = match &wanted.certificate {
            Some((certificate, key)) => read_identity(certificate, key)?,
            None => Identity::throw_away(names(settings))?,
        };
        let authorities = wanted.client_authorities.as_deref().map(Authorities::read).transpose()?;
        let requirements = Requirements {
            authorities,
            newest_only: wanted.newest_only,
            cipher_suites: wanted.cipher_suites.clone(),
        };
        let mut config = tls::server(identity, requirements, PROTOCOL)?;
        if wanted.certificate.is_none() && settings.connect.requests_certificate {
            config.cert_resolver = automatic.clone();
        }
        Ok(config)
    }
}

/// Reads the certificate. It is served even outside its validity period: clients that do not verify still
/// work, and the clock may be wrong.
fn read_identity(certificate: &Path, key: &Path) -> anyhow::Result<Identity> {
    let identity = Identity::read(certificate, key)?;
    if let Some(reason) = identity.not_valid_at(jiff::Timestamp::now()) {
        tracing::warn!(
            file = %certificate.display(),
            hint = "check this machine's clock, or renew the certificate and run `corediscover reload`",
            "clients will reject the HTTPS certificate: it {reason}"
        );
    }
    Ok(identity)
}

/// The names and addresses that clients may use for this agent.
fn names(settings: &Settings) -> Vec<String> {
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
    names.push(settings.advertise.to_string());
    names.extend(settings.https.iter().filter(|address| !address.is_unspecified()).map(ToString::to_string));
    if settings.node_name.split('.').all(is_dns_label) {
        names.push(settings.node_name.clone());
    }
    names.sort();
    names.dedup();
    names
}
