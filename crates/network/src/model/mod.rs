//! The configuration that a machine needs for a topology, and its differences from the actual configuration.

pub(crate) mod client_address;
pub(crate) mod docker;
pub(crate) mod firewall;
pub(crate) mod isolation;
pub(crate) mod memory;
pub(crate) mod peers;
pub(crate) mod plan;
pub(crate) mod queries;
pub(crate) mod routing;
pub(crate) mod stable;
pub mod status;
#[cfg(test)]
mod tests;

use self::firewall::Chain;
use self::plan::Plan;
use self::stable::Targets;

/// The chains without which the network does not work.
pub(crate) fn essential_chains(plan: &Plan, targets: &Targets) -> Vec<Chain> {
    isolation::chains(plan).into_iter().chain(stable::chains(plan, targets)).collect()
}
