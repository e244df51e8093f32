//! Finds other programs that use the agent's ports.

use std::net::IpAddr;

use corediscover_base::host_facts::{Holder, Listener, Protocol};
use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "ports";

/// A port that the agent needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredPort {
    /// The port's purpose, such as `HTTP`.
    pub what: &'static str,
    pub protocol: Protocol,
    /// The address that the agent binds to.
    pub address: IpAddr,
    pub port: u16,
}

/// Checks the ports for conflicts. If an agent responds on its HTTP port, `docker-proxy` is allowed to hold
/// the ports, because the agent then runs in a container.
pub fn judge(needed: &[RequiredPort], listeners: &[Listener], agent_responds: bool) -> Check {
    let mut findings: Vec<Finding> = Vec::new();
    let mut unknown = Vec::new();
    for need in needed {
        let others = listeners.iter().filter(|listener| collides(need, listener));
        for listener in others {
            let port = format!("port {}/{} ({})", need.port, need.protocol.word(), need.what);
            let Some(holder) = &listener.holder else {
                if !agent_responds {
                    unknown.push(format!("{port} is in use by a program that only root can see"));
                }
                continue;
            };
            if is_ours(holder) || (agent_responds && engine_of(holder).is_some()) {
                continue;
            }
            let finding = Finding::error(
                format!("{port} is in use by {} (pid {})", holder.name, holder.pid),
                format!(
                    "{} listens on {}, which the agent needs",
                    holder.unit.as_deref().or(holder.program.as_deref()).unwrap_or(&holder.name),
                    std::net::SocketAddr::new(listener.address, listener.port)
                ),
                fix(holder, need.port),
            );
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    unknown.dedup();
    let check = Check::of(NAME, findings);
    unknown.into_iter().fold(check, Check::but_not)
}

/// Whether the process is corediscover. Checks the executable's name, because the process may be named
/// `consul`.
pub fn is_ours(holder: &Holder) -> bool {
    let file = holder.program.as_deref().and_then(|path| path.rsplit('/').next());
    file.map_or(holder.name == "corediscover", |file| file.starts_with("corediscover"))
}

fn collides(need: &RequiredPort, listener: &Listener) -> bool {
    need.protocol == listener.protocol
        && need.port == listener.port
        && (need.address == listener.address
            || need.address.is_unspecified()
            || listener.address.is_unspecified())
}

/// The container engine for which this process listens on a published port.
fn engine_of(holder: &Holder) -> Option<&'static str> {
    match holder.name.as_str() {
        "docker-proxy" | "dockerd" => Some("docker"),
        "conmon" => Some("podman"),
        _ => None,
    }
}

fn fix(holder: &Holder, port: u16) -> String {
    match (engine_of(holder), &holder.unit) {
        // These processes belong to the engine's unit, which all other containers need too.
        (Some("docker"), _) => format!("docker stop $(docker ps -q --filter publish={port})"),
        (Some(engine), _) => format!("{engine} ps # stop the container that publishes port {port}"),
        _ if holder.pid == 1 && holder.name == "systemd" => {
            format!("systemctl list-sockets # disable the socket unit for port {port}")
        }
        (None, Some(unit)) => format!("systemctl disable --now {}", quote(unit)),
        (None, None) => format!("kill {}", holder.pid),
    }
}

#[cfg(test)]
mod tests {
    use super::{Holder, Listener, Protocol, RequiredPort, judge};

    fn needed(address: &str, port: u16) -> RequiredPort {
        RequiredPort { what: "HTTP", protocol: Protocol::Tcp, address: address.parse().unwrap(), port }
    }

    fn listener(address: &str, port: u16, name: &str, program: Option<&str>) -> Listener {
        let holder = Holder {
            pid: 17,
            name: name.to_owned(),
            program: program.map(str::to_owned),
            unit: match name {
                "nginx" => Some("nginx.service".to_owned()),
                "docker-proxy" => Some("docker.service".to_owned()),
                _ => None,
            },
        };
        Listener { protocol: Protocol::Tcp, address: address.parse().unwrap(), port, holder: Some(holder) }
    }

    #[test]
    fn reports_conflicting_program_and_the_command_that_stops_it() {
        let found = judge(
            &[needed("127.0.0.1", 8500)],
            &[listener("0.0.0.0", 8500, "nginx", Some("/usr/sbin/nginx"))],
            false,
        );
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert_eq!(finding.symptom, "port 8500/tcp (HTTP) is in use by nginx (pid 17)");
        assert_eq!(finding.fix, "systemctl disable --now nginx.service");
        let found = judge(&[needed("::1", 8500)], &[listener("::", 8500, "python3", None)], false);
        assert_eq!(found.findings[0].fix, "kill 17");
    }

    #[test]
    fn ignores_own_agent_and_other_addresses_protocols_and_ports() {
        let listeners = [
            listener("127.0.0.1", 8500, "consul", Some("/opt/bin/corediscover (deleted)")),
            listener("10.0.0.1", 8500, "nginx", None),
            Listener { protocol: Protocol::Udp, ..listener("127.0.0.1", 8500, "nginx", None) },
            listener("127.0.0.1", 8501, "nginx", None),
        ];
        assert!(judge(&[needed("127.0.0.1", 8500)], &listeners, false).is_fine());
    }

    #[test]
    fn docker_proxy_may_hold_the_port_if_the_agent_responds() {
        let listeners = [listener("0.0.0.0", 8500, "docker-proxy", Some("/usr/bin/docker-proxy"))];
        assert!(judge(&[needed("127.0.0.1", 8500)], &listeners, true).is_fine());
        let found = judge(&[needed("127.0.0.1", 8500)], &listeners, false);
        assert_eq!(found.findings[0].fix, "docker stop $(docker ps -q --filter publish=8500)");
    }

    #[test]
    fn a_program_that_only_root_can_see_is_reported_as_not_checked() {
        let hidden = Listener { holder: None, ..listener("127.0.0.1", 8500, "", None) };
        let found = judge(&[needed("127.0.0.1", 8500)], &[hidden], false);
        assert!(found.findings.is_empty() && found.not_checked[0].contains("only root"), "{found:?}");
    }

    #[test]
    fn hashicorp_consul_counts_as_a_conflict() {
        let listeners = [listener("127.0.0.1", 8500, "consul", Some("/usr/bin/consul"))];
        assert_eq!(judge(&[needed("127.0.0.1", 8500)], &listeners, true).findings.len(), 1);
    }
}
