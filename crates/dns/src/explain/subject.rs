//! Determines which service, node, query or container a user means by a name.

use corediscover_base::count::counted;
use corediscover_base::dns::{Name, RecordType};
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::state::tables::prepared_queries::{PreparedQueries, Source};
use corediscover_catalog::state::{Catalog, key_of};

use super::chain::{self, LookupKind};
use super::instances::{self, FoundInstance, container_of};
use super::report::{Chain, Kind};
use super::{Facts, applications, wrong_name};
use crate::model::{Question, Target, Zones};

/// The object that a name refers to.
pub(super) enum Subject<'a> {
    /// The target of a DNS name.
    Target(Target),
    /// The instances with one service ID, or all instances of a container.
    Instances(Kind, Vec<FoundInstance<'a>>),
    /// The services of applications that have a short name or a stable address.
    Applications(Vec<UnitName<'a>>),
}

/// The summary of a subject, and the chains of its instances.
pub(super) struct SubjectReport {
    pub(super) kind: Kind,
    pub(super) subject: String,
    pub(super) summary: String,
    pub(super) chains: Vec<Chain>,
}

impl<'a> Subject<'a> {
    /// Resolves `requested` to a subject, and returns the subject with the DNS name to look up.
    pub(super) fn find(facts: &Facts<'a>, requested: &str, record: RecordType) -> (Self, Option<Name>) {
        let (catalog, zones) = (facts.view.catalog, facts.view.zones);
        let under = |word: &str| zones.primary.under(&format!("{requested}.{word}"));
        let service = || Target::Service { name: requested.to_lowercase(), tag: None };
        if !instances::of_service(facts, requested).is_empty() {
            return (Self::Target(service()), service_name(facts, requested));
        }
        // The searches below visit the whole catalog, which the DNS name of a service does not need.
        if let Some((name, target)) = as_service_name(catalog, zones, requested)
            && !wrong_name::has_domain_inside(facts, requested)
        {
            return (Self::Target(target), Some(name));
        }
        if catalog.node(requested).is_some() {
            return (Self::Target(Target::Node(requested.to_lowercase())), under("node"));
        }
        if catalog.table::<PreparedQueries>().all().any(|query| query.name.eq_ignore_ascii_case(requested)) {
            return (Self::Target(Target::Query(requested.to_lowercase())), under("query"));
        }
        let by_id = (Kind::Service, instances::of_id(facts, requested));
        let by_container = || (Kind::Container, instances::of_container(facts, requested));
        let (kind, found) = if by_id.1.is_empty() { by_container() } else { by_id };
        if let Some(first) = found.first() {
            let name = service_name(facts, &first.service.name);
            return (Self::Instances(kind, found), name);
        }
        let services = applications::find(facts, requested);
        if let Some(first) = services.first() {
            let name = service_name(facts, &first.catalog_name());
            return (Self::Applications(services), name);
        }
        match requested.parse::<Name>() {
            Ok(name) if requested.contains('.') => {
                let target = match Question::parse(&name, record, zones).target {
                    // Otherwise `web.service.consul.service.consul` would parse as a tag of the service
                    // `consul`.
                    Target::Service { tag: Some(_), .. }
                        if wrong_name::has_domain_inside(facts, requested) =>
                    {
                        Target::Nothing
                    }
                    target => target,
                };
                (Self::Target(target), Some(name))
            }
            _ => (Self::Target(service()), service_name(facts, requested)),
        }
    }

    /// Builds the subject's summary and chains. `network` is the container network in the DNS name.
    pub(super) fn meaning(&self, facts: &Facts<'a>, network: Option<&str>) -> SubjectReport {
        let target = match self {
            Self::Instances(kind, found) => return of_instances(facts, *kind, found),
            Self::Applications(services) => return applications::report(facts, services),
            Self::Target(target) => target,
        };
        let without_chains = |kind, subject: &str, summary: String| SubjectReport {
            kind,
            subject: subject.to_owned(),
            summary,
            chains: Vec::new(),
        };
        let domain = wrong_name::domain(facts);
        match target {
            Target::Service { name, tag } => {
                of_service(facts, name, tag.as_deref(), network).unwrap_or_else(|| {
                    without_chains(Kind::Nothing, name, format!("there is no service `{name}`"))
                })
            }
            Target::Connect(name) => {
                let mut found = instances::of_service(facts, name);
                found.retain(|found| found.service.mesh.is_native());
                if found.is_empty() {
                    let summary = format!("there is no Connect-native instance of the service `{name}`");
                    return without_chains(Kind::Nothing, name, summary);
                }
                of_instances(facts, Kind::Service, &found)
            }
            Target::Node(name) => match facts.view.catalog.node(name) {
                Some(row) => SubjectReport {
                    kind: Kind::Node,
                    subject: row.node.node.clone(),
                    summary: format!("`{}` is a machine at {}", row.node.node, row.node.address),
                    chains: vec![chain::of_node(facts, row)],
                },
                None => without_chains(Kind::Nothing, name, format!("there is no machine `{name}`")),
            },
            Target::Query(name) => {
                of_query(facts, name).unwrap_or_else(|why| without_chains(Kind::Nothing, name, why))
            }
            Target::Address(address) => without_chains(
                Kind::Address,
                &address.to_string(),
                format!("the name encodes the address {address}"),
            ),
            Target::Reverse(_) => {
                let summary = "a reverse lookup returns the name of the machine that has this address, or else of a service that has it";
                without_chains(Kind::Address, "", summary.to_owned())
            }
            Target::Apex | Target::Between => {
                let summary = "this name has no addresses of its own; only the names below it do";
                without_chains(Kind::Zone, "", summary.to_owned())
            }
            Target::Nothing => without_chains(
                Kind::Nothing,
                "",
                format!("the name does not match any lookup format of the domain `{domain}`"),
            ),
            Target::Outside => {
                let summary = format!(
                    "the name is outside the domain `{domain}`, so only the agent's recursors can resolve it"
                );
                without_chains(Kind::Nothing, "", summary)
            }
        }
    }
}

/// Parses the full DNS name of a service that is in the catalog.
fn as_service_name(catalog: &Catalog, zones: &Zones, requested: &str) -> Option<(Name, Target)> {
    let name: Name = requested.parse().ok()?;
    let target = Question::parse(&name, RecordType::A, zones).target;
    let exists = matches!(&target, Target::Service { name, .. } if catalog.service(name).is_some());
    exists.then_some((name, target))
}

/// The service in the catalog that `requested` refers to, by its name or its DNS name. Explaining that name visits only
/// the instances of this service.
pub fn service_in(catalog: &Catalog, zones: &Zones, requested: &str) -> Option<String> {
    let requested = requested.trim();
    if catalog.service(requested).is_some() {
        return Some(requested.to_owned());
    }
    match as_service_name(catalog, zones, requested)? {
        (_, Target::Service { name, .. }) => Some(name),
        _ => None,
    }
}

/// Builds `NAME.service.consul`. `name` becomes a single label even if it contains dots.
fn service_name(facts: &Facts<'_>, name: &str) -> Option<Name> {
    let labels = [name.as_bytes(), b"service".as_slice()].into_iter();
    Name::from_labels(labels.chain(facts.view.zones.primary.labels()))
}

/// Formats a summary such as `web: 1 of 2 instances in DNS`.
fn count(what: &str, chains: &[Chain]) -> String {
    let found = chains.iter().filter(|chain| chain.in_dns).count();
    format!("{what}: {found} of {} in DNS", counted(chains.len(), "instance"))
}

fn of_instances(facts: &Facts<'_>, kind: Kind, found: &[FoundInstance<'_>]) -> SubjectReport {
    let requested = LookupKind::Service(None);
    let chains: Vec<Chain> = found.iter().map(|found| chain::of_instance(facts, found, &requested)).collect();
    let subject = found.first().map(|found| match kind {
        Kind::Container => container_of(found.service).unwrap_or_default(),
        _ => found.service.name.as_str(),
    });
    let subject = subject.unwrap_or_default().to_owned();
    let what = if kind == Kind::Container { format!("container {subject}") } else { format!("`{subject}`") };
    SubjectReport { kind, summary: count(&what, &chains), subject, chains }
}

/// Explains a service; returns `None` if it has no instances.
fn of_service(
    facts: &Facts<'_>,
    name: &str,
    tag: Option<&str>,
    network: Option<&str>,
) -> Option<SubjectReport> {
    let mut found = instances::of_service(facts, name);
    let subject = found.first()?.service.name.clone();
    let fits = |found: &FoundInstance<'_>| {
        tag.is_none_or(|tag| found.service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
    };
    // If no instance has the tag, keep them all, so that each chain reports the missing tag.
    if found.iter().any(fits) {
        found.retain(fits);
    }
    let requested = network.map_or(LookupKind::Service(tag), |network| LookupKind::Network { tag, network });
    let chains: Vec<Chain> = found.iter().map(|found| chain::of_instance(facts, found, &requested)).collect();
    let what = tag.map_or_else(|| format!("`{subject}`"), |tag| format!("`{subject}` with the tag `{tag}`"));
    Some(SubjectReport { kind: Kind::Service, summary: count(&what, &chains), subject, chains })
}

/// Explains a prepared query. The error is the summary for a query that does not exist or cannot run.
fn of_query(facts: &Facts<'_>, name: &str) -> Result<SubjectReport, String> {
    let view = &facts.view;
    let query = view.catalog.table::<PreparedQueries>().resolve(name);
    let query = query.map_err(|error| format!("cannot execute the query `{name}`: {error}"))?;
    let query = query.ok_or_else(|| format!("there is no prepared query `{name}`"))?;
    let source = Source { agent: view.agent, client: view.client, near: "", seed: view.seed };
    let mut run = query.run(view.catalog, &source);
    run.retain(|instance| !view.hidden.contains(&key_of(&instance.node().node)));
    let found = run.iter().map(|instance| (instance.node().node.as_str(), instance.service.id.as_str()));
    let requested = LookupKind::Query { name, has_token: !query.token.is_empty(), found: found.collect() };
    let service = &query.service.service;
    let all = instances::of_service(facts, service);
    let chains: Vec<Chain> = all.iter().map(|found| chain::of_instance(facts, found, &requested)).collect();
    let what = format!("the query `{name}` for the service `{service}`");
    Ok(SubjectReport { kind: Kind::Query, subject: name.to_owned(), summary: count(&what, &chains), chains })
}
