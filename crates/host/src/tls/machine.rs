//! Finds the CA certificates that this machine trusts, in the same places as Go's `crypto/x509`.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::Authorities;
use crate::bounded;

/// Places where distributions keep their CA bundle; the first readable file is used.
const FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// Directories whose certificates are trusted in addition to the bundle.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

type Certificates = Vec<CertificateDer<'static>>;

/// Reads the machine's CAs. `SSL_CERT_FILE` replaces the bundle, and `SSL_CERT_DIR` replaces the directories.
/// The result is empty in a container without certificates.
pub(super) fn authorities() -> Authorities {
    let mut found = match variable("SSL_CERT_FILE") {
        Some(path) => configured("SSL_CERT_FILE", Path::new(&path), file),
        None => FILES.iter().find_map(|path| usual(Path::new(path), file)).unwrap_or_default(),
    };
    if let Some(list) = variable("SSL_CERT_DIR") {
        let paths = std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty());
        found.extend(paths.flat_map(|path| configured("SSL_CERT_DIR", &path, directory)));
    } else {
        found.extend(DIRECTORIES.iter().filter_map(|path| usual(Path::new(path), directory)).flatten());
    }
    found.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
    found.dedup();
    let count = found.len();
    found.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    if found.len() < count {
        tracing::debug!("{} of this machine's CA certificates are unusable", count - found.len());
    }
    Authorities(found)
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Reads a path that an environment variable names. As in Go, a wrong path is not fatal, because the variable
/// may be meant for another program.
fn configured(name: &str, path: &Path, read: fn(&Path) -> std::io::Result<Certificates>) -> Certificates {
    let problem = match read(path) {
        Ok(found) if !found.is_empty() => return found,
        Ok(_) => "holds no PEM certificate".to_owned(),
        Err(error) => format!("cannot be read: {error}"),
    };
    tracing::warn!(
        hint = "correct the variable or unset it",
        "{name} names {}, which {problem}",
        path.display()
    );
    Vec::new()
}

/// Reads a path that only some distributions have.
fn usual(path: &Path, read: fn(&Path) -> std::io::Result<Certificates>) -> Option<Certificates> {
    match read(path) {
        Ok(found) => Some(found),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!("cannot read the CA certificates in {}: {error}", path.display());
            None
        }
    }
}

fn file(path: &Path) -> std::io::Result<Certificates> {
    let bytes = bounded::read(path)?;
    Ok(CertificateDer::pem_slice_iter(&bytes).filter_map(Result::ok).collect())
}

fn directory(path: &Path) -> std::io::Result<Certificates> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let path = entry?.path();
        if path.is_file() {
            match file(&path) {
                Ok(certificates) => found.extend(certificates),
                // Such directories often hold private keys too, which only their owners can read.
                Err(error) => tracing::debug!("cannot read {}: {error}", path.display()),
            }
        }
    }
    Ok(found)
}
