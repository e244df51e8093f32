//! Finds the certificate of `pkiCert` in the file that was rendered last, so that a restart issues no new one.

use std::path::Path;
use std::time::Duration;

use corediscover_host::files::read_at_most;
use serde_json::{Value, json};
use x509_parser::certificate::X509Certificate;

use super::VaultSettings;

const FILE_BYTES_MAX: u64 = 1 << 20;

fn inspect<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    pem.parse_x509().ok().map(|certificate| read(&certificate))
}

/// The file's content in the form of Vault's response, if it has exactly one key and one certificate with this name.
pub(super) fn rendered(path: &Path, common_name: Option<&String>) -> Option<Value> {
    // The destination may be a pipe or a terminal.
    let bytes = path.is_file().then(|| read_at_most(path, FILE_BYTES_MAX).ok())???;
    let (mut keys, mut leaves, mut chain) = (Vec::new(), Vec::new(), Vec::new());
    for block in String::from_utf8_lossy(&bytes).split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----")?;
        let lines: Vec<&str> = rest.split_once("-----END ")?.0.split_whitespace().collect();
        let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", lines.join("\n"));
        let list = match inspect(&pem, |certificate| certificate.is_ca()) {
            Some(true) => &mut chain,
            Some(false) => &mut leaves,
            None if label.ends_with("PRIVATE KEY") => &mut keys,
            None => continue,
        };
        if !list.contains(&pem) {
            list.push(pem);
        }
    }
    let ([key], [leaf]) = (&keys[..], &leaves[..]) else { return None };
    let has_name = |certificate: &X509Certificate<'_>| {
        common_name.is_none_or(|wanted| {
            certificate
                .subject()
                .iter_common_name()
                .any(|name| name.as_str().is_ok_and(|name| name == wanted))
        })
    };
    let data =
        json!({ "certificate": leaf, "private_key": key, "issuing_ca": chain.first(), "ca_chain": chain });
    inspect(leaf, has_name)?.then(|| json!({ "data": data }))
}

/// The time for which a rendered certificate can still be used; `None` if it is due.
pub(super) fn time_left(response: &Value, settings: &VaultSettings, now: u64) -> Option<Duration> {
    let validity =
        inspect(response["data"]["certificate"].as_str()?, |certificate| certificate.validity().clone())?;
    let [start, end] = [validity.not_before, validity.not_after]
        .map(|time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
    (start + settings.usable_part(end.checked_sub(start)?)).checked_sub(Duration::from_secs(now))
}
