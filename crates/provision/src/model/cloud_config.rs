//! Generates user-data for CoreOS: a single `#cloud-config` that is the same for every machine and every boot.
//!
//! On the machine, coreos-cloudinit replaces `$private_ipv4` and `$public_ipv4`, and nothing else.

use serde::Serialize;

use super::etcd::{DISCOVERY_PLACEHOLDER, Etcd, MachineFile, Tls};
use super::key_file::KeyFile;
use super::render::{RenderError, indented, render};
use super::spec::Spec;
use super::units::{INSTALL, Manager, unit_files};

/// Indentation of a unit's text, which is under `content:` in `coreos.units`.
const CONTENT_INDENT: usize = 8;
/// Indentation of a drop-in's text, which is under `content:` in `drop_ins`.
const DROP_IN_INDENT: usize = 12;

#[derive(Serialize)]
struct Values {
    servers: u8,
    key: Option<KeyFile>,
    placeholder: bool,
    discovery: Option<String>,
    fleet: bool,
    etcd: Option<String>,
    etcd_files: Option<TlsValues>,
    address: &'static str,
    units: Vec<UnitValues>,
}

/// TLS files for etcd, as they appear in fleet's settings.
#[derive(Serialize)]
struct TlsValues {
    ca: String,
    cert: Option<String>,
    key: Option<String>,
}

impl TlsValues {
    fn of(tls: &Tls<MachineFile>) -> Self {
        let identity = tls.identity.as_ref();
        Self {
            ca: tls.ca.to_string(),
            cert: identity.map(|(cert, _)| cert.to_string()),
            key: identity.map(|(_, key)| key.to_string()),
        }
    }
}

#[derive(Serialize)]
struct UnitValues {
    name: String,
    start: bool,
    content: Option<String>,
    drop_in: Option<DropIn>,
}

#[derive(Serialize)]
struct DropIn {
    name: &'static str,
    content: String,
}

#[derive(Serialize)]
struct ChecksValues {
    variable: &'static str,
    placeholder: bool,
}

/// Generates the cloud-config for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn cloud_config(spec: &Spec) -> Result<String, RenderError> {
    let discovery = match &spec.etcd {
        Etcd::Local { discovery: Some(url) } => Some(url.to_string()),
        Etcd::Local { discovery: None } => Some(DISCOVERY_PLACEHOLDER.to_owned()),
        Etcd::Given { .. } | Etcd::Absent { .. } => None,
    };
    let placeholder = needs_discovery(spec);
    let mut units = vec![plain("docker.service")];
    if discovery.is_some() {
        let checks =
            render("etcd2-checks", &ChecksValues { variable: spec.address.variable(), placeholder })?;
        let drop_in = DropIn { name: "10-checks.conf", content: indented(&checks, DROP_IN_INDENT) };
        units.push(UnitValues { drop_in: Some(drop_in), ..plain("etcd2.service") });
    }
    if spec.fleet {
        units.push(plain("fleet.service"));
    }
    for file in unit_files(spec, Manager::Systemd)? {
        units.push(UnitValues {
            // The agent's unit starts the install unit and waits for it.
            start: file.name != INSTALL,
            content: Some(indented(&file.text, CONTENT_INDENT)),
            ..plain(file.name)
        });
    }
    render(
        "cloud-config",
        &Values {
            servers: spec.servers.count(),
            key: KeyFile::of(spec),
            placeholder,
            discovery,
            fleet: spec.fleet,
            etcd: spec.etcd.endpoints(),
            etcd_files: spec.etcd.tls().map(TlsValues::of),
            address: spec.address.substitution(),
            units,
        },
    )
}

/// Whether the user still has to put a discovery URL into the cloud-config.
pub fn needs_discovery(spec: &Spec) -> bool {
    spec.etcd == Etcd::Local { discovery: None }
}

fn plain(name: &str) -> UnitValues {
    UnitValues { name: name.to_owned(), start: true, content: None, drop_in: None }
}

#[cfg(test)]
mod tests {
    use corediscover_base::address::AddressSource;

    use super::cloud_config;
    use crate::model::Spec;
    use crate::model::draft::Draft;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::format::Format;

    #[test]
    fn configures_local_etcd_with_the_discovery_url() {
        let spec = Spec {
            etcd: Etcd::Local { discovery: Some("https://discovery.example/1".parse().unwrap()) },
            address: AddressSource::Public,
            ..Spec::default()
        };
        let text = cloud_config(&spec).unwrap();
        assert!(text.starts_with("#cloud-config\n"));
        assert!(text.contains("    discovery: \"https://discovery.example/1\"\n"), "{text}");
        assert!(text.contains("\"http://$public_ipv4:2379\"") && !text.contains("$private_ipv4"), "{text}");
        assert!(!text.contains("<token>"), "{text}");
    }

    #[test]
    fn missing_discovery_url_leaves_a_placeholder_that_blocks_etcd2() {
        let text = cloud_config(&Spec::default()).unwrap();
        assert!(text.contains("# BEFORE THE FIRST BOOT: replace <token>"), "{text}");
        assert!(text.contains("*\"<token>\") echo"), "{text}");
    }

    #[test]
    fn external_etcd_disables_local_etcd() {
        let draft = Draft {
            etcd: ["https://10.0.0.9:2379", "https://10.0.0.8:2379"].map(|url| url.parse().unwrap()).to_vec(),
            etcd_files: TlsFiles {
                ca: Some("/etc/etcd/ca.pem".parse().unwrap()),
                cert: Some("/etc/etcd/cert.pem".parse().unwrap()),
                key: Some("/etc/etcd/key.pem".parse().unwrap()),
            },
            ..Draft::default()
        };
        let with_fleet = Draft { fleet: Some(true), ..draft.clone() }.into_spec(Format::CloudConfig).unwrap();
        let fleet = cloud_config(&with_fleet).unwrap();
        assert!(
            fleet.contains(
                "    etcd_cafile: \"/etc/etcd/ca.pem\"\n    etcd_certfile: \"/etc/etcd/cert.pem\"\n"
            ),
            "{fleet}"
        );
        assert!(fleet.contains("    etcd_keyfile: \"/etc/etcd/key.pem\"\n"), "{fleet}");
        let spec = draft.into_spec(Format::CloudConfig).unwrap();
        let text = cloud_config(&spec).unwrap();
        assert!(!text.contains("  etcd2:") && !text.contains("fleet.service"), "{text}");
        assert!(!text.contains("\"etcd2.service\""), "{text}");
        assert!(text.contains("--etcd https://10.0.0.9:2379,https://10.0.0.8:2379 \\\n"), "{text}");
        assert!(text.contains("--etcd-ca /run/corediscover-etcd/ca.pem \\\n"), "{text}");
    }
}
