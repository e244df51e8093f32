//! Validates the address on which the resolver answers containers. Other machines must not be able to reach
//! that address, because it would be an open resolver for them.

use std::net::{IpAddr, Ipv4Addr};

use corediscover_base::address::{Facts, is_container_interface};

use super::LINK_ADDRESS;

/// Why the resolver must not answer containers on an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BridgeError {
    /// The unspecified address, which means all addresses.
    #[error("{0} stands for all addresses of this machine")]
    Unspecified(IpAddr),
    /// A loopback address. Inside a container, it means the container itself.
    #[error("{0} is a loopback address, which containers cannot reach")]
    Loopback(IpAddr),
    /// A multicast address.
    #[error("{0} is a multicast address, which no bridge can have")]
    Multicast(IpAddr),
    /// The address belongs to an interface that other machines can reach.
    #[error("{address} is on {interface}, which is not a container network")]
    Outside {
        address: IpAddr,
        /// The interface that has it.
        interface: String,
    },
    /// The address is public and not assigned yet, so it could later be assigned to an interface that other
    /// machines can reach.
    #[error("{0} is not assigned to any interface, and it is not a private address")]
    Public(IpAddr),
}

/// The host addresses of a bridge's network, without the bridge's own, highest first.
pub fn highest_hosts(own: Ipv4Addr, prefix: u32) -> impl Iterator<Item = Ipv4Addr> {
    let hosts = u32::MAX.checked_shr(prefix).unwrap_or(0);
    let network = own.to_bits() & !hosts;
    // Without the network address and the broadcast address.
    (1..hosts)
        .rev()
        .map(move |host| Ipv4Addr::from_bits(network | host))
        .filter(move |address| *address != own)
}

/// Rejects an address that other machines may reach. For a bridge that does not exist yet, any private
/// address is accepted (RFC 1918, RFC 4193, RFC 3927).
///
/// # Errors
/// Returns the reason why the address is unsuitable.
pub fn check(requested: IpAddr, facts: &Facts) -> Result<(), BridgeError> {
    // Unwraps IPv4-mapped addresses: `::ffff:0.0.0.0` is `0.0.0.0`.
    let address = requested.to_canonical();
    if address.is_unspecified() {
        return Err(BridgeError::Unspecified(requested));
    }
    if address.is_loopback() {
        return Err(BridgeError::Loopback(requested));
    }
    if address.is_multicast() {
        return Err(BridgeError::Multicast(requested));
    }
    // The resolver always answers on this address.
    if address == LINK_ADDRESS {
        return Ok(());
    }
    let mut there = facts.addresses.iter().filter(|entry| entry.address == address).peekable();
    if there.peek().is_none() {
        let is_private = match address {
            IpAddr::V4(v4) => v4.is_private() || v4.is_link_local(),
            IpAddr::V6(v6) => v6.is_unique_local(),
        };
        return if is_private { Ok(()) } else { Err(BridgeError::Public(requested)) };
    }
    match there.find(|entry| !is_container_interface(&entry.interface, facts)) {
        Some(entry) => Err(BridgeError::Outside { address: requested, interface: entry.interface.clone() }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use corediscover_base::address::{Facts, InterfaceAddress};

    use super::{BridgeError, check, highest_hosts};

    fn facts() -> Facts {
        let entry = |interface: &str, address: &str| InterfaceAddress {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags: corediscover_base::address::Flags::default(),
        };
        Facts {
            addresses: vec![
                entry("lo", "127.0.0.1"),
                entry("eth0", "203.0.113.7"),
                entry("eth1", "10.0.0.7"),
                entry("docker0", "172.17.0.1"),
                entry("br-0123456789ab", "198.51.100.1"),
                entry("docker0", "10.5.0.1"),
                entry("eth1", "10.5.0.1"),
            ],
            default_interface: Some("eth0".to_owned()),
            ..Facts::default()
        }
    }

    #[test]
    fn rejects_addresses_that_other_machines_can_reach() {
        let outside = |address: IpAddr, interface: &str| BridgeError::Outside {
            address,
            interface: interface.to_owned(),
        };
        let at = |text: &str| text.parse::<IpAddr>().unwrap();
        for (address, expected) in [
            ("0.0.0.0", BridgeError::Unspecified(at("0.0.0.0"))),
            ("::", BridgeError::Unspecified(at("::"))),
            ("::ffff:0.0.0.0", BridgeError::Unspecified(at("::ffff:0.0.0.0"))),
            ("127.0.0.53", BridgeError::Loopback(at("127.0.0.53"))),
            ("::1", BridgeError::Loopback(at("::1"))),
            ("224.0.0.251", BridgeError::Multicast(at("224.0.0.251"))),
            ("ff02::fb", BridgeError::Multicast(at("ff02::fb"))),
            ("203.0.113.7", outside(at("203.0.113.7"), "eth0")),
            ("10.0.0.7", outside(at("10.0.0.7"), "eth1")),
            ("::ffff:10.0.0.7", outside(at("::ffff:10.0.0.7"), "eth1")),
            ("10.5.0.1", outside(at("10.5.0.1"), "eth1")),
            ("203.0.113.8", BridgeError::Public(at("203.0.113.8"))),
            ("255.255.255.255", BridgeError::Public(at("255.255.255.255"))),
            ("2001:db8::1", BridgeError::Public(at("2001:db8::1"))),
        ] {
            assert_eq!(check(at(address), &facts()), Err(expected), "{address}");
        }
    }

    #[test]
    fn container_networks_and_unused_private_addresses_are_accepted() {
        for address in ["172.17.0.1", "198.51.100.1", "172.17.42.1", "192.168.9.1", "169.254.53.1", "fd00::1"]
        {
            assert_eq!(check(address.parse().unwrap(), &facts()), Ok(()), "{address}");
        }
    }

    #[test]
    fn lists_hosts_highest_first_without_the_bridge_address() {
        let hosts = |own: &str, prefix: u32| {
            let found = highest_hosts(own.parse().unwrap(), prefix).take(3);
            found.map(|address: Ipv4Addr| address.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(hosts("172.17.0.1", 16), ["172.17.255.254", "172.17.255.253", "172.17.255.252"]);
        assert_eq!(hosts("10.0.0.6", 29), ["10.0.0.5", "10.0.0.4", "10.0.0.3"]);
        assert_eq!(hosts("169.254.53.5", 30), ["169.254.53.6"]);
        for whole in [31, 32] {
            assert_eq!(hosts("10.0.0.1", whole), [""; 0], "/{whole}");
        }
    }
}
