//! Reads the state of the firewalls that can override iptables: firewalld and native nftables chains.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::DEVICE;
use corediscover_host::{bounded, program};
use corediscover_resolver::model::firewall::{LIST_CHAINS, dropping_forward_chains};

use crate::gaps::gap;
use crate::model::coverage::{Gap, Reason};
use crate::model::network::firewall::{Firewalld, ForwardChain};

/// Timeout for one call of nft or firewall-cmd.
const TIMEOUT: Duration = Duration::from_secs(10);
const FIREWALLD_CONFIGURATION: &str = "/etc/firewalld/firewalld.conf";

/// Returns `None` if firewalld is not running.
pub(super) async fn firewalld() -> Result<Option<Firewalld>, Gap> {
    if optional_output("firewall-cmd", &["--state"]).await?.is_none() {
        return Ok(None);
    }
    // This query fails for a device that has no zone, to which the default zone applies.
    let zone = optional_output("firewall-cmd", &["--get-zone-of-interface", DEVICE]).await?;
    let mut list = vec!["--list-all"];
    list.extend(zone.iter().flat_map(|zone| ["--zone", zone.trim()]));
    Ok(Some(Firewalld {
        // Without the file, firewalld uses its defaults.
        configuration: bounded::read_to_string(FIREWALLD_CONFIGURATION).unwrap_or_default(),
        zone: program::run("firewall-cmd", &list, TIMEOUT).await.map_err(gap)?,
        // Old releases have no policies.
        policies: optional_output("firewall-cmd", &["--get-active-policies"]).await?.unwrap_or_default(),
    }))
}

/// Lists the native forward chains that drop packets by default.
pub(super) async fn forward_chains() -> Result<Vec<ForwardChain>, Gap> {
    // Many machines have no nft, or a kernel without nftables.
    let Some(listed) = optional_output("nft", &LIST_CHAINS).await? else { return Ok(Vec::new()) };
    let mut chains = Vec::new();
    for chain in dropping_forward_chains(&listed).context("cannot parse the output of nft").map_err(gap)? {
        let command = format!("list chain {chain}");
        let rules = program::run("nft", &["--stateless", &command], TIMEOUT).await.map_err(gap)?;
        chains.push(ForwardChain { chain, rules });
    }
    Ok(chains)
}

/// Runs a program. Returns `None` if it is not installed or exits with a failure, and a gap if it hangs.
async fn optional_output(name: &str, arguments: &[&str]) -> Result<Option<String>, Gap> {
    match program::run(name, arguments, TIMEOUT).await.map_err(gap) {
        Err(gap) if gap.reason == Reason::Timeout => Err(gap),
        result => Ok(result.ok()),
    }
}
