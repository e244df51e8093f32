//! Selects the address that a machine advertises to the cluster, and explains the choice.
//!
//! This module does no I/O: `host::address` reads files and the kernel's tables into [`Facts`]. A successful
//! choice includes its reason; a failure lists every candidate and why it was rejected.

mod choose;
pub mod networks;
mod objection;
mod source;
pub mod template;
#[cfg(test)]
mod tests;
pub mod variables;

use std::collections::BTreeSet;
use std::net::IpAddr;

pub use self::choose::{
    CandidateAddress, Choice, Refusal, Verdict, choose, choose_default, choose_public_v6,
};
pub use self::objection::{Objection, is_container_interface, objection};
pub use self::source::{AddressSource, AddressSourceError, interface_name};
use self::variables::Variable;

/// The kernel's flags of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are the kernel's flags")]
pub struct Flags {
    /// The interface is up.
    pub up: bool,
    /// Supports broadcast.
    pub broadcast: bool,
    /// The loopback interface.
    pub loopback: bool,
    /// A point-to-point link.
    pub point_to_point: bool,
    /// Supports multicast.
    pub multicast: bool,
}

/// One address of one interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The interface's name.
    pub interface: String,
    pub address: IpAddr,
    /// Length of the network prefix in bits.
    pub prefix: u8,
    /// The interface's flags.
    pub flags: Flags,
}

/// The machine's network configuration and address files, from which an address is chosen.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// Addresses of all interfaces, in the kernel's order.
    pub addresses: Vec<InterfaceAddress>,
    /// The interface of the IPv4 default route, or else of the IPv6 default route.
    pub default_interface: Option<String>,
    /// The source address that the kernel uses for the IPv4 default route.
    pub default_v4: Option<IpAddr>,
    /// The source address that the kernel uses for the IPv6 default route.
    pub default_v6: Option<IpAddr>,
    /// Bridges without a port that leads outside the machine, such as container networks.
    pub inner_bridges: BTreeSet<String>,
    /// The files with address variables, and their content; `None` if a file does not exist.
    pub files: Vec<(String, Option<Vec<Variable>>)>,
}

impl Facts {
    /// The interface that has this address.
    pub fn interface_of(&self, address: IpAddr) -> Option<&InterfaceAddress> {
        self.addresses.iter().find(|entry| entry.address == address)
    }
}
