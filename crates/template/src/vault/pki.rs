//! Finds the certificate of `pkiCert` in the files that were rendered last, so that a restart issues no new one.
//!
//! The destinations together must contain exactly one certificate and its key, apart from CA certificates.
//! Files from `writeToFile` are not read. Unlike in consul-template, the issuer is verified. If Vault is
//! unavailable and all destinations exist, a certificate that is not self-signed is kept and checked again
//! every minute, provided that the files also contain the CA certificates that the templates may render.

use std::path::{Path, PathBuf};
use std::time::Duration;

use corediscover_host::files::read_at_most;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};
use x509_parser::certificate::X509Certificate;

use super::VaultSettings;
use super::client::{Response, Vault};
use crate::model::VaultQuery;
use crate::vault_error::Refusal;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// The number of a mount's issuers that are checked. A certificate from any further issuer is replaced.
const ISSUERS_MAX: usize = 32;

/// The files in which an earlier run may have left the result of a call of `pkiCert`.
#[derive(Default)]
pub(crate) struct Destinations {
    pub(crate) paths: Vec<PathBuf>,
    /// Whether a template may render the issuer's certificate.
    pub(crate) needs_issuer: bool,
    /// Whether a template may render the whole chain of issuers.
    pub(crate) needs_chain: bool,
}

impl Destinations {
    /// Whether the templates can be rendered from `pair` alone. A missing file may need data that only Vault has.
    pub(super) fn can_render_without_vault(&self, pair: &RenderedPair) -> bool {
        // Only a root shows that the chain in the files is complete.
        let has_chain = pair.issuer.is_some() && pair.chain.iter().any(|root| is_signed_by(root, root));
        (pair.issuer.is_some() || !self.needs_issuer)
            && (has_chain || !self.needs_chain)
            && self.paths.iter().all(|path| path.exists())
    }
}

/// A certificate and its private key from an earlier run, in PEM format.
pub(super) struct RenderedPair {
    certificate: String,
    key: String,
    issuer: Option<String>,
    chain: Vec<String>,
}

impl RenderedPair {
    /// Returns the pair if the files together have exactly one certificate and its key. The certificate must have the
    /// requested name, and must not be self-signed.
    pub(super) fn find(paths: &[PathBuf], query: &VaultQuery) -> Option<Self> {
        let (mut keys, mut leaves, mut chain) = (Vec::new(), Vec::new(), Vec::new());
        for pem in paths.iter().map(PathBuf::as_path).filter_map(pem_blocks).flatten() {
            let list = match inspect(&pem, |certificate| certificate.is_ca()) {
                Some(true) => &mut chain,
                Some(false) => &mut leaves,
                None if pem.ends_with("PRIVATE KEY-----") => &mut keys,
                None => continue,
            };
            if !list.contains(&pem) {
                list.push(pem);
            }
        }
        let ([key], [leaf]) = (&keys[..], &leaves[..]) else { return None };
        let has_name = |certificate: &X509Certificate<'_>| {
            query.data.get("common_name").is_none_or(|wanted| {
                certificate
                    .subject()
                    .iter_common_name()
                    .any(|name| name.as_str().is_ok_and(|name| name == wanted))
            })
        };
        if !inspect(leaf, has_name)? || is_signed_by(leaf, leaf) || !is_key_of(key, leaf) {
            return None;
        }
        let issuer = chain.iter().find(|issuer| is_signed_by(leaf, issuer)).cloned();
        Some(Self { certificate: leaf.clone(), key: key.clone(), issuer, chain })
    }

    /// The time for which the certificate can still be used; `None` if it is due.
    pub(super) fn time_left(&self, settings: &VaultSettings, now: u64) -> Option<Duration> {
        let validity = inspect(&self.certificate, |certificate| certificate.validity().clone())?;
        let [start, end] = [validity.not_before, validity.not_after]
            .map(|time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
        (start + settings.usable_part(end.checked_sub(start)?)).checked_sub(Duration::from_secs(now))
    }

    /// Returns whether an issuer of the query's mount has signed the certificate, and adopts that issuer's chain, which
    /// the files may lack. These requests need no permission.
    pub(super) async fn fetch_issuer(&mut self, vault: &Vault, query: &VaultQuery) -> anyhow::Result<bool> {
        for path in issuer_paths(vault, &query.path).await? {
            let data = vault.read(&path).await?.unwrap_or_default()["data"].take();
            let issuer = data["certificate"].as_str().unwrap_or_default();
            if !is_signed_by(&self.certificate, issuer) {
                continue;
            }
            self.issuer = Some(issuer.to_owned());
            if let Some(chain) = data["ca_chain"].as_array() {
                self.chain = chain.iter().filter_map(Value::as_str).map(str::to_owned).collect();
            }
            if query.data.get("remove_roots_from_chain").is_some_and(|value| value == "true") {
                self.chain.retain(|pem| !is_signed_by(pem, pem));
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// The pair in the form in which Vault issued it.
    pub(super) fn response(&self) -> Response {
        let Self { certificate, key, issuer, chain } = self;
        let data = json!({ "certificate": certificate, "private_key": key, "issuing_ca": issuer, "ca_chain": chain });
        json!({ "data": data }).into()
    }
}

/// The API paths of the issuers that `MOUNT/issue/ROLE` or `MOUNT/issuer/NAME/issue/ROLE` may have used.
async fn issuer_paths(vault: &Vault, path: &str) -> anyhow::Result<Vec<String>> {
    let Some((prefix, _)) = path.rsplit_once("/issue/") else { return Ok(Vec::new()) };
    if prefix.rsplit('/').nth(1) == Some("issuer") {
        return Ok(vec![format!("{prefix}/json")]);
    }
    let list = match vault.read(&format!("{prefix}/issuers?list=true")).await {
        Err(error) if Refusal::is_denied(&error) => None,
        response => response?,
    };
    let Some(list) = list else {
        // Before Vault 1.11, a mount had a single issuer.
        return Ok(vec![format!("{prefix}/cert/ca")]);
    };
    let mut ids: Vec<&str> =
        list["data"]["keys"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    // Cross-signed issuers share a key, and most roles use the default issuer.
    ids.sort_by_key(|id| list["data"]["key_info"][*id]["is_default"].as_bool() != Some(true));
    Ok(ids.into_iter().take(ISSUERS_MAX).map(|id| format!("{prefix}/issuer/{id}/json")).collect())
}

/// The PEM blocks in a file, without their indentation.
fn pem_blocks(path: &Path) -> Option<Vec<String>> {
    // The destination may be a pipe or a terminal.
    let bytes = path.is_file().then(|| read_at_most(path, FILE_BYTES_MAX).ok())???;
    let mut blocks = Vec::new();
    for block in String::from_utf8_lossy(&bytes).split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----")?;
        let lines: Vec<&str> = rest.split_once("-----END ")?.0.split_whitespace().collect();
        blocks.push(format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", lines.join("\n")));
    }
    Some(blocks)
}

fn inspect<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    pem.parse_x509().ok().map(|certificate| read(&certificate))
}

fn is_signed_by(certificate: &str, issuer: &str) -> bool {
    let is_valid = inspect(issuer, |issuer| {
        inspect(certificate, |certificate| certificate.verify_signature(Some(issuer.public_key())).is_ok())
    });
    is_valid.flatten().unwrap_or(false)
}

fn is_key_of(key: &str, certificate: &str) -> bool {
    let Ok(key) = PrivateKeyDer::from_pem_slice(key.as_bytes()) else { return false };
    let Ok(certificate) = CertificateDer::from_pem_slice(certificate.as_bytes()) else { return false };
    CertifiedKey::from_der(vec![certificate], key, &corediscover_host::tls::provider()).is_ok()
}
