//! Finds the address at which containers reach this machine, from the kernel's tables. Prefer querying the
//! Docker engine where possible.

use std::net::{IpAddr, Ipv4Addr};

use super::interfaces;

/// The bridge of Docker's default network.
const INTERFACE: &str = "docker0";

/// The IPv4 address of Docker's bridge. Inside a container, which has no such interface, it is the default gateway.
///
/// # Errors
/// If the kernel's tables cannot be read.
pub fn address() -> anyhow::Result<Option<Ipv4Addr>> {
    let on_bridge = interfaces::addresses()?.into_iter().find_map(|(name, address)| match address {
        IpAddr::V4(address) if name == INTERFACE => Some(address),
        _ => None,
    });
    match on_bridge {
        Some(address) => Ok(Some(address)),
        None => interfaces::default_gateway(),
    }
}
