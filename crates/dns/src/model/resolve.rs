//! Builds records from addresses, host names and node metadata.

use std::net::IpAddr;

use corediscover_base::dns::{Name, Rcode, Record, RecordData, RecordType, RecursorQuery};
use corediscover_catalog::state::Node;

use super::answer::{View, answer_at_depth};
use super::host_address::host_name;
use super::question::Question;

/// Maximum number of CNAMEs to follow within our zone, as in Consul.
const NAMES_FOLLOWED_MAX: usize = 3;

/// The records of a host, and what a recursor has to add.
pub(super) struct Resolved {
    pub(super) records: Vec<Record>,
    pub(super) outside: RecursorQuery,
}

/// `<node>.node.<datacenter>.<zone>`; `None` if the result is not a valid DNS name.
pub(super) fn node_name(view: &View<'_>, zone: &Name, node: &str) -> Option<Name> {
    zone.under(&format!("{node}.node.{}", view.zones.datacenter))
}

/// Returns `<hex digits>.addr.<datacenter>.<zone>`, the synthetic name of an IP address.
pub(super) fn address_name(view: &View<'_>, zone: &Name, address: IpAddr) -> Option<Name> {
    let digits = match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    };
    zone.under(&format!("{digits}.addr.{}", view.zones.datacenter))
}

/// Returns the target name for an SRV or NS record, and its address records. CNAMEs are resolved, because
/// neither record type may point to one (RFC 2782, RFC 2181 §10.3). If `address` is an IP address, `name` is
/// used when given.
pub(super) fn host_of(
    view: &View<'_>,
    zone: &Name,
    ttl: u32,
    address: &str,
    name: Option<Name>,
) -> Option<(Name, Vec<Record>)> {
    if let Ok(address) = address.parse::<IpAddr>() {
        let name = name.or_else(|| address_name(view, zone, address))?;
        let record = address_record(&name, ttl, address);
        return Some((name, vec![record]));
    }
    let mut name = host_name(address)?;
    let mut records = follow(view, &name, RecordType::ANY, 0).records;
    // Each iteration removes a record, so CNAME loops terminate.
    while let Some(at) = records.iter().position(|record| record.name.is_same(&name)) {
        let RecordData::Cname(next) = &records[at].data else { break };
        name = next.clone();
        records.remove(at);
    }
    Some((name, records))
}

/// Whether a record of type `found` answers a question of type `requested`. As in Consul, other question types
/// such as TXT also match address records.
pub(super) fn answers(requested: RecordType, found: RecordType) -> bool {
    !matches!(requested, RecordType::A | RecordType::AAAA | RecordType::CNAME) || requested == found
}

pub(super) fn address_record(name: &Name, ttl: u32, address: IpAddr) -> Record {
    let data = match address {
        IpAddr::V4(address) => RecordData::A(address),
        IpAddr::V6(address) => RecordData::Aaaa(address),
    };
    Record { name: name.clone(), ttl, data }
}

/// The records of an address: A or AAAA; for a host name, a CNAME and the records that it points to.
pub(super) fn host_records(
    view: &View<'_>,
    owner: &Name,
    ttl: u32,
    address: &str,
    kind: RecordType,
    depth: usize,
) -> Resolved {
    if let Ok(address) = address.parse::<IpAddr>() {
        let record = address_record(owner, ttl, address);
        let records = if answers(kind, record.data.kind()) { vec![record] } else { Vec::new() };
        return Resolved { records, outside: RecursorQuery::Nothing };
    }
    let Some(target) = host_name(address) else {
        return Resolved { records: Vec::new(), outside: RecursorQuery::Nothing };
    };
    let alias = Record { name: owner.clone(), ttl, data: RecordData::Cname(target.clone()) };
    if kind == RecordType::CNAME {
        return Resolved { records: vec![alias], outside: RecursorQuery::Nothing };
    }
    let mut found = follow(view, &target, kind, depth);
    found.records.insert(0, alias);
    found
}

/// Looks up the address records of a name in our zones. Any other name is left to a recursor.
pub(super) fn follow(view: &View<'_>, target: &Name, kind: RecordType, depth: usize) -> Resolved {
    let nothing = |outside| Resolved { records: Vec::new(), outside };
    if depth >= NAMES_FOLLOWED_MAX {
        return nothing(RecursorQuery::Nothing);
    }
    if view.zones.of(target).is_none() {
        return nothing(RecursorQuery::Name(target.clone()));
    }
    let question = Question::parse(target, kind, view.zones);
    let answer = answer_at_depth(view, &question, depth + 1);
    if answer.rcode != Rcode::NoError {
        return nothing(RecursorQuery::Nothing);
    }
    let records = answer.answers.into_iter().filter(|record| record.data.is_address_like()).collect();
    Resolved { records, outside: answer.outside }
}

/// TXT records of a node's metadata: `key=value` (RFC 1464). For keys with the prefix `rfc1035-`, only the value.
pub(super) fn node_text(owner: &Name, ttl: u32, node: &Node) -> Vec<Record> {
    let pairs = node.meta.iter().flatten();
    let texts = pairs.map(|(key, value)| {
        if key.to_ascii_lowercase().starts_with("rfc1035-") {
            value.clone().into_bytes()
        } else {
            format!("{}={value}", escape_key(key)).into_bytes()
        }
    });
    texts.map(|text| Record { name: owner.clone(), ttl, data: RecordData::Txt(text) }).collect()
}

/// As in RFC 1464, escapes backquotes, `=`, and leading or trailing whitespace with a backquote.
fn escape_key(key: &str) -> String {
    let start = key.len() - key.trim_start_matches([' ', '\t']).len();
    let end = key.trim_end_matches([' ', '\t']).len();
    let mut escaped = String::with_capacity(key.len());
    for (at, letter) in key.char_indices() {
        let is_outer_blank = at < start || at >= end;
        if is_outer_blank || letter == '`' || letter == '=' {
            escaped.push('`');
        }
        escaped.push(letter);
    }
    escaped
}
