//! The ports and networks that are in use on a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use corediscover_registration::application::is_marked;

use super::exposure::{Exposure, MachinePort};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    pub address: IpAddr,
    pub socket: MachinePort<'static>,
}

/// The facts about one machine.
#[derive(Debug, Clone, Default)]
pub struct MachineFacts {
    pub listeners: BTreeSet<Listener>,
    /// The Docker networks that do not belong to the cluster.
    pub local_networks: BTreeSet<String>,
    pub has_proxy: bool,
    /// The TCP ports that the proxy forwards. It keeps them open for a while after their service is gone.
    pub proxy_ports: BTreeSet<u16>,
}

impl MachineFacts {
    /// Prints the text that [`MachineFacts::parse`] reads.
    pub const SCRIPT: &'static str = include_str!("machine_facts.sh");

    pub fn parse(text: &str) -> Self {
        let mut facts = Self::default();
        for line in text.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["network", name] => drop(facts.local_networks.insert(name.to_owned())),
                ["listen", name] => facts.proxy_ports.extend(name.trim_start_matches("tcp:").parse::<u16>()),
                ["tcp", _, local, ..] => facts.listeners.extend(listener("tcp", local)),
                ["udp", _, local, ..] => facts.listeners.extend(listener("udp", local)),
                _ => {}
            }
        }
        facts
    }

    pub(super) fn occupies(&self, exposure: &Exposure, catalog: &BTreeMap<String, Vec<String>>) -> bool {
        if let Some(MachinePort { port, protocol: "tcp" }) = exposure.socket()
            && self.proxy_ports.contains(&port)
        {
            let route = format!("urlprefix-:{port}");
            let mut tags = catalog.values().filter(|tags| !is_marked(tags)).flatten();
            return tags.any(|tag| tag.split(' ').next() == Some(&route));
        }
        let wanted = if let Exposure::Host { address, .. } = exposure { *address } else { None };
        self.listeners.iter().any(|Listener { address, socket }| {
            exposure.socket() == Some(*socket)
                && (address.is_unspecified() || wanted.is_none_or(|wanted| wanted == *address))
        })
    }
}

/// The kernel prints an address as little-endian words, on all architectures that corediscover supports.
fn listener(protocol: &'static str, text: &str) -> Option<Listener> {
    let (address, port) = text.split_once(':')?;
    let bits = u128::from_str_radix(address, 16).ok()?;
    let address: IpAddr = if address.len() == 8 {
        Ipv4Addr::from_bits(u32::try_from(bits).ok()?.swap_bytes()).into()
    } else {
        let mut bytes = bits.to_be_bytes();
        bytes.chunks_mut(4).for_each(<[u8]>::reverse);
        Ipv6Addr::from(bytes).to_canonical()
    };
    Some(Listener { address, socket: MachinePort { port: u16::from_str_radix(port, 16).ok()?, protocol } })
}
