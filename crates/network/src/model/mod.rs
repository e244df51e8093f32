//! The configuration that a machine needs for a topology, and its differences from the actual configuration.

pub(crate) mod docker;
pub(crate) mod firewall;
pub(crate) mod peers;
pub(crate) mod plan;
pub(crate) mod routing;
pub mod status;
#[cfg(test)]
mod tests;
