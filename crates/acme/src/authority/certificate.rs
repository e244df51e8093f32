//! Reads and checks the certificates that a CA returns.

use anyhow::{Context as _, ensure};
use corediscover_catalog::acme::{Certificate, Directory, HostName};
use corediscover_host::clock;
use corediscover_host::tls::cluster_ca::public_key_of;
use instant_acme::CertificateIdentifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The identifier of RFC 9773, section 4.1.
pub(super) fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(&CertificateDer::from_pem_slice(certificate.chain.as_bytes()).ok()?).ok()
}

/// Accepts only a chain that proxies can serve, so that a working certificate is never replaced by an unusable one.
pub(super) fn accept(
    name: &HostName,
    response: &str,
    key: String,
    directory: &Directory,
) -> anyhow::Result<Certificate> {
    let chain = CertificateDer::pem_slice_iter(response.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    let parsed = chain.iter().map(|der| parse_x509_certificate(der)).collect::<Result<Vec<_>, _>>()?;
    let (_, leaf) = parsed.first().context("the response contains no certificate")?;
    let key = key.into();
    ensure!(leaf.public_key().raw == public_key_of(&key)?, "it is for another key");
    let names = leaf.subject_alternative_name()?.map(|extension| &extension.value.general_names);
    ensure!(
        names.is_some_and(|names| names.contains(&GeneralName::DNSName(name.as_str()))),
        "it is for another name"
    );
    let (not_before, not_after) =
        (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    ensure!(not_before < not_after, "it is never valid");
    // Encoding the chain again drops everything else, such as a private key (RFC 8555, section 11.4).
    let chain = chain.iter().map(|der| corediscover_host::tls::pem("CERTIFICATE", der)).collect();
    Ok(Certificate {
        chain,
        key,
        directory: directory.clone(),
        not_before,
        not_after,
        received_at: clock::now(),
    })
}
