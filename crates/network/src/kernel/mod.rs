//! Reads and changes the kernel's links, routes and firewall rules.

pub(crate) mod conntrack;
mod programs;
pub(crate) mod wireguard;

use std::io::Write as _;
use std::net::Ipv4Addr;

use anyhow::Context as _;
use corediscover_catalog::network::RESOLVER;
use corediscover_host::{bounded, interfaces};

pub(crate) use self::programs::DOCKERD;
use self::programs::{IP, IPTABLES_RESTORE, IPTABLES_SAVE};
use crate::model::firewall::Rules;
use crate::model::plan::Plan;
use crate::model::routing::{Route, Routing};

const IP_FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";

pub(crate) async fn routing() -> anyhow::Result<Routing> {
    let links = IP.run(&["-json", "address", "show"], "").await?;
    let routes = IP.run(&["-json", "-4", "route", "show", "table", "all"], "").await?;
    let rules = IP.run(&["-json", "-4", "rule", "show"], "").await?;
    Ok(Routing {
        rules: serde_json::from_str(&rules).context("cannot parse the output of `ip -json rule`")?,
        links: serde_json::from_str(&links).context("cannot parse the output of `ip -json address`")?,
        routes: serde_json::from_str(&routes).context("cannot parse the output of `ip -json route`")?,
    })
}

/// The device through which the kernel sends packets to an address, after all routing rules.
pub(crate) async fn device_towards(address: Ipv4Addr) -> anyhow::Result<Option<String>> {
    let output = IP.run(&["-json", "route", "get", &address.to_string()], "").await?;
    let routes: Vec<Route> =
        serde_json::from_str(&output).context("cannot parse the output of `ip -json route get`")?;
    Ok(routes.into_iter().find_map(|route| route.dev))
}

/// Runs commands of `ip`. A failure does not keep the later commands from running, since they may serve other networks.
pub(crate) async fn change_routing(commands: &[String]) -> anyhow::Result<()> {
    if commands.is_empty() {
        return Ok(());
    }
    let result = IP.run(&["-force", "-batch", "-"], &(commands.join("\n") + "\n")).await;
    result.with_context(|| {
        format!("cannot change the links and routes, beginning with `ip {}`", commands[0])
    })?;
    tracing::info!(changes = commands.len(), "updated the links and routes");
    Ok(())
}

/// Passes the current firewall rules to `evaluate`.
pub(crate) async fn with_rules<T>(evaluate: impl FnOnce(&Rules<'_>) -> T) -> anyhow::Result<T> {
    let saved = IPTABLES_SAVE.run(&[], "").await?;
    Ok(evaluate(&Rules::parse(&saved)?))
}

/// Runs a script that [`Rules`] has written.
pub(crate) async fn change_rules(script: &str) -> anyhow::Result<()> {
    if !script.is_empty() {
        IPTABLES_RESTORE
            .run(&["--noflush", "--wait"], script)
            .await
            .context("cannot change the firewall rules")?;
        tracing::info!(lines = script.lines().count(), "updated the firewall rules");
    }
    Ok(())
}

/// Makes the bridges respond to ARP requests for remote containers, without the default delay of up to 0.8 s.
pub(crate) fn enable_proxy_arp(plan: &Plan) -> anyhow::Result<()> {
    for bridge in plan.networks.iter().map(|network| &network.bridge) {
        set_parameter(&format!("/proc/sys/net/ipv4/neigh/{bridge}/proxy_delay"), "0")?;
        set_parameter(&format!("/proc/sys/net/ipv4/conf/{bridge}/proxy_arp"), "1")?;
    }
    Ok(())
}

pub(crate) fn is_forwarding() -> bool {
    !bounded::read_to_string(IP_FORWARD).is_ok_and(|value| value.trim() == "0")
}

/// Whether the machine has the address at which systemd-resolved serves containers.
pub(crate) fn has_resolver_address() -> bool {
    interfaces::addresses().is_ok_and(|all| all.iter().any(|(_, address)| *address == RESOLVER))
}

pub(crate) fn enable_forwarding() -> anyhow::Result<()> {
    set_parameter(IP_FORWARD, "1")
}

fn set_parameter(path: &str, value: &str) -> anyhow::Result<()> {
    if bounded::read_to_string(path).is_ok_and(|current| current.trim() == value) {
        return Ok(());
    }
    let file = std::fs::File::options().write(true).open(path);
    file.and_then(|mut file| file.write_all(value.as_bytes())).with_context(|| format!("cannot write {path}"))
}
