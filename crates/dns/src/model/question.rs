//! Parses the names of services, nodes and addresses, as Consul defines them, and the names of services in a
//! container network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use corediscover_base::dns::{Name, RecordType};
use corediscover_registration::application::names_service;

/// The last label of the search domain of an application's containers.
const APPLICATION: &str = "app";

/// The zones that we serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zones {
    /// The primary zone (`consul.`). PTR records also point to names in this zone.
    pub primary: Name,
    /// A second name for the same zone.
    pub alternative: Option<Name>,
    /// The name of the local datacenter.
    pub datacenter: String,
}

impl Zones {
    /// Returns the zone that contains `name`. If both zones do, returns the more specific one.
    pub fn of(&self, name: &Name) -> Option<&Name> {
        let zones = std::iter::once(&self.primary).chain(&self.alternative);
        zones.filter(|zone| name.is_in(zone)).max_by_key(|zone| zone.label_count())
    }
}

/// The object that a name stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The zone itself.
    Apex,
    /// The instances of a service, or those with a tag. The name may restrict them to a container network.
    Service {
        /// The service name, in lower case.
        name: String,
        /// The tag, in lower case.
        tag: Option<String>,
    },
    /// The Connect-native instances of a service, by its name in lower case.
    Connect(String),
    /// A node, by its name in lower case.
    Node(String),
    /// A prepared query, by its name or id in lower case.
    Query(String),
    /// An address that is encoded in the name.
    Address(IpAddr),
    /// A name in `in-addr.arpa` or `ip6.arpa`; `None` if it does not encode a valid address or prefix.
    Reverse(Option<Network>),
    /// An empty non-terminal: a name without records but with names below it, such as `service.consul`.
    /// Resolvers that use QNAME minimisation (RFC 9156) query these names too, and stop at NXDOMAIN.
    Between,
    /// A name in our zone that cannot exist here, such as one of another datacenter.
    Nothing,
    /// Not in our zone.
    Outside,
}

/// The addresses that a reverse lookup name covers: a single address or a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    /// The first address.
    pub first: IpAddr,
    /// The prefix length.
    pub bits: u32,
}

impl Network {
    /// Whether this is a single address.
    pub fn is_address(&self) -> bool {
        self.bits == if self.first.is_ipv4() { u32::BITS } else { u128::BITS }
    }

    /// Whether `address` is in this network.
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.first, address) {
            (IpAddr::V4(first), IpAddr::V4(address)) => {
                (first.to_bits() ^ address.to_bits()).leading_zeros() >= self.bits
            }
            (IpAddr::V6(first), IpAddr::V6(address)) => {
                (first.to_bits() ^ address.to_bits()).leading_zeros() >= self.bits
            }
            _ => false,
        }
    }
}

/// A parsed question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The name, as the client wrote it.
    pub name: Name,
    /// The requested type.
    pub kind: RecordType,
    /// The object that the name refers to.
    pub target: Target,
    /// The zone of the name, or the main zone if the name is outside our zones.
    pub zone: Name,
    /// Set if the target is a service in a container network.
    pub network: Option<ContainerNetwork>,
}

impl Question {
    pub fn parse(name: &Name, kind: RecordType, zones: &Zones) -> Self {
        let (zone, Parsed { target, network }) = match zones.of(name) {
            Some(zone) => (zone, in_zone(name, kind, zone, &zones.datacenter)),
            None => (&zones.primary, outside(name).into()),
        };
        Self { name: name.clone(), kind, target, zone: zone.clone(), network }
    }

    /// The container network in `[TAG.]SERVICE.NETWORK.network.consul` or `NAME.NETWORK.app.consul`.
    pub(crate) fn container_network(&self) -> Option<String> {
        self.network.as_ref().map(|network| network.name.clone())
    }

    /// Whether the name has the form `NAME.NETWORK.app.consul`.
    pub(crate) fn is_for_application(&self) -> bool {
        self.network.as_ref().is_some_and(|network| network.is_for_application)
    }
}

/// The container network that a name is restricted to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerNetwork {
    /// In lower case.
    name: String,
    is_for_application: bool,
}

/// The interpretation of a name's labels.
struct Parsed {
    target: Target,
    network: Option<ContainerNetwork>,
}

impl From<Target> for Parsed {
    fn from(target: Target) -> Self {
        Self { target, network: None }
    }
}

/// Whether a label selects the kind of lookup, and may be followed by a datacenter.
pub(super) fn is_keyword(label: &[u8]) -> bool {
    ["service", "connect", "node", "query", "addr"]
        .iter()
        .any(|word| label.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether the two labels in front of the zone name a container network. In `web.service.network.consul` and
/// `_web._tcp.network.consul`, `network` is a datacenter.
fn is_network_suffix(network: &[u8], word: &[u8]) -> bool {
    let is_word = word.eq_ignore_ascii_case(b"network") || word.eq_ignore_ascii_case(APPLICATION.as_bytes());
    is_word && !is_keyword(network) && !network.starts_with(b"_")
}

/// Interprets the labels as a name in a container network, or as a parent of such a name.
fn in_network(labels: &[String]) -> Parsed {
    match labels {
        [word] if word == "network" || word == APPLICATION => Target::Between.into(),
        [parts @ .., network, word] if is_network_suffix(network.as_bytes(), word.as_bytes()) => {
            let Some((last, first)) = parts.split_last() else { return Target::Between.into() };
            let is_for_application = word == APPLICATION;
            let target = if is_for_application {
                Target::Service { name: names_service(network), tag: Some(parts.join(".")) }
            } else {
                service(first, last)
            };
            Parsed { target, network: Some(ContainerNetwork { name: network.clone(), is_for_application }) }
        }
        _ => Target::Nothing.into(),
    }
}

fn in_zone(name: &Name, kind: RecordType, zone: &Name, datacenter: &str) -> Parsed {
    let count = name.label_count() - zone.label_count();
    if count == 0 {
        return Target::Apex.into();
    }
    let labels: Option<Vec<String>> = name
        .labels()
        .take(count)
        .map(|label| std::str::from_utf8(label).ok().map(str::to_ascii_lowercase))
        .collect();
    let Some(labels) = labels else { return Target::Nothing.into() };
    match meaning(&labels, kind, datacenter) {
        Some(target) => target.into(),
        None if has_names_below(&labels, datacenter) => Target::Between.into(),
        None => in_network(&labels),
    }
}

/// Whether a name that [`meaning`] does not recognise has valid names below it.
fn has_names_below(labels: &[String], datacenter: &str) -> bool {
    let is_ours = |label: &String| label.eq_ignore_ascii_case(datacenter);
    let (rest, has_datacenter) = match labels {
        [rest @ .., wanted, word] if word == "dc" && is_ours(wanted) => (rest, true),
        [rest @ .., wanted] if is_ours(wanted) => (rest, true),
        rest => (rest, false),
    };
    match rest {
        [] => true,
        [word] if word == "dc" => !has_datacenter,
        [word] if is_keyword(word.as_bytes()) => true,
        // `_web._tcp.consul` exists, but has only SRV records.
        [names @ .., protocol] => {
            names.len() <= 1 && protocol.starts_with('_') && names.iter().all(|name| name.starts_with('_'))
        }
    }
}

/// Interprets the labels in front of the zone. The keyword is searched from the right, so that a service can
/// be named `node`.
fn meaning(labels: &[String], kind: RecordType, datacenter: &str) -> Option<Target> {
    let (at, word) = labels.iter().enumerate().rev().find_map(|(at, label)| match label.as_str() {
        "service" | "connect" | "virtual" | "ingress" | "node" | "query" | "addr" => {
            Some((at, label.as_str()))
        }
        other if kind == RecordType::SRV && other.starts_with('_') => Some((at + 1, "service")),
        _ => None,
    })?;
    let parts = &labels[..at];
    // SRV questions may omit the label `service`.
    let suffix =
        if labels.get(at).is_some_and(|label| label == word) { &labels[at + 1..] } else { &labels[at..] };
    let here = match suffix {
        [] => true,
        [wanted] => wanted.eq_ignore_ascii_case(datacenter),
        [wanted, word] => word == "dc" && wanted.eq_ignore_ascii_case(datacenter),
        _ => false,
    };
    let (last, first) = parts.split_last().filter(|_| here)?;
    match word {
        "service" => Some(service(first, last)),
        "connect" if first.is_empty() => Some(Target::Connect(last.clone())),
        "node" => Some(Target::Node(parts.join("."))),
        "query" => Some(Target::Query(query(parts))),
        "addr" if first.is_empty() => address(last).map(Target::Address),
        _ => None,
    }
}

fn service(first: &[String], last: &str) -> Target {
    if let [name] = first
        && let (Some(name), Some(tag)) = (name.strip_prefix('_'), last.strip_prefix('_'))
    {
        // As in RFC 2782, `_tcp` is the protocol. Any other value is a tag.
        let tag = (tag != "tcp").then(|| tag.to_owned());
        return Target::Service { name: name.to_owned(), tag };
    }
    let tag = (!first.is_empty()).then(|| first.join("."));
    Target::Service { name: last.to_owned(), tag }
}

/// Returns the name of a prepared query. The RFC 2782 form `_name._tcp` refers to the query `name`; in any
/// other form the dots are part of the name.
fn query(parts: &[String]) -> String {
    match parts {
        [name, protocol] if protocol.starts_with('_') => {
            name.strip_prefix('_').map_or_else(|| parts.join("."), str::to_owned)
        }
        _ => parts.join("."),
    }
}

fn address(hex: &str) -> Option<IpAddr> {
    if !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits))),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits))),
        _ => None,
    }
}

fn outside(name: &Name) -> Target {
    let labels: Vec<&[u8]> = name.labels().collect();
    match labels.as_slice() {
        [parts @ .., zone, arpa] if arpa.eq_ignore_ascii_case(b"arpa") => {
            if zone.eq_ignore_ascii_case(b"in-addr") {
                Target::Reverse(reverse_v4(parts))
            } else if zone.eq_ignore_ascii_case(b"ip6") {
                Target::Reverse(reverse_v6(parts))
            } else {
                Target::Outside
            }
        }
        _ => Target::Outside,
    }
}

fn reverse_v4(labels: &[&[u8]]) -> Option<Network> {
    let mut octets = [0; 4];
    if labels.len() > octets.len() {
        return None;
    }
    for (octet, label) in octets.iter_mut().zip(labels.iter().rev()) {
        *octet = std::str::from_utf8(label).ok()?.parse().ok()?;
    }
    Some(Network { first: IpAddr::V4(octets.into()), bits: 8 * u32::try_from(labels.len()).ok()? })
}

fn reverse_v6(labels: &[&[u8]]) -> Option<Network> {
    let bits = 4 * u32::try_from(labels.len()).ok()?;
    let mut address = 0_u128;
    for label in labels.iter().rev() {
        let [digit] = label else { return None };
        address = address << 4 | u128::from(char::from(*digit).to_digit(16)?);
    }
    // With no labels the shift is 128 bits, which overflows.
    let first = address.checked_shl(u128::BITS.checked_sub(bits)?).unwrap_or(0);
    Some(Network { first: IpAddr::V6(Ipv6Addr::from_bits(first)), bits })
}
