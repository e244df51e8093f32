//! Explains why a name does or does not resolve. Each instance gets a *chain* of steps (container →
//! registration → check → catalog → replica → DNS). The outcome of each step is a *link*, and a failed link
//! has a hint on how to fix it.
//!
//! [`explain`] uses only the agent's own data. [`containers::add`] then adds one machine's unregistered
//! containers, which are visible only to Docker.

mod applications;
mod chain;
mod check;
pub mod containers;
mod datacenters;
mod hidden;
mod instances;
mod report;
mod subject;
#[cfg(test)]
mod tests;
mod wrong_name;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::count::counted;
use corediscover_base::dns::{Answer, Name, RecordType};
use corediscover_catalog::state::{Catalog, Check, Service};
use corediscover_gossip::MemberList;

use self::chain::LookupKind;
use self::instances::FoundInstance;
pub use self::report::{Chain, Explanation, Kind, Link, Lookup, State, Step, Suggestion};
pub use self::subject::service_in;
use self::subject::{Subject, SubjectReport};
use crate::model::{Question, Target, View, answer};

/// Maximum number of chains in one response.
const CHAINS_MAX: usize = 100;
/// Maximum number of DNS records shown.
const RECORDS_MAX: usize = 100;

/// The state of the agent that handles the request.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The DNS view, restricted to what the caller's token may read.
    pub view: View<'a>,
    /// The part of the catalog that DNS may read, if ACLs restrict it.
    pub dns: Option<&'a Catalog>,
    /// The services that are registered with this agent, by ID.
    pub services: &'a BTreeMap<String, Arc<Service>>,
    /// The checks that are registered with this agent, by ID.
    pub checks: &'a BTreeMap<String, Arc<Check>>,
    /// The members of the cluster.
    pub members: &'a MemberList,
    /// Whether the replica is currently following a leader.
    pub is_current: bool,
    /// Time since the last contact with a leader; [`Duration::MAX`] if there has been none since the agent
    /// started.
    pub last_contact: Duration,
    /// The URL of the agent's HTTP API on its own machine, such as `http://127.0.0.1:8500`.
    pub api: &'a str,
}

/// Explains `requested`: a service, node, query or container name, a service ID, or a full DNS name. If it is
/// empty, explains all instances that are not in DNS. `kind` is the DNS record type to look up, by default
/// `ANY`.
pub fn explain(facts: &Facts<'_>, requested: &str, kind: Option<RecordType>) -> Explanation {
    let requested = requested.trim();
    if requested.is_empty() {
        return everything(facts);
    }
    let record = record_type(requested, kind);
    let (subject, name) = Subject::find(facts, requested, record);
    let network =
        name.as_ref().and_then(|name| Question::parse(name, record, facts.view.zones).container_network());
    let SubjectReport { kind, subject: named, summary, mut chains } =
        subject.meaning(facts, network.as_deref());
    let suggestions = match &subject {
        Subject::Target(target @ Target::Service { tag: Some(_), .. }) => {
            wrong_name::suggest(facts, requested, target)
        }
        Subject::Target(target) if kind == Kind::Nothing => wrong_name::suggest(facts, requested, target),
        _ => Vec::new(),
    };
    chains.sort_by_key(|chain| chain.in_dns);
    let omitted = chains.len().saturating_sub(CHAINS_MAX);
    chains.truncate(CHAINS_MAX);
    Explanation {
        name: requested.to_owned(),
        kind,
        subject: named,
        summary,
        dns: name.map(|name| look_up(facts, &name, record)),
        chains,
        omitted,
        suggestions,
    }
}

/// Defaults to SRV for RFC 2782 names, because some of them have no other records.
fn record_type(requested: &str, kind: Option<RecordType>) -> RecordType {
    let usual = if requested.starts_with('_') { RecordType::SRV } else { RecordType::ANY };
    kind.unwrap_or(usual)
}

/// Performs the DNS lookup.
fn look_up(facts: &Facts<'_>, name: &Name, record: RecordType) -> Lookup {
    let view = View { catalog: facts.dns.unwrap_or(facts.view.catalog), ..facts.view };
    describe(name, record, &answer(&view, &Question::parse(name, record, view.zones)))
}

fn describe(name: &Name, record: RecordType, found: &Answer) -> Lookup {
    let mut records: Vec<String> = found.answers.iter().map(ToString::to_string).collect();
    records.sort_unstable();
    records.truncate(RECORDS_MAX);
    Lookup { name: name.to_string(), kind: record.to_string(), code: found.rcode.to_string(), records }
}

/// Explains all instances that are not in DNS.
fn everything(facts: &Facts<'_>) -> Explanation {
    let all = instances::listed(facts.view.catalog);
    let (mut total, mut hidden) = (0, Vec::new());
    for instance in all {
        total += 1;
        if !chain::is_in_dns(facts, &instance) {
            hidden.push(FoundInstance::from(instance));
        }
    }
    let unlisted = instances::unlisted(facts, |_| true);
    total += unlisted.len();
    hidden.extend(unlisted);
    let shown = hidden.iter().take(CHAINS_MAX);
    let summary = format!("not in DNS: {} of {}", hidden.len(), counted(total, "instance"));
    Explanation {
        name: String::new(),
        kind: Kind::Everything,
        subject: String::new(),
        summary,
        dns: None,
        chains: shown.map(|found| chain::of_instance(facts, found, &LookupKind::Service(None))).collect(),
        omitted: hidden.len().saturating_sub(CHAINS_MAX),
        suggestions: Vec::new(),
    }
}
