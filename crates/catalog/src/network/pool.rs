//! The addresses of a network that are available as stable addresses.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

/// The first and the last address of each block, except those of the whole subnet. Docker has never assigned them, so
/// the pool needs no space of its own, even in a network whose blocks are all in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StablePool {
    pub subnet: Ipv4Net,
    pub block_prefix: u8,
}

impl StablePool {
    /// The bits of an address that give its position in its block.
    pub fn host_mask(&self) -> u32 {
        u32::MAX.checked_shr(self.block_prefix.into()).unwrap_or_default()
    }

    pub fn contains(&self, address: Ipv4Addr) -> bool {
        let (mask, subnet) = (self.host_mask(), self.subnet);
        subnet.network() < address
            && address < subnet.broadcast()
            && [0, mask].contains(&(address.to_bits() & mask))
    }

    /// All addresses, in ascending order.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + Clone {
        let blocks = self.subnet.subnets(self.block_prefix).into_iter().flatten();
        blocks
            .flat_map(|block| [block.network(), block.broadcast()])
            .filter(|address| self.contains(*address))
    }
}
