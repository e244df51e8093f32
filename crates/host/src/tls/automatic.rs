//! The certificates of `auto_encrypt`. They change while the agent runs, so TLS looks them up for each handshake.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use corediscover_base::cluster_ca::is_agent_uri;
use corediscover_base::secret::Secret;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;

use super::client_verifier::ClientVerifier;
use super::{Authorities, provider};

/// A client agent's current certificate, and the cluster CA with which a server verifies such certificates.
#[derive(Debug, Default)]
pub struct AutoTls {
    own: ArcSwapOption<CertifiedKey>,
    verifier: ArcSwapOption<ClientVerifier>,
}

impl AutoTls {
    /// Presents this certificate from now on. Both arguments are in PEM format.
    pub fn set_certificate(&self, certificate: &str, key: &Secret) -> anyhow::Result<()> {
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
        let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes())?;
        self.own.store(Some(Arc::new(CertifiedKey::from_der(chain, key, &provider())?)));
        Ok(())
    }

    /// Accepts the agent certificates of this CA from now on.
    pub fn set_root(&self, certificate: &str) -> anyhow::Result<()> {
        self.verifier.store(Some(Arc::new(ClientVerifier::new(Authorities::from_pem(certificate)?, None)?)));
        Ok(())
    }

    /// Whether the cluster CA has issued this certificate to an agent. Agents trust each other completely, so a
    /// service's certificate from the same CA must not pass.
    pub(super) fn accepts(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let Some(verifier) = self.verifier.load_full() else { return false };
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
        names
            .value
            .general_names
            .iter()
            .any(|name| matches!(name, GeneralName::URI(uri) if is_agent_uri(uri)))
            && verifier.verify_client_cert(certificate, &[], now).is_ok()
    }
}

impl ResolvesClientCert for AutoTls {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.own.load_full()
    }

    fn has_certs(&self) -> bool {
        self.own.load().is_some()
    }
}

impl ResolvesServerCert for AutoTls {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.own.load_full()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::cluster_ca::{ClusterCa, SigningRequest, Subject};

    use super::super::cluster_ca::{new_key, new_root, sign};
    use super::*;

    const TTL: Duration = Duration::from_hours(1);

    fn authority(key: Secret) -> ClusterCa {
        ClusterCa { root: Some(new_root(&key, "a.consul".to_owned(), TTL).unwrap().into()), key }
    }

    fn certificate(ca: &ClusterCa, subject: Subject) -> CertificateDer<'static> {
        let (datacenter, public_key) = ("dc1".to_owned(), new_key().unwrap().public.into());
        let request =
            SigningRequest { subject, datacenter, dns_names: vec![], addresses: vec![], public_key };
        CertificateDer::from_pem_slice(sign(ca, &request).unwrap().pem.as_bytes()).unwrap()
    }

    #[test]
    fn only_valid_agent_certificates_of_the_cluster_are_accepted_even_after_the_root_is_renewed() {
        let [ca, other] = [(); 2].map(|()| authority(new_key().unwrap().private));
        let agent = |ca| certificate(ca, Subject::Agent("m1".to_owned()));
        let (tls, now) = (AutoTls::default(), UnixTime::now());
        assert!(!tls.accepts(&agent(&ca), now));
        tls.set_root(&authority(ca.key.clone()).root.unwrap().certificate.pem).unwrap();
        assert!(tls.accepts(&agent(&ca), now));
        assert!(!tls.accepts(&agent(&other), now));
        assert!(
            !tls.accepts(&certificate(&ca, Subject::Service("/agent/client/dc/dc1/id/m1".to_owned())), now)
        );
        assert!(
            !tls.accepts(
                &agent(&ca),
                UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs()) + 2 * TTL)
            )
        );
    }
}
