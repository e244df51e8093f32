//! The documents that `serve-provision` serves alongside the binary: user-data in every format that a machine
//! can download, and an index page with instructions.

use std::collections::BTreeMap;

use corediscover_base::architecture::Architecture;

use super::binary::Binary;
use super::draft::Draft;
use super::format::Format;
use super::render::RenderError;
use super::spec::{NodeSource, SpecError};
use super::system::System;
use super::{butane, cloud_config, cloud_init, explain, ignition, units};

/// URL path of the binary. Appending `/` and a SHA-512 digest selects a specific version.
pub const BINARY_PATH: &str = "/corediscover";
/// Path of the binary's digest, in the format of `sha512sum -c`.
pub const DIGEST_PATH: &str = "/corediscover.sha512";
/// Ends the path of a binary's digest.
pub(crate) const DIGEST_SUFFIX: &str = ".sha512";
/// The instance id is constant, because cloud-init runs again whenever it changes.
const META_DATA: &str = "instance-id: corediscover\n";

/// The Ignition config for Fedora `CoreOS`.
const FEDORA_COREOS: &str = "/ignition-fedora-coreos";
/// The formats, with their paths.
const DOCUMENTS: [(Format, &str); 6] = [
    (Format::CloudConfig, "/cloud-config"),
    (Format::CloudInit, "/cloud-init/user-data"),
    (Format::Ignition, "/ignition"),
    (Format::Ignition, FEDORA_COREOS),
    (Format::Butane, "/butane"),
    (Format::Units, "/units/"),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The URL path.
    pub path: String,
    /// The HTTP `Content-Type`.
    pub content_type: &'static str,
    /// The content, or the reason why this format does not support the settings.
    pub text: Result<String, SpecError>,
}

const TEXT: &str = "text/plain; charset=utf-8";
const YAML: &str = "text/yaml; charset=utf-8";

/// Generates all documents for the settings in `draft`. `binary` is used unless the draft sets its own.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn documents(draft: &Draft, binary: &Binary, explained: bool) -> Result<Vec<Document>, RenderError> {
    let mut documents = Vec::new();
    for (format, path) in DOCUMENTS {
        let binary = Some(draft.binary.clone().unwrap_or_else(|| binary.clone()));
        let system = if path == FEDORA_COREOS { System::FedoraCoreos } else { System::default() };
        let spec = Draft { binary, system: Some(system), ..draft.clone() }.into_spec(format);
        let spec =
            spec.and_then(|spec| if spec.needs_key() { Err(SpecError::KeyNotServed) } else { Ok(spec) });
        let text = |text: String| if explained { explain::explain(&text) } else { text };
        let one = |path: &str, content_type, made: Result<String, SpecError>| Document {
            path: path.to_owned(),
            content_type,
            text: made,
        };
        let spec = match spec {
            Ok(spec) => spec,
            Err(error) => {
                documents.push(one(path, TEXT, Err(error)));
                continue;
            }
        };
        match format {
            Format::CloudConfig => {
                documents.push(one(path, YAML, Ok(text(cloud_config::cloud_config(&spec)?))));
            }
            Format::CloudInit => {
                documents.push(one(path, YAML, Ok(text(cloud_init::cloud_init(&spec)?))));
                documents.push(one("/cloud-init/meta-data", YAML, Ok(META_DATA.to_owned())));
                documents.push(one("/cloud-init/vendor-data", YAML, Ok(String::new())));
                // cloud-init 25 retries this path for ten seconds. An empty file keeps the default network settings.
                documents.push(one("/cloud-init/network-config", YAML, Ok(String::new())));
            }
            Format::Ignition => {
                let made = ignition::ignition(&spec, ignition::Version::default())?;
                documents.push(one(path, "application/vnd.coreos.ignition+json", Ok(made)));
            }
            Format::Butane => {
                let made = butane::butane(&spec, butane::Variant::default())?;
                documents.push(one(path, YAML, Ok(text(made))));
            }
            _ => {
                for file in units::unit_files(&spec, units::Manager::Systemd)? {
                    let path = format!("{path}{}", file.name);
                    documents.push(one(&path, TEXT, Ok(text(file.text))));
                }
            }
        }
    }
    Ok(documents)
}

/// The reason why machines of `architecture` get no binary, and the fix.
pub(crate) fn missing_binary(architecture: Architecture) -> String {
    format!(
        "no binary for {architecture} is served: restart serve-provision with `--program FILE` for that architecture"
    )
}

/// The lines of the index page about the binaries.
fn binary_lines(base: &str, digest: &str, digests: &BTreeMap<Architecture, String>) -> Vec<String> {
    if digests.is_empty() {
        return vec![
            format!("The binary, sha512 {digest}:"),
            format!(
                "  curl -fsSLO {base}{BINARY_PATH} && curl -fsSL {base}{DIGEST_PATH} | sha512sum -c && chmod 0755 corediscover"
            ),
        ];
    }
    let url = format!("{base}{BINARY_PATH}-$(uname -m)");
    let mut lines = vec![
        "The binary for a machine's architecture:".to_owned(),
        format!(
            "  curl -fsSL -o corediscover {url} && curl -fsSL {url}{DIGEST_SUFFIX} | sha512sum -c && chmod 0755 corediscover"
        ),
    ];
    lines.extend(Architecture::ALL.map(|architecture| match digests.get(&architecture) {
        Some(digest) => format!("The binary for {architecture} has the sha512 {digest}."),
        None => format!("Note: {}.", missing_binary(architecture)),
    }));
    lines
}

/// A note on the index page about machines that lack unique host names.
const NAMES: &str = "Machines use their host names as node names. If DHCP assigns none, all are named `localhost` or `ubuntu`, and \
                     cannot form a cluster. In that case, use:\n  serve-provision --node machine-id";

/// Generates the index page at `/`, which lists the documents and the commands to use them. `base` is the
/// server's URL without a trailing slash. `digests` has the binary of each architecture.
pub(crate) fn index(
    base: &str,
    documents: &[Document],
    digest: &str,
    digests: &BTreeMap<Architecture, String>,
    names: NodeSource,
) -> String {
    let is_there =
        |path: &str| documents.iter().any(|document| document.path == path && document.text.is_ok());
    let mut lines = vec!["corediscover serves these files to booting machines.".to_owned(), String::new()];
    lines.extend(binary_lines(base, digest, digests));
    if names == NodeSource::Hostname {
        lines.extend([String::new(), NAMES.to_owned()]);
    }
    let ways = [
        (
            "Debian, Ubuntu: cloud-init, on the kernel command line or as the machine's SMBIOS serial number",
            "/cloud-init/user-data",
            format!("ds=nocloud;s={base}/cloud-init/"),
        ),
        (
            "Flatcar, on the kernel command line",
            "/ignition",
            format!("flatcar.first_boot=1 ignition.config.url={base}/ignition"),
        ),
        (
            "Fedora CoreOS, during installation",
            FEDORA_COREOS,
            format!(
                "coreos-installer install /dev/sda --insecure-ignition --ignition-url {base}{FEDORA_COREOS}"
            ),
        ),
        (
            "CoreOS, on the kernel command line",
            "/cloud-config",
            format!("cloud-config-url={base}/cloud-config"),
        ),
        ("Butane, to be merged with your own config", "/butane", format!("curl -fsSL {base}/butane")),
    ];
    for (title, path, line) in ways {
        if is_there(path) {
            lines.extend([String::new(), format!("{title}:"), format!("  {line}")]);
        }
    }
    let units: Vec<&str> = documents
        .iter()
        .filter(|document| document.text.is_ok())
        .filter_map(|document| document.path.strip_prefix("/units/"))
        .collect();
    if !units.is_empty() {
        lines.extend([String::new(), "Any machine with systemd and Docker, as root:".to_owned()]);
        lines.extend(
            units
                .iter()
                .map(|name| format!("  curl -fsSL -o /etc/systemd/system/{name} {base}/units/{name}")),
        );
        lines.push(format!(
            "  systemctl daemon-reload && systemctl enable --now --no-block {}",
            units.join(" ")
        ));
    }
    lines.extend([String::new(), "All paths:".to_owned()]);
    lines.extend([BINARY_PATH, DIGEST_PATH].map(|path| format!("  {path}")));
    lines.push(format!("  {BINARY_PATH}/{digest}"));
    for (architecture, other) in digests {
        lines.extend(["", DIGEST_SUFFIX].map(|suffix| format!("  {BINARY_PATH}-{architecture}{suffix}")));
        if other != digest {
            lines.push(format!("  {BINARY_PATH}/{other}"));
        }
    }
    lines.extend(documents.iter().map(|document| match &document.text {
        Ok(_) => format!("  {}", document.path),
        Err(error) => format!("  {} is not available: {error}", document.path),
    }));
    lines.push(String::new());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{NodeSource, documents, index};
    use crate::model::draft::Draft;

    #[test]
    fn documents_use_the_served_binary_unless_the_settings_name_another() {
        let binary =
            format!("url=http://10.0.0.1:8080/corediscover,sha512={}", "ab".repeat(64)).parse().unwrap();
        let all = documents(&Draft::default(), &binary, false).unwrap();
        let with_binary = all.iter().filter(|document| {
            document.text.as_ref().is_ok_and(|text| text.contains("http://10.0.0.1:8080/corediscover"))
        });
        let paths: Vec<&str> = with_binary.map(|document| document.path.as_str()).collect();
        let expected = [
            "/cloud-config",
            "/cloud-init/user-data",
            "/ignition",
            "/ignition-fedora-coreos",
            "/butane",
            "/units/corediscover-install.service",
        ];
        assert_eq!(paths, expected);
        let own = Draft { binary: Some("image=a/b:1".parse().unwrap()), ..Draft::default() };
        let all = documents(&own, &binary, false).unwrap();
        assert!(all.iter().all(|document| !document.text.as_ref().unwrap().contains("10.0.0.1:8080")));
    }

    #[test]
    fn index_page_lists_unsupported_formats_with_the_reason() {
        let join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|peer| peer.parse().unwrap()).to_vec();
        let draft = Draft { join, fleet: Some(true), ..Draft::default() };
        let all = documents(&draft, &"image=a".parse().unwrap(), false).unwrap();
        let page = index("http://a:1", &all, "ab", &BTreeMap::new(), NodeSource::Hostname);
        assert!(page.contains("/cloud-config is not available: fleet needs etcd"), "{page}");
        assert!(page.contains("ds=nocloud;s=http://a:1/cloud-init/\n"), "{page}");
        assert!(!page.contains("cloud-config-url="), "{page}");
        assert!(page.contains("serve-provision --node machine-id\n"), "{page}");
        let page = index("http://a:1", &all, "ab", &BTreeMap::new(), NodeSource::MachineId);
        assert!(!page.contains("--node"), "{page}");
    }
}
