//! Creates the cluster CA, and signs certificates with it.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::cluster_ca::{
    CaRoot, ClusterCa, Intermediate, SignedCertificate, SigningRequest, Subject,
};
use corediscover_base::secret::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::issue::{lasting, named, pem};

/// Ten years, as in Consul.
const ROOT_LIFETIME: Duration = Duration::from_hours(87_600);
/// Three years. An intermediate is renewed halfway, so it outlasts a certificate with the longest `leaf_cert_ttl`.
const INTERMEDIATE_LIFETIME: Duration = Duration::from_hours(26_280);
/// Maximum length of a common name (RFC 5280).
const COMMON_NAME_MAX: usize = 64;
/// A reserved name (RFC 6761). Without any DNS name, OpenSSL would take the common name for a host name.
const NO_HOST: &str = "no-dns-name.invalid";

/// A new key pair.
pub struct NewKey {
    /// In PEM format.
    pub private: Secret,
    /// A DER-encoded `SubjectPublicKeyInfo`.
    pub public: Vec<u8>,
}

pub fn new_key() -> anyhow::Result<NewKey> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot generate a private key")?;
    Ok(NewKey {
        private: pem("PRIVATE KEY", key.serialized_der()).into(),
        public: key.subject_public_key_info(),
    })
}

/// Creates a root certificate. Roots with the same key and trust domain verify the same certificates.
pub fn new_root(key: &Secret, trust_domain: String, leaf_ttl: Duration) -> anyhow::Result<CaRoot> {
    let (mut params, mut certificate) =
        prepare(&trust_domain, format!("spiffe://{trust_domain}"), ROOT_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages.extend([KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign]);
    let signed = params.self_signed(&key_pair(key)?).context("cannot generate the CA certificate")?;
    certificate.pem = pem("CERTIFICATE", signed.der());
    let id = colon_hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, signed.der()).as_ref());
    Ok(CaRoot { id, trust_domain, certificate, leaf_ttl, intermediate: None })
}

/// Whether the root's path length permits an intermediate. The roots of release 0.3 do not permit one.
pub fn permits_intermediate(root: &CaRoot) -> anyhow::Result<bool> {
    let der = CertificateDer::from_pem_slice(root.certificate.pem.as_bytes())?;
    let (_, parsed) =
        x509_parser::parse_x509_certificate(&der).ok().context("the root certificate is invalid")?;
    let constraints = parsed.basic_constraints().ok().flatten();
    Ok(constraints.is_some_and(|found| found.value.path_len_constraint != Some(0)))
}

/// The DER-encoded `SubjectPublicKeyInfo` of a private key.
pub fn public_key_of(key: &Secret) -> anyhow::Result<Vec<u8>> {
    Ok(key_pair(key)?.subject_public_key_info())
}

/// Signs the CA of a secondary datacenter, whose own trust domain is `name`. The caller must have authorized this.
pub fn sign_intermediate(ca: &ClusterCa, name: &str, public_key: &[u8]) -> anyhow::Result<Intermediate> {
    let root = ca.root.as_ref().context("the cluster has no CA yet")?;
    let (mut params, mut certificate) = prepare(name, root.certificate.uri.clone(), INTERMEDIATE_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages.extend([KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign]);
    certificate.pem = signed_pem(&params, public_key, root, &ca.key)?;
    Ok(Intermediate { root: CaRoot { intermediate: None, ..CaRoot::clone(root) }, certificate })
}

/// Signs a certificate for both server and client authentication. The caller must have authorized the request.
pub fn sign(ca: &ClusterCa, request: &SigningRequest) -> anyhow::Result<SignedCertificate> {
    let root = ca.root.as_ref().context("the cluster has no CA yet")?;
    let name = common_name(&request.subject);
    // An agent's certificate is only for the servers of its own datacenter.
    let intermediate =
        root.intermediate.as_deref().filter(|_| matches!(request.subject, Subject::Service(_)));
    let trust_domain =
        intermediate.map_or(&root.trust_domain, |intermediate| &intermediate.root.trust_domain);
    let (mut params, mut certificate) = prepare(&name, request.uri(trust_domain), root.leaf_ttl)?;
    if request.dns_names.is_empty() {
        params.subject_alt_names.push(SanType::DnsName(NO_HOST.try_into()?));
    }
    for name in &request.dns_names {
        let valid = name.as_str().try_into().with_context(|| format!("{name:?} is not a DNS name"))?;
        params.subject_alt_names.push(SanType::DnsName(valid));
    }
    params.subject_alt_names.extend(request.addresses.iter().copied().map(SanType::IpAddress));
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    certificate.pem = signed_pem(&params, &request.public_key, root, &ca.key)?;
    if let Some(intermediate) = intermediate {
        certificate.pem.push_str(&intermediate.certificate.pem);
    }
    Ok(certificate)
}

fn signed_pem(
    params: &CertificateParams,
    public_key: &[u8],
    root: &CaRoot,
    key: &Secret,
) -> anyhow::Result<String> {
    let public_key = SubjectPublicKeyInfo::from_der(public_key).context("the public key is invalid")?;
    let root = CertificateDer::from_pem_slice(root.certificate.pem.as_bytes())?;
    let issuer = Issuer::from_ca_cert_der(&root, key_pair(key)?)?;
    Ok(pem("CERTIFICATE", params.signed_by(&public_key, &issuer)?.der()))
}

/// Some programs identify a peer by its common name alone. A service's name is therefore replaced with a hash if it
/// could pass for a domain name, a wildcard or an address, or if truncating it would give another service's name.
fn common_name(subject: &Subject) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match subject {
        Subject::Service(name) if name.len() > COMMON_NAME_MAX || !name.bytes().all(is_plain) => {
            format!("service {}", colon_hex(&digest(&SHA256, name.as_bytes()).as_ref()[..16]))
        }
        Subject::Agent(name) | Subject::Service(name) => name.clone(),
    }
}

/// The time from signing to renewal: 60 to 90 % of the lifetime, as in Consul, so that holders do not renew together.
pub fn renewal_delay(certificate: &SignedCertificate) -> Duration {
    certificate.lifetime.mul_f64(rand::random_range(0.6..0.9))
}

/// Formats bytes as `0a:1b:2c`.
pub fn colon_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Returns the common parameters, and their description without the PEM text.
fn prepare(
    name: &str,
    uri: String,
    lifetime: Duration,
) -> anyhow::Result<(CertificateParams, SignedCertificate)> {
    let serial = rand::random_range(1 << 62..1_u64 << 63);
    let mut params = lasting(0)?;
    params.not_after += lifetime;
    params.serial_number = Some(serial.into());
    params.distinguished_name = named(&name.chars().take(COMMON_NAME_MAX).collect::<String>());
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into()?)];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let (not_before, not_after) = (params.not_before.unix_timestamp(), params.not_after.unix_timestamp());
    Ok((params, SignedCertificate { pem: String::new(), serial, uri, not_before, not_after, lifetime }))
}

fn key_pair(key: &Secret) -> anyhow::Result<KeyPair> {
    Ok(KeyPair::try_from(&PrivateKeyDer::from_pem_slice(key.expose().as_bytes())?)?)
}
