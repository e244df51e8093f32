//! Generates the units that configure the machine's resolver to forward to the agent and to serve containers.
//! They run `corediscover resolved` with the spec's settings.

use std::net::{IpAddr, Ipv4Addr};

use corediscover_resolver::model::STANDARD_PORT;
use serde::Serialize;

use super::binary::Binary;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::{DnsPort, Spec};
use super::units::Manager;

#[derive(Serialize)]
struct Values<'a> {
    head: String,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    installs: bool,
    flags: String,
    serves_containers: bool,
    ending: &'a str,
}

/// Returns the `resolved apply` flags for non-default settings, each preceded by a space.
pub fn flags(spec: &Spec) -> String {
    let mut flags = String::new();
    let mut add = |flag: &str, value: &str| {
        for word in [" --", flag, " ", value] {
            flags.push_str(word);
        }
    };
    if !spec.domain.is_default() {
        add("domain", spec.domain.as_str());
    }
    if spec.agent_address() != IpAddr::V4(Ipv4Addr::LOCALHOST) {
        add("address", &spec.agent_address().to_string());
    }
    if spec.dns_port != DnsPort::default() {
        add("dns-port", &spec.dns_port.number().to_string());
    }
    flags
}

/// Whether the resolver must serve containers, which is unnecessary if they can reach the agent directly on
/// port 53.
pub(super) fn serves_containers(spec: &Spec) -> bool {
    spec.dns_port.number() != STANDARD_PORT || spec.client.iter().all(IpAddr::is_loopback)
}

/// Generates `corediscover-resolved.service`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit(spec: &Spec, manager: Manager) -> Result<String, RenderError> {
    let mut directives = Directives::new(spec, manager);
    if serves_containers(spec) {
        directives.allow_network_namespaces();
    }
    render(
        "resolved",
        &Values {
            head: directives.head(),
            directives,
            binary: spec.binary_path(),
            installs: !matches!(spec.binary, Binary::Path(_)),
            flags: flags(spec),
            serves_containers: serves_containers(spec),
            ending: manager.ending(),
        },
    )
}

#[derive(Serialize)]
struct ContainersValues<'a> {
    head: String,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    ending: &'a str,
}

/// Generates `corediscover-containers.service`. After a reboot, Docker's configuration still refers to the
/// resolver's address for containers, and this unit recreates that address. Returns `None` if the agent
/// serves containers directly, and for fleet, which starts its units after Docker.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn containers_unit(spec: &Spec, manager: Manager) -> Result<Option<String>, RenderError> {
    if !serves_containers(spec) || manager == Manager::Fleet {
        return Ok(None);
    }
    let directives = Directives::new(spec, manager);
    let values = ContainersValues {
        head: directives.head(),
        directives,
        binary: spec.binary_path(),
        ending: manager.ending(),
    };
    render("containers", &values).map(Some)
}

#[cfg(test)]
mod tests {
    use super::{containers_unit, unit};
    use crate::model::Spec;
    use crate::model::units::Manager;

    #[track_caller]
    fn commands(spec: &Spec) -> Vec<String> {
        let text = unit(spec, Manager::Systemd).unwrap();
        let lines = text.lines().filter(|line| line.starts_with("Exec"));
        lines.map(|line| line.replace("/opt/bin/corediscover ", "")).collect()
    }

    #[test]
    fn the_unit_has_only_flags_that_differ_from_the_defaults() {
        assert_eq!(
            commands(&Spec::default()),
            [
                "ExecStart=resolved apply",
                "ExecStart=-resolved apply --docker --restart-docker idle",
                "ExecStopPost=-resolved remove --no-block"
            ]
        );
        let spec = Spec {
            client: vec!["fd00::7".parse().unwrap()],
            domain: "corp.example".parse().unwrap(),
            dns_port: "5353".parse().unwrap(),
            ..Spec::default()
        };
        assert_eq!(
            commands(&spec)[0],
            "ExecStart=resolved apply --domain corp.example --address fd00::7 --dns-port 5353"
        );
    }

    #[test]
    fn resolver_does_not_serve_containers_if_the_agent_does() {
        for (client, lines) in [("127.0.0.1", 3), ("172.17.0.1", 2), ("0.0.0.0", 2)] {
            let spec = Spec {
                dns_port: "53".parse().unwrap(),
                client: vec![client.parse().unwrap()],
                ..Spec::default()
            };
            assert_eq!(commands(&spec).len(), lines, "{client}");
            let early = containers_unit(&spec, Manager::Systemd).unwrap();
            assert_eq!(early.is_some(), lines == 3, "{client}");
        }
    }
}
