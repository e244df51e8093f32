//! Links, addresses and routes: the output of `ip -json`, and the commands for `ip -batch`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use corediscover_catalog::network::{DEVICE, OUTSIDE_CLIENT};
use ipnet::Ipv4Net;
use serde::Deserialize;

use super::client_address::{MARK, ROUTING_TABLE};
use super::plan::{Network, Plan, is_own_bridge};
use super::status::{Problem, ProblemKind};

/// The protocol number that marks our routes. Neither the kernel nor iproute2 assigns it.
const PROTOCOL: &str = "83";
/// The metric of the route that rejects the unused parts of the range. It must not replace a bridge's own route.
const FALLBACK_METRIC: u32 = 4096;
/// The size of WireGuard's headers over IPv6, which wg-quick also subtracts for IPv4.
const OVERHEAD: u32 = 80;
/// Shorter prefixes are default routes, which VPN clients divide into parts such as `0.0.0.0/1`.
const SPECIFIC_PREFIX_MIN: u8 = 8;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    pub ifname: String,
    pub mtu: u32,
    flags: Vec<String>,
    addr_info: Vec<Address>,
}

#[derive(Debug, Deserialize)]
struct Address {
    local: Option<IpAddr>,
    #[serde(default)]
    prefixlen: u8,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.has_flag("UP")
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|found| found == flag)
    }

    fn has_address(&self, address: IpAddr) -> bool {
        self.addr_info.iter().any(|found| found.local == Some(address))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Route {
    dst: String,
    pub dev: Option<String>,
    prefsrc: Option<Ipv4Addr>,
    protocol: String,
    /// `None` for the main table.
    table: Option<String>,
}

impl Route {
    fn destination(&self) -> Option<Ipv4Net> {
        self.dst.parse().ok().or_else(|| self.dst.parse::<Ipv4Addr>().ok().map(Ipv4Net::from))
    }

    /// The arguments of `ip route` that describe this route, if it is one of ours.
    fn as_own(&self) -> Option<String> {
        if self.protocol != PROTOCOL {
            return None;
        }
        if let Some(table) = &self.table {
            return Some(local_route(&self.dst, table));
        }
        let destination = self.destination()?;
        match &self.dev {
            Some(device) => Some(device_route(destination, device, self.prefsrc?)),
            None => Some(fallback_route(destination)),
        }
    }
}

fn device_route(destination: Ipv4Net, device: &str, source: Ipv4Addr) -> String {
    format!("{destination} dev {device} src {source} proto {PROTOCOL}")
}

/// Delivers packets to this machine. Unlike an address on a device, such a route is invisible to programs that choose
/// an address to advertise.
fn local_route(destination: &str, table: &str) -> String {
    format!("local {destination} dev lo table {table} metric {FALLBACK_METRIC} proto {PROTOCOL}")
}

fn local_routes() -> [String; 2] {
    [local_route(&OUTSIDE_CLIENT.to_string(), "local"), local_route("default", ROUTING_TABLE)]
}

/// The arguments of `ip rule`. The rule precedes those of VPN clients, which would send the packets into their tunnel.
///
/// Without `from`, the reverse path check would find the container's address to be local if `src_valid_mark` is set.
/// systemd-networkd deletes foreign rules, except for the kernel's.
fn marked_rule(range: Ipv4Net) -> String {
    format!("from {range} fwmark {MARK} table {ROUTING_TABLE} priority {PROTOCOL} protocol kernel")
}

/// Makes connections to an unknown network fail at once, and keeps Docker from choosing the range for other networks.
fn fallback_route(range: Ipv4Net) -> String {
    format!("unreachable {range} metric {FALLBACK_METRIC} proto {PROTOCOL}")
}

/// The kernel routes the whole subnet to the bridge. The two halves of the subnet override that route, and the block
/// overrides them in turn. The bridge responds to ARP requests for the block's stable addresses only if they lead elsewhere.
fn routes_of(network: &Network) -> impl Iterator<Item = String> {
    let halves = network.subnet.subnets(network.subnet.prefix_len() + 1).into_iter().flatten();
    let remote = halves.chain(network.unassigned_addresses().map(Ipv4Net::from));
    let remote = remote.map(|destination| device_route(destination, DEVICE, network.gateway()));
    std::iter::once(device_route(network.block, &network.bridge, network.gateway())).chain(remote)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Rule {
    table: String,
}

/// The machine's links, and the IPv4 routes of all its tables with the rules that select among them.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    pub links: Vec<Link>,
    pub routes: Vec<Route>,
    pub rules: Vec<Rule>,
}

impl Routing {
    pub(crate) fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.ifname == name)
    }

    pub(crate) fn bridges(&self) -> impl Iterator<Item = &str> {
        self.links.iter().map(|link| link.ifname.as_str()).filter(|name| is_own_bridge(name))
    }

    /// The largest MTU that fits the interface with the advertised address. If that address is on loopback or behind NAT,
    /// the interface of the default route is used. Early in a boot, neither may exist.
    pub(crate) fn fitting_mtu(&self, advertised: IpAddr) -> Option<u32> {
        let own = self.links.iter().find(|link| link.has_address(advertised) && !link.has_flag("LOOPBACK"));
        let link = own.or_else(|| {
            let route = self.routes.iter().find(|route| route.dst == "default" && route.table.is_none())?;
            self.link(route.dev.as_deref()?)
        })?;
        link.mtu.checked_sub(OVERHEAD)
    }

    /// The commands that make links and routes match the plan. The WireGuard device must exist when they run.
    pub(crate) fn changes(&self, plan: &Plan, mtu: Option<u32>) -> Vec<String> {
        let mut commands = Vec::new();
        if let Some(mtu) = mtu.filter(|mtu| self.link(DEVICE).is_none_or(|device| device.mtu != *mtu)) {
            commands.push(format!("link set {DEVICE} mtu {mtu}"));
        }
        commands.extend(self.bring_up(DEVICE));
        for network in &plan.networks {
            commands.extend(self.bridge_changes(network));
        }
        let mut wanted = vec![fallback_route(plan.settings.range)];
        wanted.extend(local_routes());
        wanted.extend(plan.networks.iter().flat_map(routes_of));
        let mut obsolete: BTreeSet<String> = self.routes.iter().filter_map(Route::as_own).collect();
        wanted.retain(|route| !obsolete.remove(route));
        commands.extend(obsolete.iter().map(|route| format!("route delete {route}")));
        commands.extend(wanted.iter().map(|route| format!("route add {route}")));
        commands.extend(
            (!self.has_marked_rule()).then(|| format!("rule add {}", marked_rule(plan.settings.range))),
        );
        commands.extend(self.reassigned_addresses(plan));
        commands
    }

    fn has_marked_rule(&self) -> bool {
        self.rules.iter().any(|rule| rule.table == ROUTING_TABLE)
    }

    /// An obsolete bridge stays until its containers are removed, but its address may now belong to a peer.
    fn reassigned_addresses(&self, plan: &Plan) -> Vec<String> {
        let mut commands = Vec::new();
        for link in
            self.links.iter().filter(|link| is_own_bridge(&link.ifname) && !plan.has_bridge(&link.ifname))
        {
            for Address { local, prefixlen } in &link.addr_info {
                if let Some(IpAddr::V4(address)) = local
                    && plan.networks.iter().any(|network| network.subnet.contains(address))
                {
                    commands.push(format!("address delete {address}/{prefixlen} dev {}", link.ifname));
                }
            }
        }
        commands
    }

    fn bridge_changes(&self, network: &Network) -> Vec<String> {
        let (bridge, gateway) = (&network.bridge, network.gateway());
        let link = self.link(bridge);
        let mut commands = Vec::new();
        if link.is_none() {
            // A bridge without its own MAC address borrows one from its ports, and changes it when a container stops.
            let suffix = gateway.octets().map(|octet| format!("{octet:02x}")).join(":");
            commands.push(format!("link add {bridge} address 02:cd:{suffix} type bridge"));
        }
        if !link.is_some_and(|link| link.has_address(gateway.into())) {
            let prefix = network.subnet.prefix_len();
            commands.push(format!("address replace {gateway}/{prefix} broadcast + dev {bridge}"));
        }
        commands.extend(self.bring_up(bridge));
        commands
    }

    fn bring_up(&self, name: &str) -> Option<String> {
        self.link(name).is_none_or(|link| !link.is_up()).then(|| format!("link set {name} up"))
    }

    /// The commands that remove all our routes and links.
    pub(crate) fn removal(&self) -> Vec<String> {
        let routes =
            self.routes.iter().filter_map(Route::as_own).map(|route| format!("route delete {route}"));
        let links = self.bridges().chain(self.link(DEVICE).map(|_| DEVICE));
        let rule = self.has_marked_rule().then(|| format!("rule delete table {ROUTING_TABLE}"));
        routes.chain(rule).chain(links.map(|link| format!("link delete {link}"))).collect()
    }

    /// Describes the widest foreign route that overlaps the range.
    pub(crate) fn overlap(&self, range: Ipv4Net) -> Option<Problem> {
        let foreign = self
            .routes
            .iter()
            .filter(|route| route.protocol != PROTOCOL && !route.dev.as_deref().is_some_and(is_own_bridge));
        let (destination, route) = foreign
            .filter_map(|route| Some((route.destination()?, route)))
            .filter(|(destination, _)| destination.prefix_len() >= SPECIFIC_PREFIX_MIN)
            .filter(|(destination, _)| destination.contains(&range) || range.contains(destination))
            .min_by_key(|(destination, _)| destination.prefix_len())?;
        let device = route.dev.as_ref().map_or_default(|device| format!(" on {device}"));
        let table = route.table.as_ref().map_or_default(|table| format!(" table {table}"));
        Some(Problem {
            kind: ProblemKind::Overlap,
            message: format!(
                "the route to {destination}{device} overlaps the container network's range {range}"
            ),
            fix: format!(
                "turn the network off on all machines, and choose another range with --network-range or \
                 COREDISCOVER_NETWORK_RANGE; if nothing uses that route, run `ip route delete {destination}{table}` instead"
            ),
        })
    }
}
