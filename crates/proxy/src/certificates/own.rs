//! Reads the names in the operator's own certificates, which take precedence over ACME.

use std::collections::BTreeSet;
use std::path::Path;

use corediscover_host::bounded;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

/// In a directory, HAProxy does not load these files as certificates.
const OTHER_EXTENSIONS: [&str; 4] = ["issuer", "key", "ocsp", "sctl"];

/// The names and wildcards in a PEM file, or in a directory of such files. HAProxy reports the files that are unusable.
pub(super) fn names(path: &Path) -> BTreeSet<String> {
    let Ok(entries) = std::fs::read_dir(path) else { return of_file(path).unwrap_or_default() };
    let files = entries
        .flatten()
        .filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
        .map(|entry| entry.path());
    let is_loaded = |file: &Path| {
        file.is_file()
            && file.extension().is_none_or(|end| OTHER_EXTENSIONS.iter().all(|other| end != *other))
    };
    files.filter(|file| is_loaded(file)).filter_map(|file| of_file(&file)).flatten().collect()
}

fn of_file(path: &Path) -> Option<BTreeSet<String>> {
    let bytes = bounded::read(path)
        .inspect_err(|error| tracing::warn!("cannot read {}: {error}", path.display()))
        .ok()?;
    let pem = Pem::iter_from_buffer(&bytes).map_while(Result::ok).find(|pem| pem.label == "CERTIFICATE")?;
    let certificate = pem.parse_x509().ok()?;
    let names = certificate
        .subject_alternative_name()
        .ok()?
        .into_iter()
        .flat_map(|extension| &extension.value.general_names);
    let alternative =
        names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None });
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    Some(alternative.chain(common).map(str::to_ascii_lowercase).collect())
}
