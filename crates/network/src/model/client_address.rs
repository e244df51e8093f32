//! The firewall rules with which a client of a published port never appears to be inside the network.
//!
//! The proxy accepts such connections, so the machine's own firewall applies to them. It connects to a container in one
//! of two ways:
//!
//! * With the client's address as its source, to a container on this machine. A mark routes the responses back to the
//!   proxy instead of the client.
//! * With the source [`OUTSIDE_CLIENT`], to any container. WireGuard carries only the addresses of the sender's blocks, so
//!   the connection crosses it from an address that no container has, and the other machine translates it back.

use corediscover_catalog::network::{DEVICE, OUTSIDE_CLIENT};

use super::firewall::Chain;
use super::plan::{BRIDGE_PREFIX, Plan};

/// The mark and its mask. wg-quick, Tailscale and Docker use other bits.
pub(super) const MARK: &str = "0x10000000/0x10000000";
/// The routing table that delivers marked packets to this machine.
pub(super) const ROUTING_TABLE: &str = "8303";

/// The rules for the chain POSTROUTING of the table `nat`.
pub(super) fn translations(plan: &Plan) -> Vec<String> {
    let mut rules = Vec::new();
    for network in &plan.networks {
        rules.extend(network.unassigned_addresses().next().map(|source| {
            format!("-s {OUTSIDE_CLIENT}/32 -d {} -o {DEVICE} -j SNAT --to-source {source}", network.subnet)
        }));
    }
    let to_outside =
        |pattern| format!("-s {pattern} -o {BRIDGE_PREFIX}+ -j SNAT --to-source {OUTSIDE_CLIENT}");
    rules.extend(plan.pool_patterns().map(to_outside));
    rules
}

/// Only the proxy's connections with a client's address need these chains, so the network works without them.
pub(crate) fn chains(plan: &Plan) -> Vec<Chain> {
    let range = plan.settings.range;
    let outgoing = format!("-d {range} -p tcp -m addrtype ! --src-type LOCAL -j CONNMARK --set-xmark {MARK}");
    let returning = format!("-i {BRIDGE_PREFIX}+ -m connmark --mark {MARK} -j MARK --set-xmark {MARK}");
    vec![
        Chain::new("mangle", "OUTPUT", &["OUTPUT"], vec![outgoing]),
        Chain::new("mangle", "PREROUTING", &["PREROUTING"], vec![returning]),
    ]
}
