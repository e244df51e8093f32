//! Answers for services with many instances. An answer holds only a few of them, so the caller keeps the list of
//! [`Candidates`] until the service changes, and each answer is a random sample of that list.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::answer::{Answer, View, answer, has_names_below, healthy, nothing, of_instances};
use super::prepared_query::{found_by, ttl};
use super::question::{Question, Target};
use super::record::RecordType;
use crate::catalog::tables::prepared_queries::PreparedQuery;
use crate::catalog::{Catalog, Instance, Node, Service};
use crate::shuffle::sample;

/// A smaller service is searched again for each answer.
const INSTANCES_MIN: usize = 128;

/// A question for a large service.
pub struct LargeService<'a> {
    view: &'a View<'a>,
    question: &'a Question,
    catalog: &'a Catalog,
    search: Search<'a>,
    /// The indexes of the service and of the prepared query, if any. Candidates are outdated when they change.
    pub indexes: (u64, u64),
}

enum Search<'a> {
    Service { name: &'a str, tag: Option<&'a str> },
    Query(Box<PreparedQuery>),
}

/// The healthy instances that match a question. Each of them adds a different record to the answer.
#[derive(Debug)]
pub struct Candidates {
    instances: Vec<(Arc<Node>, Arc<Service>)>,
    /// If there are no instances: whether a name below the question's name exists.
    has_names_below: bool,
    /// Whether all instances have IP addresses, so that the answer depends on no other name.
    pub has_addresses_only: bool,
}

impl Candidates {
    /// The number of instances.
    pub fn count(&self) -> usize {
        self.instances.len()
    }
}

impl<'a> LargeService<'a> {
    /// Returns `None` unless the answer lists the instances of a large service in random order.
    pub fn of(view: &'a View<'a>, question: &'a Question) -> Option<Self> {
        if matches!(question.kind, RecordType::SOA | RecordType::NS | RecordType::AXFR | RecordType::IXFR) {
            return None;
        }
        let index_if_large = |catalog: &Catalog, name: &str| {
            catalog.service(name).filter(|row| row.instances.len() >= INSTANCES_MIN).map(|row| row.index)
        };
        let (catalog, indexes, search) = match &question.target {
            Target::Service { name, tag } => (
                view.catalog,
                (index_if_large(view.catalog, name)?, 0),
                Search::Service { name, tag: tag.as_deref() },
            ),
            Target::Query(name) => {
                let query = view
                    .prepared_queries()
                    .resolve(name)
                    .ok()?
                    .filter(|query| query.service.near.is_empty())?;
                let catalog = view.searched_by(&query);
                let indexes = (index_if_large(catalog, &query.service.service)?, query.modify_index);
                (catalog, indexes, Search::Query(Box::new(Cow::into_owned(query))))
            }
            _ => return None,
        };
        Some(Self { view, question, catalog, search, indexes })
    }

    /// Visits all instances of the service.
    pub fn candidates(&self) -> Candidates {
        let (found, has_names_below) = match &self.search {
            Search::Service { name, tag } => {
                let found = healthy(self.view, name, *tag);
                let has_names_below = found.is_empty() && has_names_below(self.view, name, *tag);
                (found, has_names_below)
            }
            Search::Query(query) => (found_by(self.view, query), false),
        };
        let has_addresses_only = found.iter().all(|instance| ip_of(instance).is_some());
        let distinct = distinct(found, self.question.kind).into_iter();
        let instances =
            distinct.map(|instance| (instance.row.node.clone(), instance.service.clone())).collect();
        Candidates { instances, has_names_below, has_addresses_only }
    }

    /// Answers with at most `count` of the candidates.
    pub fn answer(&self, candidates: &Candidates, count: usize) -> Answer {
        let (view, question) = (self.view, self.question);
        let picked = sample(&candidates.instances, view.seed).take(count);
        let picked = picked
            .filter_map(|(node, service)| Some(Instance { row: self.catalog.node(&node.node)?, service }));
        let picked: Vec<_> = picked.collect();
        let ttl = match &self.search {
            Search::Service { .. } if picked.is_empty() => {
                return nothing(view, question, candidates.has_names_below);
            }
            Search::Query(_) if picked.is_empty() => return answer(view, question),
            Search::Service { name, .. } => view.policy.ttl_of_service(name),
            Search::Query(query) => ttl(view, query),
        };
        of_instances(view, question, &picked, ttl, 0)
    }
}

fn ip_of(instance: &Instance<'_>) -> Option<IpAddr> {
    instance.address().parse().ok()
}

/// Removes the instances that would add no record of this type, but never all of them.
fn distinct(mut instances: Vec<Instance<'_>>, kind: RecordType) -> Vec<Instance<'_>> {
    if kind == RecordType::SRV {
        let mut seen = HashSet::with_capacity(instances.len());
        instances.retain(|instance| {
            seen.insert((&instance.node().node, instance.address(), instance.service.port))
        });
        return instances;
    }
    let other_family =
        |address: &IpAddr| kind == if address.is_ipv4() { RecordType::AAAA } else { RecordType::A };
    let wanted = |instance: &Instance<'_>| ip_of(instance).filter(|address| !other_family(address));
    if instances.iter().any(|instance| wanted(instance).is_some()) {
        let mut seen = HashSet::with_capacity(instances.len());
        instances.retain(|instance| wanted(instance).is_some_and(|address| seen.insert(address)));
    } else if instances.iter().any(|instance| ip_of(instance).is_none()) {
        instances.retain(|instance| ip_of(instance).is_none());
    } else {
        // One instance shows that the name exists.
        instances.truncate(1);
    }
    instances
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};

    use super::LargeService;
    use crate::catalog::{Catalog, Check, Command, NodeRegistration, Registration, Service, Status};
    use crate::dns::{Policy, Question, RecordType, View, Zones, answer};

    fn catalog() -> Catalog {
        let mut catalog = Catalog::default();
        for number in 0..300_u16 {
            let (address, tag) = match number {
                1 => ("fd00::1".to_owned(), "six"),
                2 => ("db.example".to_owned(), "named"),
                _ if number % 2 == 0 => (String::new(), "v1.shared"),
                _ => (format!("10.1.0.{}", number % 100), "own"),
            };
            let (id, tags) = (number.to_string(), vec![tag.to_owned()]);
            let status = if number % 5 == 0 { Status::Critical } else { Status::Passing };
            let checks =
                vec![Check { check_id: id.clone(), service_id: id.clone(), status, ..Check::default() }];
            let service = Some(Service {
                id,
                name: "web".into(),
                address,
                tags,
                port: number % 7,
                ..Service::default()
            });
            let (node, address) = (format!("n{}", number % 3), format!("10.0.0.{}", number % 3));
            let node = NodeRegistration { node, address, ..NodeRegistration::default() };
            let registration = Registration { node, service, checks, skip_node_update: false };
            catalog.apply(catalog.index() + 1, &Command::Register(Box::new(registration)));
        }
        catalog
    }

    #[test]
    fn a_sample_is_as_large_as_requested_and_part_of_the_full_answer() {
        let zones = Zones { primary: "consul".parse().unwrap(), alternative: None, datacenter: "dc1".into() };
        let view = View {
            catalog: &catalog(),
            zones: &zones,
            policy: &Policy::default(),
            hidden: &BTreeSet::from(["n0".into()]),
            agent: "n1",
            client: None,
            seed: 1,
            time: 0,
            queries: None,
        };
        for tag in ["", "six.", "named.", "v1.shared.", "shared.", "own.", "unknown."] {
            for kind in [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::ANY, RecordType::CNAME]
            {
                let question =
                    Question::parse(&format!("{tag}web.service.consul").parse().unwrap(), kind, &zones);
                let full = answer(&view, &question);
                let records: HashSet<_> = full.answers.iter().collect();
                let service = LargeService::of(&view, &question).unwrap();
                for count in [4, 1000] {
                    let sampled = service.answer(&service.candidates(), count);
                    let want = (full.rcode, full.answers.len().min(count));
                    assert_eq!((sampled.rcode, sampled.answers.len()), want, "{tag} {kind:?}");
                    assert!(sampled.answers.iter().all(|record| records.contains(record)), "{tag} {kind:?}");
                }
            }
        }
    }
}
