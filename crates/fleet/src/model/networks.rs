//! Finds addresses where all machines can reach each other, from the routing data of their kernels.

use std::net::{IpAddr, Ipv4Addr};

/// A machine's IPv4 addresses, and the networks that it is directly connected to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Networks {
    addresses: Vec<Ipv4Addr>,
    /// Directly connected networks, as pairs of address and mask.
    networks: Vec<(u32, u32)>,
}

impl Networks {
    /// Parses `/proc/net/fib_trie` and `/proc/net/route`.
    pub fn parse(fib_trie: &str, route: &str) -> Self {
        let mut addresses = Vec::new();
        let mut leaf: Option<Ipv4Addr> = None;
        for line in fib_trie.lines() {
            let line = line.trim();
            if let Some(address) = line.strip_prefix("|-- ") {
                leaf = address.parse().ok();
            } else if line.starts_with("/32 host LOCAL")
                && let Some(address) = leaf.filter(|address| !address.is_loopback())
                && !addresses.contains(&address)
            {
                addresses.push(address);
            }
        }
        let number = |word: &str| {
            u32::from_str_radix(word, 16).ok().map(|word| u32::from_be_bytes(word.to_ne_bytes()))
        };
        let network = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let (network, gateway, mask) = (words.get(1)?, words.get(2)?, words.get(7)?);
            (*gateway == "00000000" && *mask != "00000000")
                .then(|| Some((number(network)?, number(mask)?)))?
        };
        Self { addresses, networks: route.lines().skip(1).filter_map(network).collect() }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().copied().map(IpAddr::V4)
    }

    /// The machine's address in a network that also contains `other`.
    pub(crate) fn address_beside(&self, other: IpAddr) -> Option<IpAddr> {
        let IpAddr::V4(other) = other else { return None };
        let mut shared =
            self.networks.iter().filter(|(network, mask)| u32::from(other) & mask == network & mask);
        shared.find_map(|network| self.address_in(*network)).filter(|own| *own != other).map(IpAddr::V4)
    }

    fn address_in(&self, (network, mask): (u32, u32)) -> Option<Ipv4Addr> {
        self.addresses.iter().copied().find(|address| u32::from(*address) & mask == network & mask)
    }
}

/// The machines' addresses in the first network that all of them share. Networks in which two machines have the same address are
/// skipped, because they do not connect the machines: Docker's bridge, or the NAT of virtual machines.
pub fn common(machines: &[Networks]) -> Option<Vec<IpAddr>> {
    let first = machines.first()?;
    first.networks.iter().find_map(|network| {
        let addresses: Option<Vec<Ipv4Addr>> =
            machines.iter().map(|machine| machine.address_in(*network)).collect();
        let addresses = addresses?;
        let alike = (1..addresses.len()).any(|number| addresses[..number].contains(&addresses[number]));
        (!alike).then(|| addresses.into_iter().map(IpAddr::V4).collect())
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Networks, common};

    pub(in crate::model) fn machine(addresses: &[&str]) -> Networks {
        let mut trie =
            "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        /0 universe UNICAST\nLocal:\n"
                .to_owned();
        trie.push_str("     |-- 127.0.0.1\n        /32 host LOCAL\n");
        for address in addresses {
            for part in ["     |-- ", *address, "\n        /32 host LOCAL\n"] {
                trie.push_str(part);
            }
        }
        // Little-endian, as on all supported processors.
        let route = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                     eth0\t00000000\t0202000A\t0003\t0\t0\t0\t00000000\n\
                     eth0\t0002000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\n\
                     docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\n\
                     eth1\t00801CAC\t00000000\t0001\t0\t0\t0\t00FFFFFF\n";
        Networks::parse(&trie, route)
    }

    #[test]
    fn machines_behind_a_nat_use_the_network_where_their_addresses_differ() {
        let one = machine(&["10.0.2.15", "172.17.0.1", "172.28.128.3"]);
        let other = machine(&["10.0.2.15", "172.17.0.1", "172.28.128.4"]);
        let found: Vec<String> =
            common(&[one.clone(), other]).unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(found, ["172.28.128.3", "172.28.128.4"]);
        assert_eq!(common(&[one.clone(), machine(&["10.0.2.15"])]), None);
        assert_eq!(common(&[one]).unwrap()[0].to_string(), "10.0.2.15");
        assert_eq!(common(&[]), None);
    }
}
