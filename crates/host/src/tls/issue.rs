//! Generates CAs and the certificates that they sign, in the same form as Consul's `tls` command.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::identity::{certificates, private_key};
use super::unsupported::{self, Unsupported};
use super::{Authorities, Identity};
use crate::hint::{WithHint as _, fault};

/// How far certificates are backdated, to allow for clock skew.
const BACKDATED: Duration = Duration::from_hours(1);
/// Characters in a line of a PEM file.
const PEM_LINE: usize = 64;
/// The PKCS #8 header of a P-256 key: the version, and the OIDs of the algorithm and the curve.
const PKCS8_HEAD_P256: &[u8] =
    b"\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// The same for a P-384 key.
const PKCS8_HEAD_P384: &[u8] =
    b"\x02\x01\x00\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";
/// The same for an RSA key, whose algorithm has no parameters.
const PKCS8_HEAD_RSA: &[u8] = b"\x02\x01\x00\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
const DER_OCTETS: u8 = 0x04;
const DER_SEQUENCE: u8 = 0x30;

/// A certificate and its private key, PEM-encoded.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

/// The parameters of a certificate to issue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The common name.
    pub name: String,
    /// The DNS names that the certificate is valid for.
    pub names: Vec<String>,
    /// The IP addresses that the certificate is valid for.
    pub addresses: Vec<IpAddr>,
    /// The validity period in days.
    pub days: u32,
}

/// A CA that signs certificates.
pub struct Authority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

/// Generates a CA. If `domains` is not empty, name constraints restrict the CA to those domains.
///
/// # Errors
/// If a name is not valid in a certificate.
pub fn new_authority(name: &str, days: u32, domains: &[String]) -> anyhow::Result<Issued> {
    let mut wanted = lasting(days)?;
    wanted.distinguished_name = named(name);
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    wanted.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    wanted.use_authority_key_identifier_extension = true;
    if !domains.is_empty() {
        let permitted_subtrees = domains.iter().cloned().map(GeneralSubtree::DnsName).collect();
        wanted.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot generate a private key")?;
    let made = wanted.self_signed(&key).context("cannot generate the CA certificate")?;
    Ok(issued(made.der(), &key))
}

impl Authority {
    /// Reads a CA from its PEM files.
    ///
    /// # Errors
    /// If a file is unreadable or invalid; the error names the file and the problem.
    pub fn read(certificate: &Path, key: &Path) -> anyhow::Result<Self> {
        let own = certificates(certificate)?.swap_remove(0);
        let pair = key_pair(&private_key(key)?);
        if pair.is_err()
            && let Some(Unsupported { cause, fix }) = unsupported::key(&own)
        {
            return Err(fault(format!("the CA certificate {} {cause}", certificate.display()), fix));
        }
        let pair = pair
            .with_context(|| format!("the private key {} has an unsupported format", key.display()))
            .hint(format!("convert it with `openssl pkey -in {} -out NEW`", key.display()))?;
        let issuer = Issuer::from_ca_cert_der(&own, pair)
            .with_context(|| format!("{} cannot be used as a CA certificate", certificate.display()))?;
        Ok(Self { certificate: own, issuer })
    }

    /// Issues a certificate for both server and client authentication.
    ///
    /// # Errors
    /// If a name is not valid in a certificate, or this CA may not sign it.
    pub fn sign(&self, wanted: &CertificateRequest) -> anyhow::Result<Issued> {
        let mut params = lasting(wanted.days)?;
        params.distinguished_name = named(&wanted.name);
        for name in &wanted.names {
            let text = Ia5String::try_from(name.as_str());
            let text = text.with_context(|| format!("`{name}` is not a DNS name"))?;
            params.subject_alt_names.push(SanType::DnsName(text));
        }
        params.subject_alt_names.extend(wanted.addresses.iter().copied().map(SanType::IpAddress));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot generate a private key")?;
        let made = params.signed_by(&key, &self.issuer).context("cannot generate the certificate")?;
        self.verify(made.der(), &key)?;
        Ok(issued(made.der(), &key))
    }

    /// Checks that peers that trust this CA will accept the certificate. They will not if the CA's private
    /// key does not match, the CA has expired, or its name constraints exclude the names.
    fn verify(&self, made: &CertificateDer<'static>, key: &KeyPair) -> anyhow::Result<()> {
        let identity = Identity {
            chain: vec![made.clone()],
            key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            origin: String::new(),
        };
        match Authorities(vec![self.certificate.clone()]).objection(&identity, None)? {
            None => Ok(()),
            Some(objection) => Err(fault(
                format!("peers that trust this CA would not accept the certificate: {objection}"),
                "use the CA's own private key, and only names that the CA may sign",
            )),
        }
    }
}

/// Parameters for a certificate that is valid for `days` from now.
pub(super) fn lasting(days: u32) -> anyhow::Result<CertificateParams> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("this machine's clock is wrong")?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(now.as_secs());
    let mut params = CertificateParams::default();
    params.not_before = now - BACKDATED;
    params.not_after = now + Duration::from_secs(u64::from(days) * 24 * 60 * 60);
    Ok(params)
}

pub(super) fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Parses a CA's private key. Consul writes SEC1 keys and cfssl also PKCS #1 keys, which rcgen reads only after
/// conversion to PKCS #8.
fn key_pair(key: &PrivateKeyDer<'static>) -> Result<KeyPair, rcgen::Error> {
    let converted = |head: &[u8]| {
        let content = [head, &der(DER_OCTETS, key.secret_der())].concat();
        KeyPair::try_from(&PrivatePkcs8KeyDer::from(der(DER_SEQUENCE, &content)))
    };
    match key {
        PrivateKeyDer::Sec1(_) => converted(PKCS8_HEAD_P256).or_else(|_| converted(PKCS8_HEAD_P384)),
        PrivateKeyDer::Pkcs1(_) => converted(PKCS8_HEAD_RSA),
        _ => KeyPair::try_from(key),
    }
}

/// Encodes a DER tag, length and value.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let zeros = length.iter().take_while(|byte| **byte == 0).count();
    let length = &length[zeros.min(length.len() - 1)..];
    let mut bytes = vec![tag];
    if content.len() >= 0x80 {
        bytes.push(0x80 | u8::try_from(length.len()).expect("a usize has at most 8 bytes"));
    }
    bytes.extend_from_slice(length);
    bytes.extend_from_slice(content);
    bytes
}

fn issued(certificate: &CertificateDer<'_>, key: &KeyPair) -> Issued {
    Issued { certificate: pem("CERTIFICATE", certificate), key: pem("PRIVATE KEY", key.serialized_der()) }
}

pub fn pem(label: &str, bytes: &[u8]) -> String {
    let text: Vec<char> = STANDARD.encode(bytes).chars().collect();
    let lines: Vec<String> = text.chunks(PEM_LINE).map(|line| line.iter().collect()).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{Authority, CertificateRequest, Issued, new_authority, pem, private_key};
    use crate::files::{MODE_PRIVATE, write_atomic};
    use crate::hint::report;
    use crate::tls::{Authorities, Identity};

    /// Length of a P-256 key with its public key, without the name of the curve.
    const SEC1_BYTES: usize = 109;

    /// Writes both files; returns their paths.
    fn write(dir: &Path, name: &str, issued: &Issued) -> (PathBuf, PathBuf) {
        let (certificate, key) = (dir.join(format!("{name}.pem")), dir.join(format!("{name}-key.pem")));
        write_atomic(&certificate, issued.certificate.as_bytes(), MODE_PRIVATE).unwrap();
        write_atomic(&key, issued.key.as_bytes(), MODE_PRIVATE).unwrap();
        (certificate, key)
    }

    fn wanted(names: &[&str]) -> CertificateRequest {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let addresses = vec!["127.0.0.1".parse().unwrap()];
        CertificateRequest { name: "server.dc1.consul".to_owned(), names, addresses, days: 365 }
    }

    #[test]
    fn issued_certificate_is_valid_only_for_its_names_and_ca() {
        let dir = tempfile::tempdir().unwrap();
        let (certificate, key) = write(dir.path(), "ca", &new_authority("Test CA", 30, &[]).unwrap());
        let signed =
            Authority::read(&certificate, &key).unwrap().sign(&wanted(&["server.dc1.consul"])).unwrap();
        let (own, own_key) = write(dir.path(), "own", &signed);
        let identity = Identity::read(&own, &own_key).unwrap();
        let authorities = Authorities::read(std::slice::from_ref(&certificate)).unwrap();
        for (name, fits) in [("server.dc1.consul", true), ("127.0.0.1", true), ("server.dc2.consul", false)] {
            let objection = authorities.objection(&identity, Some(&name.try_into().unwrap())).unwrap();
            assert_eq!(objection.is_none(), fits, "{name}: {objection:?}");
        }
        let other = write(dir.path(), "other", &new_authority("Test CA", 30, &[]).unwrap()).0;
        assert!(Authorities::read(&[other]).unwrap().objection(&identity, None).unwrap().is_some());
    }

    #[test]
    fn ca_does_not_issue_certificates_that_peers_would_reject() {
        let dir = tempfile::tempdir().unwrap();
        let domains = ["consul".to_owned(), "localhost".to_owned()];
        let (certificate, key) = write(dir.path(), "ca", &new_authority("A", 30, &domains).unwrap());
        let (_, other_key) = write(dir.path(), "other", &new_authority("A", 30, &[]).unwrap());
        let authority = Authority::read(&certificate, &key).unwrap();
        authority.sign(&wanted(&["server.dc1.consul", "localhost"])).unwrap();
        let refused = authority.sign(&wanted(&["www.example.org"])).err().unwrap();
        assert!(report(&refused).contains("would not accept"), "{refused:#}");
        let wrong = Authority::read(&certificate, &other_key).unwrap().sign(&wanted(&["localhost"]));
        assert!(report(&wrong.err().unwrap()).contains("the CA's own private key"));
    }

    #[test]
    fn ca_with_a_consul_sec1_key_can_sign() {
        let dir = tempfile::tempdir().unwrap();
        let (certificate, key) = write(dir.path(), "ca", &new_authority("A", 30, &[]).unwrap());
        let newer = private_key(&key).unwrap();
        // The SEC1 encoding is a suffix of the PKCS #8 encoding.
        let (_, older) = newer.secret_der().split_last_chunk::<SEC1_BYTES>().unwrap();
        write_atomic(&key, pem("EC PRIVATE KEY", older).as_bytes(), MODE_PRIVATE).unwrap();
        Authority::read(&certificate, &key).unwrap().sign(&wanted(&["server.dc1.consul"])).unwrap();
    }
}
