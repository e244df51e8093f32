//! Tests whether this machine's firewall lets containers reach the resolver. The test query comes from a separate
//! network namespace, through the same bridge or an interface with a similar name. A query from the machine itself
//! would use loopback, which firewalls do not filter.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Context as _;
use corediscover_host::files::read_if_there;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::interfaces;

use super::docker::BRIDGE;
use super::network::Namespace;
use super::unused::ContainerProblem;
use super::{probe, system};
use crate::model::bridge::highest_hosts;
use crate::model::firewall::{BRIDGE_PREFIX, Firewall, LIST_CHAINS};
use crate::model::{LINK_ADDRESS, STANDARD_PORT};

/// File in which ufw records whether it is enabled.
const UFW: &str = "/etc/ufw/ufw.conf";
const UFW_IS_ON: &str = "ENABLED=yes";

/// Name of the interface inside the namespace, as in Docker's containers.
const INSIDE: &str = "eth0";
/// MAC address of the test link's host end. It is high because a bridge without its own address adopts the
/// lowest one among its ports, and containers would keep ours cached after the link is gone.
const HIGHEST: &str = "fe:ff:ff:ff:ff:fe";
/// Address and prefix length of the test link's host end if no bridge is used. Link-local, like
/// [`LINK_ADDRESS`].
const OWN_NETWORK: (Ipv4Addr, u32) = (Ipv4Addr::new(169, 254, 53, 5), 30);
/// Maximum number of bridge addresses to try. The kernel's neighbour table shows which are in use.
const ADDRESSES_MAX: usize = 16;

/// Detects the firewall that filters incoming packets. Falls back to iptables if this user may not list
/// nftables rules.
pub fn firewall() -> Firewall {
    let ufw = read_if_there(Path::new(UFW)).ok().flatten().unwrap_or_default();
    if String::from_utf8_lossy(&ufw).lines().any(|line| line == UFW_IS_ON) {
        return Firewall::Ufw;
    }
    // Many machines do not have nft.
    let listed = system::run("nft", &LIST_CHAINS).unwrap_or_default();
    Firewall::of_chains(&listed)
}

/// Tests the queries of containers: those in Docker's default network, if it exists, and those in user-defined networks.
/// Returns the cause and the rules if the firewall blocks them.
///
/// # Errors
/// If the test cannot run, as without root.
pub fn blocked_container_queries() -> anyhow::Result<Option<ContainerProblem>> {
    let default = interfaces::network(BRIDGE)?.map(|network| (Some(network), BRIDGE.to_owned()));
    let user_defined = (None, format!("{BRIDGE_PREFIX}…, the bridges of Docker's user-defined networks"));
    for (bridge, name) in default.into_iter().chain([user_defined]) {
        if let Err(why) = TestLink::new()?.query(bridge)? {
            let cause = format!("a firewall on this machine blocks traffic that arrives on {name} ({why:#})");
            return Ok(Some(ContainerProblem { cause, fix: firewall().allow() }));
        }
    }
    Ok(None)
}

pub(super) fn must_allow_container_queries() -> anyhow::Result<()> {
    let problem = blocked_container_queries().context(
        "cannot test whether containers can reach the resolver, so Docker was not configured to use it",
    )?;
    let Some(ContainerProblem { cause, fix }) = problem else { return Ok(()) };
    let kept = firewall().kept().map_or_else(String::new, |how| format!(", and {how}"));
    Err(fault(
        format!(
            "containers cannot reach the resolver at {LINK_ADDRESS}:{STANDARD_PORT}, so Docker was not \
             configured to use it: {cause}"
        ),
        format!("run `{fix}`{kept}; then run `corediscover resolved apply --docker` again"),
    ))
}

/// A veth pair that connects the host to an empty network namespace. Dropping it removes the pair.
struct TestLink {
    link: String,
    inside: Namespace,
}

impl Drop for TestLink {
    fn drop(&mut self) {
        // The kernel also removes the link with the namespace, but asynchronously. If it already has, this
        // fails harmlessly.
        drop(system::run("ip", &["link", "delete", &self.link]));
    }
}

impl TestLink {
    fn new() -> anyhow::Result<Self> {
        let inside = Namespace::empty()?;
        let process = std::process::id().to_string();
        // Unique for each process, at most 15 characters long, and with the prefix that firewall rules for Docker's
        // user-defined networks match.
        let link = format!("{BRIDGE_PREFIX}cd{process}");
        let peer = link.clone();
        // The peer's namespace is this process's, which is the machine's.
        inside.within(move || {
            let ends = ["link", "add", INSIDE, "type", "veth", "peer", "name", &peer, "address", HIGHEST];
            system::run("ip", &[&ends[..], &["netns", &process]].concat()).map(drop)
        })?;
        Ok(Self { link, inside })
    }

    /// Sends a query from inside the namespace, through the bridge if there is one. The outer error means
    /// that the test could not be set up, and the inner one that the query got no answer.
    fn query(&self, bridge: Option<(Ipv4Addr, u32)>) -> anyhow::Result<anyhow::Result<()>> {
        let (gateway, prefix) = bridge.unwrap_or(OWN_NETWORK);
        if bridge.is_some() {
            system::run("ip", &["link", "set", &self.link, "master", BRIDGE])?;
        } else {
            let address = format!("{gateway}/{prefix}");
            system::run("ip", &["address", "add", &address, "dev", &self.link])?;
        }
        system::run("ip", &["link", "set", &self.link, "up"])?;
        let own = self.free_address(bridge.is_some(), gateway, prefix)?;
        self.inside.within(move || {
            system::run("ip", &["link", "set", INSIDE, "up"])?;
            system::run("ip", &["address", "add", &format!("{own}/{prefix}"), "dev", INSIDE])?;
            system::run("ip", &["route", "add", "default", "via", &gateway.to_string()])?;
            Ok(probe::query((LINK_ADDRESS, STANDARD_PORT).into(), "localhost").map(drop))
        })
    }

    /// The highest address that is not known to be in use, because Docker assigns the lowest ones.
    fn free_address(&self, on_bridge: bool, gateway: Ipv4Addr, prefix: u32) -> anyhow::Result<Ipv4Addr> {
        let dev = if on_bridge { BRIDGE } else { &self.link };
        let known = system::run("ip", &["-4", "neighbour", "show", "dev", dev])?;
        let is_known = |address: &Ipv4Addr| {
            known.lines().any(|line| line.split_whitespace().next() == Some(&address.to_string()))
        };
        let mut candidates = highest_hosts(gateway, prefix).take(ADDRESSES_MAX);
        candidates
            .find(|address| !is_known(address))
            .with_context(|| format!("{dev} has no free address for the test query"))
            .hint("give Docker's bridge a wider network: `bip` in /etc/docker/daemon.json")
    }
}
