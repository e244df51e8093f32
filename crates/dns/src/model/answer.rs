//! Answers DNS questions from the catalog. The size limits are applied later, by [`super::fit`].

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use corediscover_base::dns::{Answer, Rcode, Record, RecordData, RecordType, RecursorQuery, Soa};
use corediscover_base::names::is_dns_label;
use corediscover_base::shuffle::shuffle;
use corediscover_catalog::state::tables::prepared_queries::{PreparedQueries, PreparedQuery};
use corediscover_catalog::state::{CONSUL_SERVICE, Catalog, Instance, NodeRow, Status, key_of};
use corediscover_registration::application;

use super::policy::{Policy, seconds};
use super::prepared_query::prepared_query;
use super::question::{Question, Target, Zones};
use super::resolve::{Resolved, address_record, answers, host_of, host_records, node_name, node_text};
use super::reverse::AddressIndex;
use super::scope::Scope;

/// Maximum number of name servers in one answer, as in Consul.
const NAME_SERVERS_MAX: usize = 3;

/// The state from which a question is answered.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// Nodes, services and checks.
    pub catalog: &'a Catalog,
    /// The zones that we serve.
    pub zones: &'a Zones,
    pub policy: &'a Policy,
    /// Catalog keys of nodes that gossip has marked as failed, although their checks are not critical yet.
    pub hidden: &'a BTreeSet<Arc<str>>,
    /// The name of this agent's node.
    pub agent: &'a str,
    /// The client's address, if it is known. Only some prepared queries need it ([`super::depends_on_client`]).
    pub client: Option<IpAddr>,
    /// Random seed for the order of answers.
    pub seed: u64,
    /// Unix time in seconds, for the zone's serial number.
    pub time: u32,
    /// Prepared query data if ACLs are enabled, in which case `catalog` contains only the readable part.
    pub queries: Option<Queries<'a>>,
}

/// Prepared queries when ACLs are enabled. Executing a query needs no permission, but it returns only the
/// instances that the query's own token may read.
#[derive(Debug, Clone, Copy)]
pub struct Queries<'a> {
    /// All prepared queries.
    pub all: &'a PreparedQueries,
    /// For each token used by a query, the part of the catalog that it may read.
    pub by_token: &'a BTreeMap<String, Arc<Catalog>>,
}

impl<'a> View<'a> {
    /// All prepared queries.
    pub(super) fn prepared_queries(&self) -> &'a PreparedQueries {
        self.queries.map_or_else(|| self.catalog.table(), |queries| queries.all)
    }

    /// The catalog that a prepared query searches.
    pub(super) fn searched_by(&self, query: &PreparedQuery) -> &'a Catalog {
        let by_token = self.queries.and_then(|queries| queries.by_token.get(&query.token));
        by_token.map_or(self.catalog, Arc::as_ref)
    }
}

/// Answers a question.
pub fn answer(view: &View<'_>, question: &Question) -> Answer {
    answer_at_depth(view, question, 0)
}

pub(super) fn answer_at_depth(view: &View<'_>, question: &Question, depth: usize) -> Answer {
    match (&question.target, question.kind) {
        (Target::Outside, _) => not_ours(),
        (Target::Reverse(network), _) => AddressIndex::default().answer(view, question, *network),
        (_, RecordType::AXFR | RecordType::IXFR) => Answer::empty(Rcode::NotImp),
        (_, RecordType::SOA) => {
            let (servers, glue) = name_servers(view, question);
            let answers = vec![soa(view, question)];
            Answer { answers, authority: servers, additional: glue, ..Answer::empty(Rcode::NoError) }
        }
        (Target::Apex, RecordType::NS) => {
            let (servers, glue) = name_servers(view, question);
            Answer { answers: servers, additional: glue, ..Answer::empty(Rcode::NoError) }
        }
        (Target::Apex | Target::Between, _) | (_, RecordType::NS) => nothing(view, question, true),
        (Target::Nothing, _) => nothing(view, question, false),
        (Target::Address(address), kind) => literal(view, question, *address, kind),
        // The replica is still empty. NXDOMAIN would keep resolvers from trying another agent.
        (Target::Node(_) | Target::Query(_) | Target::Service { .. } | Target::Connect(_), _)
            if view.catalog.index() == 0 =>
        {
            Answer::empty(Rcode::ServFail)
        }
        (Target::Node(name), kind) => node(view, question, name, kind, depth),
        (Target::Connect(name), _) => connect(view, question, name, depth),
        (Target::Query(name), _) => prepared_query(view, question, name, depth),
        (Target::Service { name, tag }, _) => service(view, question, name, tag.as_deref(), depth),
    }
}

pub(super) fn not_ours() -> Answer {
    Answer { authoritative: false, outside: RecursorQuery::Question, ..Answer::empty(Rcode::Refused) }
}

/// Builds a negative answer: NODATA if `exists` (the name or a name below it exists), otherwise NXDOMAIN. The
/// distinction matters because resolvers may apply NXDOMAIN to all names below it too (RFC 8020).
pub(super) fn nothing(view: &View<'_>, question: &Question, exists: bool) -> Answer {
    let rcode = if exists { Rcode::NoError } else { Rcode::NxDomain };
    with_soa(view, question, Answer::empty(rcode))
}

fn with_soa(view: &View<'_>, question: &Question, mut answer: Answer) -> Answer {
    answer.authority = vec![soa(view, question)];
    answer
}

fn soa(view: &View<'_>, question: &Question) -> Record {
    let zone = &question.zone;
    let policy = &view.policy.soa;
    let below = |label: &str| zone.under(label).unwrap_or_else(|| zone.clone());
    let data = Soa {
        primary: below("ns"),
        mailbox: below("hostmaster"),
        serial: view.time,
        refresh: seconds(policy.refresh),
        retry: seconds(policy.retry),
        expire: seconds(policy.expire),
        minimum: seconds(policy.min_ttl),
    };
    Record { name: zone.clone(), ttl: seconds(policy.min_ttl), data: RecordData::Soa(Box::new(data)) }
}

/// Returns NS and glue records for up to three healthy servers, in random order. Other name servers reject
/// invalid host names such as `core_1`, so such nodes get a `<hex>.addr` name instead.
fn name_servers(view: &View<'_>, question: &Question) -> (Vec<Record>, Vec<Record>) {
    let ttl = seconds(view.policy.node_ttl);
    let zone = &question.zone;
    let servers = healthy(view, CONSUL_SERVICE, None);
    let hosts = servers.iter().filter_map(|instance| {
        let node = instance.node();
        let is_host_name = node.node.split('.').all(is_dns_label);
        let name = is_host_name.then(|| node_name(view, zone, &node.node)).flatten();
        host_of(view, zone, ttl, &node.address, name)
    });
    let (mut records, mut glue) = (Vec::new(), Vec::new());
    for (name, addresses) in hosts.take(NAME_SERVERS_MAX) {
        records.push(Record { name: zone.clone(), ttl, data: RecordData::Ns(name) });
        glue.extend(addresses);
    }
    (records, glue)
}

fn literal(view: &View<'_>, question: &Question, address: IpAddr, kind: RecordType) -> Answer {
    let record = address_record(&question.name, seconds(view.policy.node_ttl), address);
    let mut answer = Answer::empty(Rcode::NoError);
    let fits = kind == RecordType::ANY || record.data.kind() == kind;
    if fits { &mut answer.answers } else { &mut answer.additional }.push(record);
    answer
}

fn node(view: &View<'_>, question: &Question, name: &str, kind: RecordType, depth: usize) -> Answer {
    let Some(row) = view.catalog.node(name) else {
        return nothing(view, question, view.catalog.has_node_below(name));
    };
    of_node(view, question, row, kind, depth)
}

pub(super) fn of_node(
    view: &View<'_>,
    question: &Question,
    row: &NodeRow,
    kind: RecordType,
    depth: usize,
) -> Answer {
    let mut answer = Answer::empty(Rcode::NoError);
    let ttl = seconds(view.policy.node_ttl);
    if matches!(kind, RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY) {
        let found = host_records(view, &question.name, ttl, &row.node.address, kind, depth);
        answer.answers = found.records;
        answer.outside = found.outside;
    }
    if kind == RecordType::TXT || kind == RecordType::ANY {
        answer.answers.extend(node_text(&question.name, ttl, &row.node));
    } else if matches!(kind, RecordType::A | RecordType::AAAA) && view.policy.node_meta_txt {
        answer.additional.extend(node_text(&question.name, ttl, &row.node));
    }
    if answer.answers.is_empty() { with_soa(view, question, answer) } else { answer }
}

/// Whether an instance appears in answers: its checks allow it, and its node is not considered dead.
pub fn is_healthy(view: &View<'_>, instance: &Instance<'_>) -> bool {
    let worst = if view.policy.only_passing { Status::Passing } else { Status::Warning };
    instance.status() <= worst
        && (view.hidden.is_empty() || !view.hidden.contains(&key_of(&instance.node().node)))
}

/// The healthy instances, in random order.
fn healthy<'a>(view: &View<'a>, name: &str, tag: Option<&str>) -> Vec<Instance<'a>> {
    let mut instances: Vec<_> = view
        .catalog
        .instances(name)
        .filter(|instance| tag.is_none_or(|tag| instance.has_tag(tag)))
        .filter(|instance| is_healthy(view, instance))
        .collect();
    shuffle(&mut instances, view.seed);
    instances
}

/// The healthy replicas of an application's service, or else all that run. Programs such as nginx exit if a name does
/// not resolve when they start.
fn replicas<'a>(view: &View<'a>, name: &str, tag: Option<&str>) -> Vec<Instance<'a>> {
    let is_running = |instance: &Instance<'_>| {
        instance.checks().all(|check| !check.service_id.is_empty() || check.status != Status::Critical)
            && !view.hidden.contains(&key_of(&instance.node().node))
    };
    let mut instances: Vec<_> = view
        .catalog
        .instances(name)
        .filter(|instance| tag.is_some_and(|tag| instance.has_tag(tag)) && instance.has_tag(application::TAG))
        .filter(is_running)
        .collect();
    if instances.iter().any(|instance| is_healthy(view, instance)) {
        instances.retain(|instance| is_healthy(view, instance));
    }
    shuffle(&mut instances, view.seed);
    instances
}

fn service(view: &View<'_>, question: &Question, name: &str, tag: Option<&str>, depth: usize) -> Answer {
    let scope = Scope::new(question.container_network());
    let mut instances =
        if question.is_for_application() { replicas(view, name, tag) } else { healthy(view, name, tag) };
    if scope != Scope::Cluster {
        instances.retain(|instance| scope.endpoint(instance).is_some());
    }
    if instances.is_empty() {
        return nothing(view, question, has_names_below(view, &scope, name, tag));
    }
    of_instances(view, question, &instances, view.policy.ttl_of_service(name), depth)
}

fn connect(view: &View<'_>, question: &Question, name: &str, depth: usize) -> Answer {
    let mut instances = healthy(view, name, None);
    instances.retain(|instance| instance.service.mesh.is_native());
    if instances.is_empty() {
        return nothing(view, question, false);
    }
    of_instances(view, question, &instances, view.policy.ttl_of_service(name), depth)
}

/// Builds the answer for these instances, preserving their order.
pub(super) fn of_instances(
    view: &View<'_>,
    question: &Question,
    instances: &[Instance<'_>],
    ttl: u32,
    depth: usize,
) -> Answer {
    let answer = match question.kind {
        RecordType::SRV => srv_records(view, question, instances, ttl),
        RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY | RecordType::TXT => {
            let found = service_addresses(view, question, instances, ttl, depth);
            Answer { answers: found.records, outside: found.outside, ..Answer::empty(Rcode::NoError) }
        }
        _ => Answer::empty(Rcode::NoError),
    };
    if answer.answers.is_empty() { with_soa(view, question, answer) } else { answer }
}

/// Whether a name below this one resolves to a service. For example, `_web._tcp` is below `_tcp`, and
/// `v1.2.web` (tag `v1.2`) is below `2.web`.
fn has_names_below(view: &View<'_>, scope: &Scope, name: &str, tag: Option<&str>) -> bool {
    let Some(tag) = tag else { return name.starts_with('_') };
    healthy(view, name, None)
        .iter()
        .any(|instance| has_tag_below(instance, tag) && scope.endpoint(instance).is_some())
}

pub(super) fn has_tag_below(instance: &Instance<'_>, tag: &str) -> bool {
    let is_below =
        |own: &String| own.to_ascii_lowercase().strip_suffix(tag).is_some_and(|first| first.ends_with('.'));
    instance.service.tags.iter().any(is_below)
}

fn service_addresses(
    view: &View<'_>,
    question: &Question,
    instances: &[Instance<'_>],
    ttl: u32,
    depth: usize,
) -> Resolved {
    let mut seen = HashSet::with_capacity(instances.len());
    let mut records = Vec::with_capacity(instances.len());
    let mut host = None;
    let scope = Scope::new(question.container_network());
    for (address, _) in instances.iter().filter_map(|instance| scope.endpoint(instance)) {
        let Ok(address) = address.parse::<IpAddr>() else {
            if host.is_none() && super::is_host_address(address) {
                host = Some(address);
            }
            continue;
        };
        let record = address_record(&question.name, ttl, address);
        if seen.insert(address) && answers(question.kind, record.data.kind()) {
            records.push(record);
        }
    }
    if question.kind == RecordType::CNAME && !seen.is_empty() {
        // A name that has addresses cannot also have a CNAME.
        host = None;
    }
    match host {
        // As in Consul, a host name is used only if no instance has an IP address, and only the first one.
        Some(host) if records.is_empty() => {
            host_records(view, &question.name, ttl, host, question.kind, depth)
        }
        _ => Resolved { records, outside: RecursorQuery::Nothing },
    }
}

fn srv_records(view: &View<'_>, question: &Question, instances: &[Instance<'_>], ttl: u32) -> Answer {
    let mut answer = Answer::empty(Rcode::NoError);
    let (mut seen, mut added, mut described) = (HashSet::new(), HashSet::new(), HashSet::new());
    let scope = Scope::new(question.container_network());
    for instance in instances {
        let Some((address, port)) = scope.endpoint(instance) else { continue };
        let node = instance.node();
        if !seen.insert((node.node.as_str(), address, port)) {
            continue;
        }
        let host = node_name(view, &question.zone, &node.node);
        let own_name =
            host.clone().filter(|_| scope == Scope::Cluster && instance.service.address.is_empty());
        let found = host_of(view, &question.zone, ttl, address, own_name);
        let Some((target, glue)) = found else { continue };
        let weights = instance.service.weights;
        let weight = if instance.status() == Status::Warning { weights.warning } else { weights.passing };
        let data = RecordData::Srv { priority: 1, weight, port, target };
        answer.answers.push(Record { name: question.name.clone(), ttl, data });
        let host = host.filter(|_| view.policy.node_meta_txt && described.insert(node.node.as_str()));
        let text = host.map(|host| node_text(&host, ttl, node));
        for record in glue.into_iter().chain(text.into_iter().flatten()) {
            if added.insert(record.clone()) {
                answer.additional.push(record);
            }
        }
    }
    answer
}
