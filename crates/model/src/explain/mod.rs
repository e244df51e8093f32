//! Why a name resolves or does not: the chain container → registration → check → catalog → replica → DNS of every instance, and
//! the remedy for the link that is missing.
//!
//! An agent explains what it knows ([`explain`]). Containers that are not registered are known to Docker alone:
//! [`containers::add`] adds those of one machine.

mod chain;
mod check;
pub mod containers;
mod instances;
mod report;
mod subject;
#[cfg(test)]
mod tests;
mod wrong_name;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::chain::Asked;
use self::instances::Found;
pub use self::report::{Chain, Explanation, Kind, Link, Lookup, State, Step, Suggestion};
use self::subject::{Meaning, Subject};
use crate::catalog::{Catalog, Check, Service};
use crate::count::counted;
use crate::dns::{Name, Question, RecordType, Target, View, answer};
use crate::membership::MemberList;

/// Most chains in one answer.
const CHAINS_MAX: usize = 100;
/// Most records of the answer of DNS that are shown.
const RECORDS_MAX: usize = 100;

/// What the agent that is asked knows.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// All that DNS answers from, as far as whoever asks may read it.
    pub view: View<'a>,
    /// What DNS may read, if that is less.
    pub dns: Option<&'a Catalog>,
    /// The services that are registered at this agent, by id.
    pub services: &'a BTreeMap<String, Arc<Service>>,
    /// Its checks, by id.
    pub checks: &'a BTreeMap<String, Arc<Check>>,
    /// The members of the cluster.
    pub members: &'a MemberList,
    /// Whether its copy of the catalog follows a leader.
    pub is_current: bool,
    /// Time since the last contact with a leader; [`Duration::MAX`] if there was none since its start.
    pub last_contact: Duration,
    /// Its HTTP API, as it is reached on its machine: `http://127.0.0.1:8500`.
    pub api: &'a str,
}

/// Explains the name of a service, machine, query or container, the id of a service, or a whole name as DNS is asked for it;
/// without a name, all instances that are not in DNS. `kind` is the type of the question, by default that for all records.
pub fn explain(facts: &Facts<'_>, asked: &str, kind: Option<RecordType>) -> Explanation {
    let asked = asked.trim();
    if asked.is_empty() {
        return everything(facts);
    }
    // Some names of RFC 2782 only have records of this type.
    let usual = if asked.starts_with('_') { RecordType::SRV } else { RecordType::ANY };
    let record = kind.unwrap_or(usual);
    let (subject, name) = Subject::find(facts, asked, record);
    let Meaning { kind, subject: named, summary, mut chains } = subject.meaning(facts);
    let suggestions = match &subject {
        Subject::Target(target @ Target::Service { tag: Some(_), .. }) => {
            wrong_name::suggest(facts, asked, target)
        }
        Subject::Target(target) if kind == Kind::Nothing => wrong_name::suggest(facts, asked, target),
        _ => Vec::new(),
    };
    chains.sort_by_key(|chain| chain.in_dns);
    let omitted = chains.len().saturating_sub(CHAINS_MAX);
    chains.truncate(CHAINS_MAX);
    Explanation {
        name: asked.to_owned(),
        kind,
        subject: named,
        summary,
        dns: name.map(|name| look_up(facts, &name, record)),
        chains,
        omitted,
        suggestions,
    }
}

/// What DNS answers.
fn look_up(facts: &Facts<'_>, name: &Name, record: RecordType) -> Lookup {
    let view = View { catalog: facts.dns.unwrap_or(facts.view.catalog), ..facts.view };
    let found = answer(&view, &Question::parse(name, record, view.zones));
    let mut records: Vec<String> = found.answers.iter().map(ToString::to_string).collect();
    records.sort_unstable();
    records.truncate(RECORDS_MAX);
    Lookup { name: name.to_string(), kind: record.to_string(), code: found.rcode.to_string(), records }
}

/// The instances that are not in DNS.
fn everything(facts: &Facts<'_>) -> Explanation {
    let all = instances::listed(facts.view.catalog);
    let (mut total, mut hidden) = (0, Vec::new());
    for instance in all {
        total += 1;
        if !chain::is_in_dns(facts, &instance) {
            hidden.push(Found::from(instance));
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
        chains: shown.map(|found| chain::of_instance(facts, found, &Asked::Service(None))).collect(),
        omitted: hidden.len().saturating_sub(CHAINS_MAX),
        suggestions: Vec::new(),
    }
}
