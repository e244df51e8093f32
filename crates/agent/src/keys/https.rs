//! TLS of the HTTP API: where it listens, and with which certificate.

use std::net::SocketAddr;
use std::path::Path;

use corediscover_host::tls::{self, Authorities, Identity, Requirements, Served};
use corediscover_model::names::is_dns_label;
use rustls::ServerConfig;

use crate::config::Settings;

/// The protocol of the API, as TLS names it.
const PROTOCOL: &str = "http/1.1";

/// HTTPS as it is served.
pub(crate) struct Https {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) served: Served,
}

impl Https {
    /// `None` without a port for HTTPS.
    pub(crate) fn new(settings: &Settings) -> anyhow::Result<Option<Self>> {
        let Some(port) = settings.ports.https else { return Ok(None) };
        if settings.tls.certificate.is_none() {
            tracing::warn!(
                "HTTPS uses a certificate made just now, which no client can verify (`curl -k`, \
                 CONSUL_HTTP_SSL_VERIFY=false): name your own with cert_file and key_file"
            );
        }
        let addresses = settings.https.iter().map(|address| SocketAddr::new(*address, port)).collect();
        Ok(Some(Self { addresses, served: Served::new(Self::read(settings)?) }))
    }

    /// Reads the certificates that the settings name, or makes one.
    pub(crate) fn read(settings: &Settings) -> anyhow::Result<ServerConfig> {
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
        tls::server(identity, requirements, PROTOCOL)
    }
}

/// A certificate that is not valid now is served all the same: clients that do not verify still work, and the clock may be wrong.
fn read_identity(certificate: &Path, key: &Path) -> anyhow::Result<Identity> {
    let identity = Identity::read(certificate, key)?;
    if let Some(reason) = identity.not_valid_at(jiff::Timestamp::now()) {
        tracing::warn!(
            file = %certificate.display(),
            hint = "check this machine's clock, or renew the certificate and run `corediscover reload`",
            "clients refuse the certificate for HTTPS: it {reason}"
        );
    }
    Ok(identity)
}

/// By what clients call this agent.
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
