//! Generates a compose file that runs the agent and the registrator as containers on any machine with Docker.
//!
//! Values that differ between machines are `${NAME}` variables, which compose takes from its environment. If one is missing,
//! compose does not start, and prints the command to use.
//!
//! Both containers have `label=disable`, because `SELinux` denies a confined container access to Docker's socket and to
//! the machine's files. Relabelling those with `:z` would affect the machine's own programs.

use std::net::{IpAddr, Ipv4Addr};

use corediscover_base::address::AddressSource;
use serde::Serialize;

use super::binary::Binary;
use super::render::{RenderError, render};
use super::spec::{NodeSource, Spec};
use super::units::etcd_files;
use super::yaml::quoted;

/// The default image, which `make image` builds.
pub const IMAGE_DEFAULT: &str = "corediscover:latest";
/// The node name, as a compose variable.
const MACHINE_ID: &str = "${MACHINE_ID:?set it to the content of /etc/machine-id}";

#[derive(Serialize)]
struct Values<'a> {
    servers: u8,
    /// Whether the registrator reads its token from the agent's volume. Docker's socket gives it that access anyway.
    secure: bool,
    closes_wan: bool,
    image: &'a str,
    command: Vec<String>,
    /// Files on the machine that the agent reads. They are mounted with Compose's long syntax, because the short
    /// syntax creates a directory in place of a missing file.
    files: Vec<String>,
    registry: String,
}

/// Generates the compose file for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn compose(spec: &Spec) -> Result<String, RenderError> {
    let image = match &spec.binary {
        Binary::Image(name) => name.as_str(),
        // `Draft::into_spec` rejects these sources for compose files.
        Binary::Path(_) | Binary::Download { .. } | Binary::PerArchitecture(_) => IMAGE_DEFAULT,
    };
    render(
        "compose",
        &Values {
            servers: spec.servers.count(),
            secure: spec.secure,
            closes_wan: !spec.wan.federates(),
            image,
            command: command(spec).iter().map(|word| quoted(word)).collect(),
            files: etcd_files(spec).into_iter().map(|file| file.path).chain(spec.key_path()).collect(),
            registry: format!("consul://{}", spec.agent_http()),
        },
    )
}

/// The agent's arguments. They override every setting in the image's built-in configuration, which assumes a
/// container with its own network.
fn command(spec: &Spec) -> Vec<String> {
    let advertise = address(&spec.address);
    let servers = spec.servers.count().to_string();
    let mut words: Vec<String> = Vec::new();
    let mut add = |more: &[&str]| words.extend(more.iter().map(|&word| word.to_owned()));
    if let Some(etcd) = spec.etcd.endpoints() {
        add(&["bootstrap", "--etcd", &etcd]);
        for file in etcd_files(spec) {
            add(&[file.flag, &file.path]);
        }
        add(&["--machine-id-file", "/etc/machine-id", "--advertise", &advertise]);
        add(&["--expect", &servers, "--data-dir", "/data", "--"]);
    } else {
        add(&["agent", "-bootstrap-expect", &servers]);
        for server in spec.etcd.servers(spec.servers) {
            add(&["-server-at", &server.to_string()]);
        }
        for peer in spec.etcd.join() {
            add(&["-join", &peer.to_string()]);
        }
        add(&["-advertise", &advertise, "-data-dir", "/data"]);
    }
    add(&["-datacenter", spec.datacenter.as_str()]);
    if spec.node == NodeSource::MachineId {
        add(&["-node", MACHINE_ID]);
    }
    add(&["-domain", spec.domain.as_str(), "-dns-port", &spec.dns_port.number().to_string()]);
    let client: Vec<String> = match spec.client.as_slice() {
        [] => vec![IpAddr::V4(Ipv4Addr::LOCALHOST).to_string()],
        addresses => addresses.iter().map(ToString::to_string).collect(),
    };
    add(&["-client", &client.join(" ")]);
    if spec.secure {
        add(&["-secure"]);
    }
    if let Some(path) = spec.key_path() {
        add(&["-encrypt-file", &path]);
    }
    words.extend(spec.wan.flags(address).concat());
    words
}

/// Formats an address source as an argument in a compose file.
fn address(source: &AddressSource) -> String {
    match source {
        // The container cannot read /etc/environment on the machine.
        AddressSource::Private | AddressSource::Public => {
            let name = source.variable();
            format!("${{{name}:?run docker compose --env-file /etc/environment up -d}}")
        }
        seen => seen.to_string().replace('$', "$$"),
    }
}

#[cfg(test)]
mod tests {
    use super::compose;
    use crate::model::draft::Draft;
    use crate::model::etcd::TlsFiles;
    use crate::model::format::Format;

    fn agent(draft: Draft) -> Vec<String> {
        let text = compose(&draft.into_spec(Format::Compose).unwrap()).unwrap();
        let read: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        serde_json::from_value(read["services"]["agent"]["command"].clone()).unwrap()
    }

    #[test]
    fn agent_addresses_come_from_the_spec_not_the_image() {
        let words = agent(Draft::default());
        assert_eq!(words[..3], ["bootstrap", "--etcd", "http://127.0.0.1:2379"]);
        assert_eq!(words[words.len() - 4..], ["-dns-port", "8600", "-client", "127.0.0.1"]);
    }

    #[test]
    fn selinux_confines_no_container_that_mounts_files_of_the_machine() {
        let text = compose(&Draft::default().into_spec(Format::Compose).unwrap()).unwrap();
        let read: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        for name in ["agent", "registrator"] {
            let options = &read["services"][name]["security_opt"];
            assert_eq!(*options, serde_json::json!(["no-new-privileges:true", "label=disable"]), "{name}");
        }
    }

    #[test]
    fn mounts_tls_files_into_the_agent_container() {
        let files = ["ca", "cert", "key"].map(|name| Some(format!("/etc/etcd/{name}.pem").parse().unwrap()));
        let [ca, cert, key] = files;
        let etcd = vec!["https://10.0.0.9".parse().unwrap()];
        let draft = Draft { etcd, etcd_files: TlsFiles { ca, cert, key }, ..Draft::default() };
        let words = agent(draft.clone()).join(" ");
        let flags = "--etcd-ca /etc/etcd/ca.pem --etcd-cert /etc/etcd/cert.pem --etcd-key /etc/etcd/key.pem";
        assert!(words.contains(flags), "{words}");
        let text = compose(&draft.into_spec(Format::Compose).unwrap()).unwrap();
        let mount =
            r#"{type: "bind", source: "/etc/etcd/key.pem", target: "/etc/etcd/key.pem", read_only: true}"#;
        assert!(text.contains(mount), "{text}");
        // Without this capability, root in the container cannot read a key with mode 0600 that etcd's user
        // owns.
        assert!(text.contains("      - \"DAC_OVERRIDE\"\n"), "{text}");
        let open = compose(&Draft::default().into_spec(Format::Compose).unwrap()).unwrap();
        assert!(!open.contains("DAC_OVERRIDE"), "{open}");
    }

    #[test]
    fn without_etcd_the_agents_join_each_other() {
        let join = ["10.0.0.1", "10.0.0.2"].map(|address| address.parse().unwrap()).to_vec();
        let words = agent(Draft { join, servers: Some("1".parse().unwrap()), ..Draft::default() });
        let wanted = "agent -bootstrap-expect 1 -server-at 10.0.0.1 -join 10.0.0.1 -join 10.0.0.2";
        assert_eq!(words[..9].join(" "), wanted);
    }

    #[test]
    fn passes_address_template_to_the_agent_unchanged() {
        let template = r#"{{ GetAllInterfaces | include "name" "^eth\\d$" | attr "address" }}"#;
        let words = agent(Draft { advertise: Some(template.parse().unwrap()), ..Draft::default() });
        assert!(words.contains(&template.replace('$', "$$")), "{words:?}");
    }

    #[test]
    fn values_that_differ_between_machines_are_variables() {
        let draft = Draft {
            advertise: Some("private".parse().unwrap()),
            node: Some("machine-id".parse().unwrap()),
            ..Draft::default()
        };
        let words = agent(draft);
        assert!(words.iter().any(|word| word.starts_with("${COREOS_PRIVATE_IPV4:?")), "{words:?}");
        assert!(words.iter().any(|word| word.starts_with("${MACHINE_ID:?")), "{words:?}");
    }
}
