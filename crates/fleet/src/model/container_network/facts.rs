//! Reads whether a machine is in the container network, and whether it could join.

use corediscover_catalog::network::{DEVICE, Settings};
use corediscover_network::model::status::Status;
use corediscover_provision::model::network::NetworkOptions;
use ipnet::Ipv4Net;

use crate::model::probe::{self, Report};

/// Shorter prefixes are default routes, which VPN clients often split into parts.
const ROUTE_PREFIX_MIN: u8 = 8;

/// Shell script that runs as root on a machine and prints its state for [`NetworkFacts::read`].
pub(crate) const SCRIPT: &str = probe::script!("container-network.sh");

#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkFacts {
    /// The machine's name in messages.
    pub(crate) name: String,
    /// Whether `fleet up` adds the machine to the cluster, in this run or in an unfinished one.
    pub(crate) is_new: bool,
    /// Whether the network's unit or state exists.
    pub(crate) is_installed: bool,
    pub(crate) is_enabled: bool,
    /// The settings in the unit.
    pub(crate) options: NetworkOptions,
    /// The settings of the network that the machine has joined.
    pub(crate) joined: Option<Settings>,
    /// A message with a fix for each missing prerequisite.
    pub(crate) missing: Vec<String>,
    pub(crate) routes: Vec<String>,
}

impl NetworkFacts {
    pub(crate) fn read(name: &str, output: &str) -> Self {
        let report = Report::parse(output.as_bytes());
        let status = serde_json::from_str::<Status>(&report.text("status")).unwrap_or_default();
        Self {
            name: name.to_owned(),
            is_new: false,
            is_installed: report.has("state") || !report.text("unit").is_empty(),
            is_enabled: report.has("enabled"),
            options: NetworkOptions::from_unit(&report.text("unit")),
            joined: status.settings,
            missing: missing_prerequisites(&report),
            routes: report.lines("routes"),
        }
    }

    /// The reasons why the machine cannot join a network with this range, each with its fix.
    pub(super) fn obstacles(&self, range: Ipv4Net) -> Vec<String> {
        let overlaps = |other: Ipv4Net| {
            other.prefix_len() >= ROUTE_PREFIX_MIN && (range.contains(&other) || other.contains(&range))
        };
        let route = self.routes.iter().find(|route| foreign_destination(route).is_some_and(overlaps));
        let overlap = route.map(|route| {
            format!("the route `{}` overlaps the range {range}; choose another --network-range", route.trim())
        });
        self.missing.iter().cloned().chain(overlap).collect()
    }
}

/// The obstacles that no package removes.
fn missing_prerequisites(report: &Report<'_>) -> Vec<String> {
    let mut missing = Vec::new();
    if report.has("podman") {
        missing.push("Podman is not supported; install Docker instead".to_owned());
    }
    if !report.has("module") && !report.has("tun") {
        missing.push(
            "the kernel has no WireGuard, and wireguard-go needs /dev/net/tun, which is missing; run `modprobe tun`".to_owned(),
        );
    }
    missing
}

/// The destination in a line of `ip route`, unless the route belongs to the container network.
fn foreign_destination(route: &str) -> Option<Ipv4Net> {
    let words: Vec<&str> = route.split_whitespace().collect();
    let is_ours = words.windows(2).any(|pair| match pair {
        ["proto", "83"] | ["dev", DEVICE] => true,
        ["dev", device] => device.strip_prefix("br-core").is_some_and(|id| id.len() == 8),
        _ => false,
    });
    // The destination may follow a type such as `blackhole`, and a single address has no prefix length.
    let parse = |word: &&str| word.parse().or_else(|_| format!("{word}/32").parse()).ok();
    words.iter().take(2).find_map(parse).filter(|_| !is_ours)
}
