//! The certificate with which machines recognise each other, and the id of the disk with the repositories.
//!
//! The service creates a new self-signed certificate at each start, and publishes it in the log. Only a management token can
//! do that, so the log takes the place of a CA.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::tls::{Identity, pem};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

use crate::paths::{self, RUNTIME_DIRECTORY};

/// The file with the certificate and its key, as restic's `--tls-client-cert` takes them.
pub(crate) fn file() -> PathBuf {
    Path::new(RUNTIME_DIRECTORY).join("identity.pem")
}

pub(crate) fn read() -> anyhow::Result<Identity> {
    Identity::read(&file(), &file()).context("the backup service of this machine does not run")
}

/// Creates the [`file()`], and returns the certificate.
pub(crate) fn create(address: IpAddr) -> anyhow::Result<String> {
    let (certificate, key) = generate(address).context("cannot generate a certificate")?;
    write_atomic(&file(), format!("{certificate}{key}").as_bytes(), MODE_PRIVATE)?;
    Ok(certificate)
}

/// Returns a certificate and its key, in PEM.
pub(crate) fn generate(address: IpAddr) -> Result<(String, String), rcgen::Error> {
    let (key, mut wanted) = (KeyPair::generate()?, CertificateParams::new([address.to_string()])?);
    // A verifier finds the issuer by its name, so no two certificates may have the same one.
    wanted.distinguished_name = DistinguishedName::new();
    wanted
        .distinguished_name
        .push(DnType::CommonName, format!("corediscover backups {:016x}", rand::random::<u64>()));
    Ok((pem("CERTIFICATE", wanted.self_signed(&key)?.der()), pem("PRIVATE KEY", key.serialized_der())))
}

/// The id is next to the repositories, so a wiped or unmounted disk gets another one.
pub(crate) fn disk() -> anyhow::Result<String> {
    let path = paths::repositories()?.join("disk-id");
    if let Some(id) = read_if_there(&path)? {
        return Ok(String::from_utf8_lossy(&id).trim().chars().take(64).collect());
    }
    let id = format!("{:032x}", rand::random::<u128>());
    write_atomic(&path, format!("{id}\n").as_bytes(), MODE_PRIVATE).map(|()| id)
}
