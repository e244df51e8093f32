//! Verifies the certificates that clients present to this program's servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::unsupported::{self, Unsupported};
use super::{Authorities, AutoTls, provider};

/// Accepts a certificate that one of the authorities has signed, or that is one of them.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    authorities: Authorities,
    signed: Arc<dyn ClientCertVerifier>,
    /// Also accepts agents with a certificate from the cluster CA.
    automatic: Option<Arc<AutoTls>>,
    /// Anyone can connect, so an unsupported certificate is logged only once for each configuration.
    has_warned: AtomicBool,
}

impl ClientVerifier {
    pub(super) fn new(authorities: Authorities, automatic: Option<Arc<AutoTls>>) -> anyhow::Result<Self> {
        let signed = WebPkiClientVerifier::builder_with_provider(authorities.roots()?, provider());
        let signed = signed.build().context("cannot verify client certificates")?;
        Ok(Self { authorities, signed, automatic, has_warned: AtomicBool::new(false) })
    }
}

/// Whether the extended key usage, if there is one, allows client authentication.
fn is_for_clients(certificate: &[u8]) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(usage) = parsed.extended_key_usage() else { return false };
    usage.is_none_or(|usage| usage.value.client_auth || usage.value.any)
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.automatic.as_ref().is_some_and(|automatic| automatic.accepts(certificate, now)) {
            return Ok(ClientCertVerified::assertion());
        }
        let error = match self.signed.verify_client_cert(certificate, intermediates, now) {
            Ok(verified) => return Ok(verified),
            Err(error) => error,
        };
        if let Some(Unsupported { cause, fix }) = unsupported::version(certificate) {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(hint = fix, "rejected a TLS client whose certificate {cause}");
            }
            return Err(unsupported::explain(error, certificate));
        }
        // webpki checks the validity period before it rejects an unknown issuer or a CA certificate (as from
        // `openssl req -x509`), but it may not have reached the key usage.
        let is_valid = matches!(
            error,
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_))
        );
        if !is_valid || !self.authorities.0.iter().any(|own| own[..] == certificate[..]) {
            return Err(error);
        }
        if is_for_clients(certificate) {
            Ok(ClientCertVerified::assertion())
        } else {
            Err(Error::InvalidCertificate(CertificateError::InvalidPurpose))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}
