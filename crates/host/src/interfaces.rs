//! This machine's addresses and gateway. `host::address` decides which address is advertised.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::Context as _;

use crate::hint::advise;

/// The IP addresses of all interfaces, each with its interface name. Includes loopback and interfaces that
/// are down.
///
/// # Errors
/// The operating system's error.
pub fn addresses() -> anyhow::Result<Vec<(String, IpAddr)>> {
    let found = nix::ifaddrs::getifaddrs().context("cannot list the network interfaces")?;
    let mut addresses = Vec::new();
    for interface in found {
        let Some(address) = interface.address else { continue };
        let ip = match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
            (Some(v4), _) => IpAddr::V4(v4.ip()),
            (_, Some(v6)) => IpAddr::V6(v6.ip()),
            _ => continue,
        };
        addresses.push((interface.interface_name, ip));
    }
    Ok(addresses)
}

/// Adds a hint to a bind error. If `address` is not local, the hint lists this machine's addresses; otherwise
/// it is `advice`.
pub fn not_bound(address: IpAddr, error: std::io::Error, advice: &str) -> anyhow::Error {
    if error.kind() != ErrorKind::AddrNotAvailable {
        return advise(error.into(), advice);
    }
    let own = addresses().unwrap_or_default();
    let own: Vec<String> =
        own.iter().map(|(interface, address)| format!("{address} ({interface})")).collect();
    advise(error.into(), format!("this machine has no address {address}; it has {}", own.join(", ")))
}

/// The first IPv4 address of an interface, whether it is up or down, and its prefix length.
///
/// # Errors
/// The operating system's error.
pub fn network(interface: &str) -> anyhow::Result<Option<(Ipv4Addr, u32)>> {
    let found = nix::ifaddrs::getifaddrs().context("cannot list the network interfaces")?;
    let mut own = found.filter(|found| found.interface_name == interface);
    Ok(own.find_map(|found| {
        let address = found.address?.as_sockaddr_in()?.ip();
        let mask = found.netmask?.as_sockaddr_in()?.ip();
        Some((address, mask.to_bits().leading_ones()))
    }))
}

/// The IPv4 default gateway from the kernel's routing table. Inside a container this is usually the host's bridge.
///
/// # Errors
/// If the routing table cannot be read.
pub fn default_gateway() -> anyhow::Result<Option<Ipv4Addr>> {
    let table = std::fs::read_to_string("/proc/net/route").context("cannot read /proc/net/route")?;
    Ok(parse_default_gateway(&table))
}

fn parse_default_gateway(table: &str) -> Option<Ipv4Addr> {
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (destination, gateway) = (fields.next()?, fields.next()?);
        let gateway = u32::from_str_radix(gateway, 16).ok()?;
        // The kernel prints the address as a native-endian word.
        (destination == "00000000" && gateway != 0).then(|| Ipv4Addr::from(gateway.to_ne_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::{addresses, network, not_bound, parse_default_gateway};
    use crate::hint::report;

    #[test]
    fn the_default_gateway_is_read_from_the_kernels_table() {
        let table =
            "Iface\tDestination\tGateway \tFlags\neth0\t0000A8C0\t00000000\t1\neth0\t00000000\t010011AC\t3\n";
        assert_eq!(parse_default_gateway(table).unwrap().to_string(), "172.17.0.1");
        assert_eq!(parse_default_gateway("Iface\n"), None);
    }

    #[test]
    fn binding_a_foreign_address_lists_the_local_addresses() {
        let address = "192.0.2.1".parse().unwrap();
        let message = |kind: ErrorKind| report(&not_bound(address, kind.into(), "is it in use?"));
        assert!(message(ErrorKind::AddrInUse).ends_with("\nhint: is it in use?"));
        let message = message(ErrorKind::AddrNotAvailable);
        assert!(message.contains("\nhint: this machine has no address 192.0.2.1; it has "), "{message}");
        assert!(message.contains("127.0.0.1 (lo)"), "{message}");
    }

    #[test]
    fn the_loopback_address_is_among_the_addresses() {
        assert!(addresses().unwrap().iter().any(|(_, ip)| ip.is_loopback()));
        let (address, prefix) = network("lo").unwrap().unwrap();
        assert!(address.is_loopback() && prefix == 8, "{address}/{prefix}");
        assert_eq!(network("no such interface").unwrap(), None);
    }
}
