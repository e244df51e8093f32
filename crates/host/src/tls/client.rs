//! TLS of a client: whose certificates it trusts, and its own.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DEFAULT_VERSIONS, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, SupportedProtocolVersion,
};

use super::{Authorities, Identity, provider};
use crate::files::read_if_there;

/// Places where distributions keep trusted certificates; the first existing file is used.
const CERTIFICATE_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Which servers are trusted.
#[derive(Debug)]
pub enum Trust {
    /// Those whose certificate the machine trusts; none if it has no trusted certificates.
    Machine,
    /// Those with one of these certificates, or with one that they have signed, for the name by which they are called.
    Authorities(Authorities),
    /// The same, whatever name is in their certificate.
    AnyNameOf(Authorities),
    /// All, whatever their certificate says.
    Anybody,
    /// None: for connections without TLS. Needs no files, which a container may not have.
    Nobody,
}

/// The configuration of a client, which shows `identity` to servers that ask for a certificate.
///
/// # Errors
/// If the machine's certificates cannot be read, or `identity` does not fit together.
pub fn client(trust: Trust, identity: Option<Identity>) -> anyhow::Result<ClientConfig> {
    client_speaking(DEFAULT_VERSIONS, trust, identity)
}

/// The same for these versions of TLS.
pub(super) fn client_speaking(
    versions: &[&'static SupportedProtocolVersion],
    trust: Trust,
    identity: Option<Identity>,
) -> anyhow::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .context("cannot prepare TLS")?;
    let builder = match trust {
        Trust::Machine => builder.with_root_certificates(machines()?),
        Trust::Nobody => builder.with_root_certificates(RootCertStore::empty()),
        Trust::Anybody => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier { provider: provider(), trusted: None })),
        Trust::Authorities(authorities) => {
            builder.dangerous().with_custom_certificate_verifier(Verifier::new(authorities, true)?)
        }
        Trust::AnyNameOf(authorities) => {
            builder.dangerous().with_custom_certificate_verifier(Verifier::new(authorities, false)?)
        }
    };
    let Some(Identity { chain, key, origin }) = identity else { return Ok(builder.with_no_client_auth()) };
    builder.with_client_auth_cert(chain, key).with_context(|| format!("{origin} cannot be used together"))
}

fn machines() -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for path in CERTIFICATE_FILES {
        let Some(bytes) = read_if_there(Path::new(path))? else { continue };
        let certificates = CertificateDer::pem_slice_iter(&bytes).filter_map(Result::ok);
        let (_, ignored) = roots.add_parsable_certificates(certificates);
        if ignored > 0 {
            tracing::debug!("{ignored} certificates of {path} are not usable");
        }
        break;
    }
    Ok(roots)
}

/// Decides about the certificates of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None` trusts everybody.
    trusted: Option<Trusted>,
}

#[derive(Debug)]
struct Trusted {
    authorities: Authorities,
    /// Checks what they have signed.
    signed: Arc<WebPkiServerVerifier>,
    /// Whether the name in a certificate counts.
    names_count: bool,
}

impl Verifier {
    pub(super) fn new(authorities: Authorities, names_count: bool) -> anyhow::Result<Arc<Self>> {
        let signed = WebPkiServerVerifier::builder_with_provider(authorities.roots()?, provider());
        let signed = signed.build().context("cannot verify certificates")?;
        let trusted = Some(Trusted { authorities, signed, names_count });
        Ok(Arc::new(Self { provider: provider(), trusted }))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(Trusted { authorities: Authorities(own), signed, names_count }) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        match signed.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // The certificate itself is trusted. The check refuses it only after it has found the dates right: because no
            // authority signed it, or because it is one, as those that `openssl req -x509` makes.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if own.contains(certificate) =>
            {
                if *names_count {
                    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            // The name is looked at last, when all else is right.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !names_count => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
