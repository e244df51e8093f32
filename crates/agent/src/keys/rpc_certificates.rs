//! Loads the configured certificates for connections between agents.

use std::sync::Arc;

use corediscover_agent_config::{RpcTls, Settings};
use corediscover_host::hint;
use corediscover_host::tls::{self, Authorities, AutoTls, Identity, Trust};
use corediscover_raft::rpc::{Certificates, Encryption, ServerTls};
use rustls::pki_types::ServerName;

/// The result of reading the certificate files.
#[derive(Default)]
pub(crate) struct LoadedCertificates {
    certificates: Option<Certificates>,
    server_tls: ServerTls,
}

impl LoadedCertificates {
    /// Uses the certificates for all connections from now on.
    pub(crate) fn install(self, encryption: &Encryption) {
        encryption.set_certificates(self.certificates);
        encryption.set_server_tls(self.server_tls);
    }
}

/// The result is empty if no certificates are configured, or if their files are unusable and verification is off.
/// The latter is not an error because configuration management tools, such as Consul's Chef cookbook, set
/// `ca_file`, `cert_file` and `key_file` by default, even if those files do not exist.
///
/// # Errors
/// If a file cannot be used. The error names the file and the problem.
pub(crate) fn read(settings: &Settings, automatic: &Arc<AutoTls>) -> anyhow::Result<LoadedCertificates> {
    let Some(wanted) = &settings.tls.rpc else { return Ok(LoadedCertificates::default()) };
    match read_files(wanted, settings, automatic) {
        Err(error)
            if !wanted.verify_incoming
                && !wanted.verify_outgoing
                && !settings.connect.requests_certificate =>
        {
            tracing::info!(
                "not using a TLS certificate for connections between agents: {}",
                hint::causes(&error)
            );
            Ok(LoadedCertificates::default())
        }
        read => read,
    }
}

fn read_files(
    wanted: &RpcTls,
    settings: &Settings,
    automatic: &Arc<AutoTls>,
) -> anyhow::Result<LoadedCertificates> {
    let RpcTls { certificate, authorities, verify_incoming, verify_outgoing, server_name } = wanted;
    let identity = certificate.as_ref().map(|(file, key)| Identity::read(file, key)).transpose()?;
    let authorities = if authorities.is_empty() { None } else { Some(Authorities::read(authorities)?) };
    let server_name = server_name.clone().map(ServerName::try_from).transpose()?;
    let own_name = server_name.as_ref().filter(|_| settings.server);
    if (*verify_incoming || *verify_outgoing)
        && let (Some(authorities), Some(identity)) = (&authorities, &identity)
        && let Some(objection) = authorities.objection(identity, own_name)?
    {
        tracing::warn!(
            hint = "`corediscover tls cert create` creates a new certificate, and `reload` loads it",
            "other agents do not accept this machine's certificate: {objection}"
        );
    }
    // The other agents are assumed to verify servers in the same way as this one.
    let lacks_certificate = match (&authorities, &identity) {
        (Some(authorities), Some(identity)) if *verify_outgoing => {
            authorities.rejects_server(identity, server_name.as_ref())?
        }
        _ => *verify_outgoing,
    };
    let trust = match &authorities {
        Some(authorities) if *verify_outgoing && server_name.is_some() => {
            Trust::Authorities(authorities.clone())
        }
        Some(authorities) if *verify_outgoing => Trust::AnyNameOf(authorities.clone()),
        _ => Trust::Anybody,
    };
    let mut connecting = tls::connecting(trust, identity.clone())?;
    let is_automatic = settings.connect.requests_certificate;
    if is_automatic {
        Arc::make_mut(&mut connecting).client_auth_cert_resolver = automatic.clone();
    }
    let verified = authorities.filter(|_| *verify_incoming);
    let enrolling = identity.clone().map(|identity| tls::listening(identity, None)).transpose()?;
    let listening = identity
        .map(|identity| tls::listening_with(identity, verified, Some(automatic.clone())))
        .transpose()?;
    let certificates = Some(Certificates {
        enrolling,
        is_automatic,
        connecting,
        listening,
        server_name,
        verify_incoming: *verify_incoming,
        verify_outgoing: *verify_outgoing,
    });
    Ok(LoadedCertificates {
        certificates,
        server_tls: ServerTls { lacks_certificate, verifies_incoming: *verify_incoming },
    })
}
