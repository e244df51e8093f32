//! Certificates and private keys, read from PEM files or generated for one run.

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_base::text;
use jiff::Timestamp;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use x509_parser::time::ASN1Time;

use super::client::Verifier;
use super::unsupported::{self, Unsupported};
use crate::bounded;
use crate::hint::{WithHint as _, fault};

/// The mode bit that makes a file world-readable.
const OTHERS_READ: u32 = 0o004;

/// A certificate with its chain, and its private key.
pub struct Identity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// Describes the source of the certificate and key, for messages.
    pub(super) origin: String,
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self { chain: self.chain.clone(), key: self.key.clone_key(), origin: self.origin.clone() }
    }
}

impl Identity {
    /// Reads the certificate and key from PEM files. Logs a warning if the key is world-readable.
    ///
    /// # Errors
    /// If a file is unreadable or invalid; the error names the file and the problem.
    pub fn read(certificate: &Path, key: &Path) -> anyhow::Result<Self> {
        let origin =
            format!("the certificate {} and the private key {}", certificate.display(), key.display());
        Ok(Self { chain: certificates(certificate)?, key: private_key(key)?, origin })
    }

    /// Generates a self-signed certificate for these DNS names and IP addresses.
    ///
    /// # Errors
    /// If a name is not valid in a certificate.
    pub fn throw_away(names: Vec<String>) -> anyhow::Result<Self> {
        let made = || -> Result<_, rcgen::Error> {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let certificate = rcgen::CertificateParams::new(names)?.self_signed(&key)?;
            Ok((certificate.der().clone(), key.serialize_der()))
        };
        let (certificate, key) = made().context("cannot generate a certificate")?;
        let origin = "the certificate generated at startup".to_owned();
        Ok(Self { chain: vec![certificate], key: PrivatePkcs8KeyDer::from(key).into(), origin })
    }

    /// Explains why rustls has rejected this certificate and key.
    pub(super) fn unusable(&self, error: Error) -> anyhow::Error {
        let origin = &self.origin;
        match self.chain.first().and_then(|own| unsupported::key(own).or_else(|| unsupported::version(own))) {
            Some(Unsupported { cause, fix }) => {
                fault(format!("cannot use {origin}: the certificate {cause}"), fix)
            }
            None => anyhow::Error::new(error).context(format!("{origin} cannot be used together")),
        }
    }

    /// Returns why the certificate is not valid at `now` (`expired at …` or `is not valid before …`); `None`
    /// if it is valid.
    pub fn not_valid_at(&self, now: Timestamp) -> Option<String> {
        let (_, certificate) = x509_parser::parse_x509_certificate(self.chain.first()?).ok()?;
        let time = |time: ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        let validity = certificate.validity();
        let expired = time(validity.not_after).filter(|end| *end < now);
        let early = time(validity.not_before).filter(|begin| now < *begin);
        let expired = expired.map(|end| format!("expired at {end}"));
        expired.or(early.map(|begin| format!("is not valid before {begin}")))
    }
}

/// Trusted CA certificates.
#[derive(Debug, Clone)]
pub struct Authorities(pub(super) Vec<CertificateDer<'static>>);

impl Authorities {
    /// Parses PEM certificates.
    ///
    /// # Errors
    /// If `text` is damaged or has no certificate.
    pub fn from_pem(text: &str) -> anyhow::Result<Self> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.trim().as_bytes()).collect();
        let found = found.ok().filter(|found| !found.is_empty());
        found.map(Self).context("the CA certificate is invalid; pass the content of a PEM file, not its name")
    }

    /// Reads these PEM files, and all files in these directories.
    ///
    /// # Errors
    /// If a file cannot be read or has no certificate; the error names the file.
    pub fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut found = Vec::new();
        for path in paths {
            for file in files(path)? {
                found.extend(certificates(&file)?);
            }
        }
        Ok(Self(found))
    }

    /// Returns why a peer that trusts these CAs would reject the certificate, or `None` if it would accept
    /// it. If `name` is given, the certificate must be valid for it.
    ///
    /// # Errors
    /// If a CA certificate cannot be used.
    pub fn objection(
        &self,
        identity: &Identity,
        name: Option<&ServerName<'static>>,
    ) -> anyhow::Result<Option<String>> {
        Ok(match self.server_error(identity, name)? {
            // A client-only certificate is fine here, although it fails verification as a server certificate.
            None | Some(Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. })) => None,
            Some(error) => Some(error.to_string()),
        })
    }

    /// Whether a peer that trusts these CAs will always reject the certificate from a server with this name.
    ///
    /// # Errors
    /// If a CA certificate cannot be used.
    pub fn rejects_server(
        &self,
        identity: &Identity,
        name: Option<&ServerName<'static>>,
    ) -> anyhow::Result<bool> {
        Ok(!matches!(
            self.server_error(identity, name)?,
            // A machine's clock may be behind just after it has booted.
            None | Some(Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }))
        ))
    }

    fn server_error(
        &self,
        identity: &Identity,
        name: Option<&ServerName<'static>>,
    ) -> anyhow::Result<Option<Error>> {
        let verifier = Verifier::new(self.clone(), name.is_some())?;
        let any_name = ServerName::from(Ipv4Addr::LOCALHOST);
        let Some((own, between)) = identity.chain.split_first() else { return Ok(None) };
        Ok(verifier.verify_server_cert(own, between, name.unwrap_or(&any_name), &[], UnixTime::now()).err())
    }

    pub(super) fn roots(&self) -> anyhow::Result<Arc<RootCertStore>> {
        let mut roots = RootCertStore::empty();
        for certificate in &self.0 {
            roots.add(certificate.clone()).context("cannot use a CA certificate")?;
        }
        Ok(Arc::new(roots))
    }
}

/// The file itself, or the files in a directory.
pub(super) fn files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let listed = || -> std::io::Result<Vec<PathBuf>> {
        let entries = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
        entries.filter(|entry| entry.as_ref().map_or(true, |file| file.is_file())).collect()
    };
    listed().with_context(|| format!("cannot read the directory {}", path.display()))
}

pub(super) fn certificates(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found: Vec<CertificateDer<'static>> = sections(path, &pem(path)?)?;
    if found.is_empty() {
        return Err(fault(
            format!("{} holds no certificate", path.display()),
            "a PEM file is expected, with the line `-----BEGIN CERTIFICATE-----`",
        ));
    }
    Ok(found)
}

pub(super) fn private_key(path: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let key = read_private_key(path)?;
    let mode = std::fs::metadata(path).map_or(0, |file| file.permissions().mode());
    if mode & OTHERS_READ != 0 {
        tracing::warn!("the private key {0} is world-readable; run `chmod o-r {0}`", path.display());
    }
    Ok(key)
}

/// Like [`private_key`], without logging a warning.
pub(super) fn read_private_key(path: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let text = pem(path)?;
    if text.contains("ENCRYPTED") {
        return Err(fault(
            format!(
                "the private key {} is protected by a passphrase, which is not supported",
                path.display()
            ),
            "remove the passphrase and let only the agent's user read the key: `openssl pkey -in OLD -out NEW`",
        ));
    }
    let key = sections(path, &text)?.into_iter().next();
    key.with_context(|| format!("{} holds no private key", path.display()))
        .hint("a PEM file is expected, with a line such as `-----BEGIN PRIVATE KEY-----`")
}

/// All PEM sections of type `T`.
fn sections<T: PemObject>(path: &Path, text: &str) -> anyhow::Result<Vec<T>> {
    let found: Result<_, _> = T::pem_slice_iter(text.as_bytes()).collect();
    found.with_context(|| format!("{} is damaged", path.display()))
}

fn pem(path: &Path) -> anyhow::Result<String> {
    let bytes = bounded::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = text::decode(&bytes).ok();
    text.map(std::borrow::Cow::into_owned)
        .with_context(|| format!("{} is not a PEM file: it contains binary data", path.display()))
        .hint("convert it with `openssl x509 -inform der -in OLD -out NEW`; for a key, use `openssl pkey` instead")
}
