//! The settings that all machines of the container network share, and the addresses that follow from them.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// WireGuard's usual port, 51820, is left to the operator's own VPN.
pub const PORT_DEFAULT: u16 = 8303;
/// Each network costs every machine a bridge, three routes and four firewall rules.
pub(super) const NETWORKS_MAX: u32 = 256;
/// The ranges of RFC 1918, RFC 6598 and RFC 2544. Any other range would hide a part of the Internet.
const PRIVATE_RANGES: [Ipv4Net; 5] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10),
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Settings {
    pub range: Ipv4Net,
    /// The prefix length of a machine's block in a network.
    pub block_prefix: u8,
    /// The number of blocks in each subnet, which is a power of two.
    pub max_machines: u32,
    /// WireGuard's UDP port.
    pub port: u16,
}

impl Default for Settings {
    fn default() -> Self {
        let range = Ipv4Net::new_assert(Ipv4Addr::new(10, 188, 0, 0), 14);
        Self { range, block_prefix: 26, max_machines: 128, port: PORT_DEFAULT }
    }
}

impl Settings {
    /// Checks that the settings leave room for at least one network. The error names the fix.
    pub fn check(&self) -> Result<(), String> {
        let Self { range, block_prefix, max_machines, port } = *self;
        if range != range.trunc() {
            Err(format!("the range {range} does not begin at its first address; write {}", range.trunc()))
        } else if !PRIVATE_RANGES.iter().any(|private| private.contains(&range)) {
            let private = PRIVATE_RANGES.map(|private| private.to_string()).join(", ");
            Err(format!("the range {range} is not private; choose a part of one of {private}"))
        } else if !(22..=29).contains(&block_prefix) {
            Err(format!("the block prefix is {block_prefix}, but must be from 22 to 29"))
        } else if !(4..=1024).contains(&max_machines) || !max_machines.is_power_of_two() {
            Err(format!(
                "the maximum number of machines is {max_machines}, but must be a power of two from 4 to 1024"
            ))
        } else if port == 0 {
            Err("the network's port must not be 0".to_owned())
        } else if self.max_networks() == 0 {
            Err(format!(
                "the range {range} is too small for {max_machines} machines with a /{block_prefix} each; choose a \
                 larger range, or lower the maximum number of machines"
            ))
        } else {
            Ok(())
        }
    }

    /// The number of networks that fit into the range, including the default network.
    pub fn max_networks(&self) -> u32 {
        let bits = self.subnet_prefix().and_then(|prefix| prefix.checked_sub(self.range.prefix_len()));
        bits.map_or(0, |bits| 2_u32.saturating_pow(bits.into()).min(NETWORKS_MAX))
    }

    /// The number of containers that fit into a block, beside its first and last address and the machine's own.
    pub fn max_containers(&self) -> u32 {
        2_u32.saturating_pow(32_u8.saturating_sub(self.block_prefix).into()).saturating_sub(3)
    }

    /// The subnet of the network with this number, or `None` if the range has no such subnet.
    pub fn subnet(&self, network: u32) -> Option<Ipv4Net> {
        nth_part(self.range, self.subnet_prefix()?, network)
    }

    /// A machine's block in a network, or `None` if the range has no such block.
    pub fn block(&self, network: u32, slot: u32) -> Option<Ipv4Net> {
        nth_part(self.subnet(network)?, self.block_prefix, slot)
    }

    fn subnet_prefix(&self) -> Option<u8> {
        self.block_prefix.checked_sub(u8::try_from(self.max_machines.checked_ilog2()?).ok()?)
    }
}

/// The machine's own address in its block.
pub fn gateway(block: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(block.network().to_bits() | 1)
}

fn nth_part(whole: Ipv4Net, prefix: u8, position: u32) -> Option<Ipv4Net> {
    let size = 1_u32.checked_shl(32_u32.checked_sub(prefix.into())?)?;
    let start = whole.network().to_bits().checked_add(position.checked_mul(size)?)?;
    Ipv4Net::new(start.into(), prefix).ok().filter(|part| whole.contains(part))
}

/// The settings that an operator has given for one machine. The others come from the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestedSettings {
    pub range: Option<Ipv4Net>,
    pub block_prefix: Option<u8>,
    pub max_machines: Option<u32>,
    pub port: Option<u16>,
}

impl RequestedSettings {
    /// Takes each missing setting from `base`.
    pub fn or(self, base: Settings) -> Settings {
        Settings {
            range: self.range.unwrap_or(base.range),
            block_prefix: self.block_prefix.unwrap_or(base.block_prefix),
            max_machines: self.max_machines.unwrap_or(base.max_machines),
            port: self.port.unwrap_or(base.port),
        }
    }
}
