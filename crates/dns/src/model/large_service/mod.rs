//! Answers for services with many instances. An answer holds only a few of them, so the caller keeps the
//! [`Candidates`] of each question. An answer applies the catalog's changes to them, and takes a random sample.

mod nearest;

use std::collections::BTreeSet;
use std::net::IpAddr;

use corediscover_base::dns::{Answer, RecordType};
use corediscover_base::shuffle::sample;
use corediscover_catalog::state::tables::prepared_queries::{NEAR_AGENT, NEAR_CLIENT, ServiceQuery};
use corediscover_catalog::state::{Catalog, Instance, Key, key_of};
use indexmap::IndexMap;

use self::nearest::Nearest;
use super::answer::{View, has_tag_below, is_healthy, nothing, of_instances};
use super::prepared_query::ttl;
use super::question::{Question, Target};
use super::scope::Scope;

/// A smaller service is searched again for each answer.
const INSTANCES_MIN: usize = 128;

/// A question for a large service.
pub struct LargeService<'a> {
    view: &'a View<'a>,
    question: &'a Question,
    catalog: &'a Catalog,
    search: Search,
    ttl: u32,
}

/// The inputs besides the catalog that select a question's instances.
#[derive(Debug, Clone, Default, PartialEq)]
struct Search {
    service: Key,
    tag: Option<String>,
    scope: Scope,
    query: Option<ServiceQuery>,
    dead_nodes: BTreeSet<Key>,
}

/// The healthy instances that match one question.
#[derive(Debug, Default)]
pub struct Candidates {
    search: Search,
    seen: Catalog,
    /// For each [`Rank`]: the node keys and ids of the instances, grouped by the record that they result in.
    ranks: [IndexMap<String, Vec<(Key, String)>>; 4],
    /// The number of instances whose address is a host name.
    host_names: usize,
    /// The order of the first rank, if it has been needed since the instances last changed.
    nearest: Option<Nearest>,
}

/// An answer uses only the first rank that has instances.
#[derive(Clone, Copy)]
enum Rank {
    /// The instance has a record of the requested type.
    Record,
    /// Its address is a host name, which results in a CNAME.
    HostName,
    /// Its address is of the other family or invalid, so it only shows that the name exists.
    OtherFamily,
    /// It only shows that a name below the requested one exists.
    Below,
}

impl Candidates {
    /// Whether all instances have IP addresses, so that the answer depends on no other name.
    pub fn has_addresses_only(&self) -> bool {
        self.host_names == 0
    }

    fn add(&mut self, instance: Instance<'_>, rank: Rank, record: String) {
        self.nearest = None;
        self.host_names += usize::from(ip_of(instance).is_none());
        self.ranks[rank as usize]
            .entry(record)
            .or_insert_with(|| Vec::with_capacity(1))
            .push(id_of(instance));
    }

    fn remove(&mut self, instance: Instance<'_>, rank: Rank, record: &str) {
        self.nearest = None;
        let (groups, id) = (&mut self.ranks[rank as usize], id_of(instance));
        let Some(group) = groups.get_mut(record) else { return };
        let Some(position) = group.iter().rposition(|other| *other == id) else { return };
        group.swap_remove(position);
        self.host_names = self.host_names.saturating_sub(usize::from(ip_of(instance).is_none()));
        if group.is_empty() {
            groups.swap_remove(record);
        }
    }
}

impl<'a> LargeService<'a> {
    /// Returns `None` unless the answer lists the instances of a large service, in an order that suits every client.
    pub fn of(view: &'a View<'a>, question: &'a Question) -> Option<Self> {
        if matches!(question.kind, RecordType::SOA | RecordType::NS | RecordType::AXFR | RecordType::IXFR) {
            return None;
        }
        let search = |catalog: &Catalog, name: &str| {
            let is_large = catalog.service(name)?.instances.len() >= INSTANCES_MIN;
            is_large.then(|| Search {
                service: key_of(name),
                dead_nodes: view.hidden.clone(),
                ..Search::default()
            })
        };
        let (catalog, search, ttl) = match &question.target {
            Target::Service { name, tag } if !question.is_for_application() => {
                let search = search(view.catalog, name)?;
                let scope = Scope::new(question.container_network());
                (view.catalog, Search { tag: tag.clone(), scope, ..search }, view.policy.ttl_of_service(name))
            }
            Target::Query(name) => {
                let query = view.prepared_queries().resolve(name).ok()?;
                let query =
                    query.filter(|query| query.service.near != NEAR_CLIENT && !query.service.connect)?;
                let catalog = view.searched_by(&query);
                let search = search(catalog, &query.service.service)?;
                (catalog, Search { query: Some(query.service.clone()), ..search }, ttl(view, &query))
            }
            _ => return None,
        };
        Some(Self { view, question, catalog, search, ttl })
    }

    /// Answers with at most `count` records. `candidates` must be new, or from an earlier answer to the same question.
    pub fn answer(&self, candidates: &mut Candidates, count: usize) -> Answer {
        self.update(candidates);
        let [listed @ .., below] = &candidates.ranks;
        let Some(groups) = listed.iter().find(|groups| !groups.is_empty()) else {
            let has_names_below = match &self.question.target {
                Target::Query(name) => {
                    name.starts_with('_') || self.view.prepared_queries().has_name_below(name)
                }
                Target::Service { name, tag: None } => name.starts_with('_'),
                _ => !below.is_empty(),
            };
            return nothing(self.view, self.question, has_names_below);
        };
        let positions: Vec<usize> = match self.origin() {
            Some(origin) => {
                let coordinates = self.catalog.table();
                candidates.nearest.take_if(|nearest| !nearest.is_for(coordinates));
                let nearest =
                    candidates.nearest.get_or_insert_with(|| Nearest::new(coordinates, origin, groups));
                nearest.positions(self.view.seed).take(count).collect()
            }
            None => sample(groups.len(), self.view.seed).take(count).collect(),
        };
        let picked = positions.into_iter().filter_map(|position| {
            let (node, id) = groups[position].first()?;
            let row = self.catalog.node(node)?;
            Some(Instance { row, service: row.services.get(id.as_str())? })
        });
        of_instances(self.view, self.question, &picked.collect::<Vec<_>>(), self.ttl, 0)
    }

    /// The node from which the answer is sorted by distance.
    fn origin(&self) -> Option<&str> {
        match self.search.query.as_ref()?.near.as_str() {
            "" => None,
            NEAR_AGENT => Some(self.view.agent),
            node => Some(node),
        }
    }

    fn update(&self, candidates: &mut Candidates) {
        let place = |instance| self.place_of(instance).map(|(rank, record)| (instance, rank, record));
        let seen = std::mem::take(&mut candidates.seen);
        if candidates.search == self.search {
            for (old, new) in self.catalog.instances_changed_since(&seen) {
                if let Some((instance, rank, record)) = old.and_then(place) {
                    candidates.remove(instance, rank, &record);
                }
                if let Some((instance, rank, record)) = new.and_then(place) {
                    candidates.add(instance, rank, record);
                }
            }
        } else {
            *candidates = Candidates { search: self.search.clone(), ..Candidates::default() };
            for (instance, rank, record) in self.catalog.instances(&self.search.service).filter_map(place) {
                candidates.add(instance, rank, record);
            }
        }
        candidates.seen.share_discovery(self.catalog);
    }

    /// The rank of an instance, and a key that is equal for equal records. `None` if it is no candidate.
    fn place_of(&self, instance: Instance<'_>) -> Option<(Rank, String)> {
        let Search { service, tag, scope, query, dead_nodes } = &self.search;
        let node = &instance.node().node;
        let (address, port) = scope.endpoint(&instance)?;
        let is_wanted = || match query {
            Some(query) => query.wants(&instance) && !dead_nodes.contains(&key_of(node)),
            None => is_healthy(self.view, &instance),
        };
        if key_of(&instance.service.name) != *service || !is_wanted() {
            return None;
        }
        if let Some(tag) = tag.as_deref().filter(|tag| !instance.has_tag(tag)) {
            return has_tag_below(&instance, tag).then(|| (Rank::Below, address.to_owned()));
        }
        Some(match (self.question.kind, address.parse().ok()) {
            (_, None) if !super::is_host_address(address) => (Rank::OtherFamily, address.to_owned()),
            (RecordType::SRV, _) => (Rank::Record, format!("{port} {address} {node}")),
            (_, None) => (Rank::HostName, address.to_owned()),
            (RecordType::A, Some(IpAddr::V6(_))) | (RecordType::AAAA, Some(IpAddr::V4(_))) => {
                (Rank::OtherFamily, address.to_owned())
            }
            (_, Some(ip)) => (Rank::Record, ip.to_string()),
        })
    }
}

fn ip_of(instance: Instance<'_>) -> Option<IpAddr> {
    instance.address().parse().ok()
}

fn id_of(instance: Instance<'_>) -> (Key, String) {
    (key_of(&instance.node().node), instance.service.id.clone())
}

#[cfg(test)]
mod tests;
