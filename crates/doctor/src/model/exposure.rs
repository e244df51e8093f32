//! Lists the machine's listeners, with who can reach each one and what protects it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use corediscover_base::host_facts::{Listener, Protocol};
use corediscover_base::protection::{Protection, Service};
use corediscover_catalog::acl::{Level, SecurityMode, SecurityStatus};
use serde::{Deserialize, Serialize};

use super::one_line;

pub const NAME: &str = "listeners";
/// Gives a cluster a key and default-deny ACLs.
pub(super) const SECURE: &str = "corediscover fleet --machines HOSTS secure # on your workstation";

/// A listening socket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenPort {
    /// The agent's service, or the name of another program.
    pub service: String,
    pub address: String,
    pub reachable_by: String,
    /// `None` for other programs, which are not inspected.
    pub protected_by: Option<String>,
    /// The access of a caller who has no token, key or certificate.
    pub anonymous_access: Option<String>,
    /// The command that closes the listener, if callers can do more than discover services.
    pub close: Option<String>,
}

impl fmt::Display for OpenPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}",
            one_line(&format!("{} on {}, to {}", self.service, self.address, self.reachable_by))
        )?;
        if let (Some(protection), Some(access)) = (&self.protected_by, &self.anonymous_access) {
            writeln!(f, "  protection: {}; without credentials: {}", one_line(protection), one_line(access))?;
        }
        self.close.iter().try_for_each(|command| writeln!(f, "  close: {}", one_line(command)))
    }
}

/// Describes the agent's listeners. `requires_key` means that machines without the cluster key are rejected.
pub fn of_agent(protection: &Protection, security: SecurityStatus, requires_key: bool) -> Vec<OpenPort> {
    let acls = match security.default_policy {
        Level::Off => None,
        Level::Allow => Some("ACLs that allow by default"),
        Level::Deny => Some("ACLs that deny by default"),
    };
    let key = requires_key.then_some("the cluster key");
    let open = |access: &str| (access.to_owned(), Some(SECURE));
    let closed = |access: &str| (access.to_owned(), None);
    let mut ports = Vec::new();
    for listener in &protection.listeners {
        let service = listener.service;
        let verifies =
            protection.certificates.iter().any(|tls| tls.service == service && tls.verify_incoming);
        let (access, close) = match service {
            _ if verifies => closed("no access"),
            Service::Gossip | Service::Rpc if requires_key => closed("no access"),
            Service::Wan => closed("no access"),
            Service::Gossip => open("join the cluster"),
            Service::Dns if acls.is_none() => closed("look up every service and node"),
            Service::Dns if security.mode == SecurityMode::On => closed("look up services and nodes"),
            Service::Dns => closed("look up the services and nodes that the DNS token may read"),
            Service::Http | Service::Https if acls.is_some() => {
                api_access(protection, security.default_policy)
            }
            Service::Rpc | Service::Http | Service::Https => open("read and change everything"),
        };
        let layers = [
            (service == Service::Https).then_some("TLS"),
            verifies.then_some("client certificates"),
            match service {
                Service::Gossip | Service::Rpc => key,
                Service::Wan => key.or(Some("the cluster key or certificates")),
                _ => acls,
            },
        ];
        let layers: Vec<&str> = layers.into_iter().flatten().collect();
        ports.push(OpenPort {
            service: service.to_string(),
            address: listener.address.clone(),
            reachable_by: listener
                .address
                .parse()
                .map_or("users who may write to the socket", audience)
                .to_owned(),
            protected_by: Some(if layers.is_empty() { "none".to_owned() } else { layers.join(", ") }),
            anonymous_access: Some(access),
            close: close.map(str::to_owned),
        });
    }
    ports
}

/// Returns the access of requests without a token, and the command that restricts it.
fn api_access(protection: &Protection, policy: Level) -> (String, Option<&'static str>) {
    let is_discovery = |permission: &String| matches!(permission.as_str(), "node:read" | "service:read");
    match protection.anonymous.as_deref() {
        _ if policy == Level::Allow => {
            ("read and change everything that no rule denies".to_owned(), Some(SECURE))
        }
        None => ("unknown".to_owned(), None),
        Some([]) => ("read the servers' addresses".to_owned(), None),
        Some(permissions) => {
            let show = "corediscover acl token read --id anonymous # remove policies from this token, or unset the \
                        agent's `default` token";
            (permissions.join(", "), (!permissions.iter().all(is_discovery)).then_some(show))
        }
    }
}

/// Lists the TCP listeners that other machines can reach, except those in `known`.
pub fn of_others(listeners: &[Listener], known: &[OpenPort]) -> Vec<OpenPort> {
    let mut ports = BTreeMap::new();
    for listener in listeners.iter().filter(|one| one.protocol == Protocol::Tcp && !one.address.is_loopback())
    {
        let socket = SocketAddr::new(listener.address, listener.port);
        let program = listener.holder.as_ref().map_or("an unknown program", |holder| &holder.name);
        let port = OpenPort {
            service: format!("{program} (not inspected)"),
            address: socket.to_string(),
            reachable_by: audience(socket).to_owned(),
            ..OpenPort::default()
        };
        ports.insert(socket, port);
    }
    ports.into_values().filter(|port| known.iter().all(|own| own.address != port.address)).collect()
}

pub(super) fn audience(socket: SocketAddr) -> &'static str {
    if socket.ip().is_loopback() {
        "local users and containers on the host's network"
    } else if socket.ip().is_unspecified() {
        "all networks and containers, unless a firewall blocks it"
    } else {
        "that network and containers, unless a firewall blocks it"
    }
}
