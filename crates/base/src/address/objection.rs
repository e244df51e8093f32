//! Reasons not to advertise an address.

use std::fmt;
use std::net::IpAddr;

use super::Facts;
use super::networks::is_link_local;

/// Why other machines cannot use an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Objection {
    /// The value is not an IP address.
    NoAddress,
    /// `0.0.0.0` or `::`.
    Wildcard,
    /// Reaches only the machine itself.
    Loopback,
    /// Valid on one link only.
    LinkLocal,
    /// A multicast address.
    Multicast,
    /// Reserved blocks: `0.0.0.0/8` and `240.0.0.0/4`.
    Reserved,
    /// On a container network inside this machine.
    Containers(String),
    /// On an interface that is down.
    Down(String),
    /// Not assigned to any local interface: the value is outdated or meant for another machine.
    Elsewhere,
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAddress => f.write_str("not an IP address"),
            Self::Wildcard => f.write_str("a wildcard, which no machine can connect to"),
            Self::Loopback => f.write_str("loopback: other machines would reach themselves"),
            Self::LinkLocal => f.write_str("link-local: valid on one link only"),
            Self::Multicast => f.write_str("multicast: the address of a group, not of one machine"),
            Self::Reserved => f.write_str("reserved: no machine can use it"),
            Self::Containers(interface) => {
                write!(f, "{interface} is a container network inside this machine")
            }
            Self::Down(interface) => write!(f, "{interface} is down"),
            Self::Elsewhere => f.write_str("not assigned to any interface of this machine"),
        }
    }
}

/// Returns the first reason not to advertise `address`, based on its type or its interface.
pub fn objection(address: IpAddr, facts: &Facts) -> Option<Objection> {
    let reserved = match address {
        IpAddr::V4(v4) => v4.octets()[0] == 0 || v4.octets()[0] >= 240,
        IpAddr::V6(_) => false,
    };
    if address.is_unspecified() {
        return Some(Objection::Wildcard);
    }
    if address.is_loopback() {
        return Some(Objection::Loopback);
    }
    if address.is_multicast() {
        return Some(Objection::Multicast);
    }
    if is_link_local(address) {
        return Some(Objection::LinkLocal);
    }
    if reserved {
        return Some(Objection::Reserved);
    }
    let entry = facts.interface_of(address)?;
    if is_container_interface(&entry.interface, facts) {
        return Some(Objection::Containers(entry.interface.clone()));
    }
    (!entry.flags.up).then(|| Objection::Down(entry.interface.clone()))
}

/// Whether an interface belongs to a local container network: it has a name that Docker, Podman, CNI, LXC or
/// libvirt uses, or it is a bridge without an external port. The interface of the default route is always
/// excluded, whatever its name, because inside a container a tunnel may be called `docker0`.
pub fn is_container_interface(name: &str, facts: &Facts) -> bool {
    if facts.default_interface.as_deref() == Some(name) {
        return false;
    }
    let numbered = |prefix: &str| {
        name.strip_prefix(prefix).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
    };
    // Docker names its bridges `br-` plus 12 hex digits. `br-ex` is the external bridge of an OpenStack host.
    let of_docker = name
        .strip_prefix("br-")
        .is_some_and(|id| id.len() == 12 && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')));
    of_docker
        || name == "docker_gwbridge"
        || name.starts_with("veth")
        || ["docker", "podman", "cni", "cni-podman", "lxcbr", "lxdbr", "virbr"].into_iter().any(numbered)
        || facts.inner_bridges.contains(name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Objection, is_container_interface, objection};
    use crate::address::tests::{entry, facts};

    #[test]
    fn rejects_addresses_that_other_machines_cannot_use() {
        let facts = facts(&["eth0 10.0.0.1/24", "docker0 172.17.0.1/16", "br-0123456789ab 172.18.0.1/16"]);
        for (address, expected) in [
            ("0.0.0.0", Objection::Wildcard),
            ("::", Objection::Wildcard),
            ("127.0.1.1", Objection::Loopback),
            ("::1", Objection::Loopback),
            ("169.254.1.1", Objection::LinkLocal),
            ("fe80::1", Objection::LinkLocal),
            ("224.0.0.1", Objection::Multicast),
            ("ff02::1", Objection::Multicast),
            ("0.0.0.7", Objection::Reserved),
            ("255.255.255.255", Objection::Reserved),
            ("172.17.0.1", Objection::Containers("docker0".to_owned())),
            ("172.18.0.1", Objection::Containers("br-0123456789ab".to_owned())),
        ] {
            assert_eq!(objection(address.parse().unwrap(), &facts), Some(expected), "{address}");
        }
        for address in ["10.0.0.1", "192.0.2.7", "fd00::1"] {
            assert_eq!(objection(address.parse().unwrap(), &facts), None, "{address}");
        }
    }

    #[test]
    fn rejects_address_of_a_down_interface() {
        let mut facts = facts(&["eth1 10.1.0.1/24"]);
        facts.addresses[0] = entry("eth1 10.1.0.1/24 down");
        let found = objection("10.1.0.1".parse().unwrap(), &facts);
        assert_eq!(found, Some(Objection::Down("eth1".to_owned())));
    }

    #[test]
    fn external_bridge_is_not_a_container_network() {
        let mut facts = facts(&[]);
        facts.inner_bridges = BTreeSet::from(["apps".to_owned()]);
        for name in ["docker0", "docker_gwbridge", "veth12ab", "cni0", "virbr0", "apps", "br-0123456789ab"] {
            assert!(is_container_interface(name, &facts), "{name}");
        }
        for name in ["br-ex", "br0", "br-lan", "bond0", "eth0", "dockerlan", "br-0123456789AB"] {
            assert!(!is_container_interface(name, &facts), "{name}");
        }
        facts.default_interface = Some("apps".to_owned());
        assert!(!is_container_interface("apps", &facts), "the default route leads through it");
    }
}
