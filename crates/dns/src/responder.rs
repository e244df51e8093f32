//! Answers one question from the current catalog, without waiting and without a cache.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use corediscover_agent_core::acl::{DnsFilter, DnsView};
use corediscover_agent_core::handle::Replica;
use corediscover_base::dns::wire::{Edns, Head};
use corediscover_base::dns::{Answer, Name, Rcode, RecordType, RecursorQuery};
use corediscover_catalog::state::Catalog;
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;

use crate::model::{
    LargeService, Policy, Queries, Question, Target, Transport, View, Zones, answer, answer_remote,
    datacenter_in, depends_on_client, fit, records_needed,
};
use crate::remote::{RemoteName, RemoteNames, State};
use crate::searches::Searches;

/// The state from which answers are computed.
pub(crate) struct Responder {
    pub(crate) replica: Arc<Replica>,
    pub(crate) dead_nodes: Arc<ArcSwap<BTreeSet<Arc<str>>>>,
    pub(crate) zones: Zones,
    pub(crate) policy: Policy,
    /// Whether recursors are configured.
    pub(crate) recursion: bool,
    /// The name of this agent's node.
    pub(crate) agent: String,
    /// The part of the catalog that DNS may expose, if ACLs are enabled.
    pub(crate) sight: Option<Arc<DnsFilter>>,
    pub(crate) searches: Searches,
    pub(crate) remote: RemoteNames,
}

/// The data that an answer depends on, which determines when a cached answer expires.
#[derive(Debug, Clone)]
pub(crate) enum Dependency {
    /// The whole catalog.
    Catalog,
    /// One version of a name in another datacenter. A failover also depends on the whole catalog.
    Remote { name: Arc<RemoteName>, version: u64, is_failover: bool },
    /// A name in another datacenter whose rows have not arrived yet. The answer is SERVFAIL.
    Loading(Arc<RemoteName>),
    /// One service.
    Service {
        /// The service's name as in the question.
        name: Arc<str>,
        /// The service's index.
        index: u64,
    },
}

/// An encoded answer.
pub(crate) struct Response {
    pub(crate) bytes: Vec<u8>,
    /// The part that a recursor has to add; always [`RecursorQuery::Nothing`] without recursors.
    pub(crate) outside: RecursorQuery,
    pub(crate) basis: Dependency,
}

impl Responder {
    pub(crate) fn question(&self, name: &Name, kind: RecordType) -> Question {
        Question::parse(name, kind, &self.zones)
    }

    /// Whether the answer varies by client and therefore cannot be cached.
    pub(crate) fn depends_on_client(&self, question: &Question) -> bool {
        depends_on_client(&self.replica.load(), question)
    }

    /// Returns a number that changes whenever the ACL visibility of the catalog changes.
    pub(crate) fn sight_number(&self) -> u64 {
        self.sight.as_ref().map_or(0, |sight| sight.number())
    }

    fn restricted(&self) -> Option<DnsView> {
        self.sight.as_ref()?.restricted()
    }

    /// Returns the index of a service, for comparison with [`Dependency::Service`].
    pub(crate) fn service_index(&self, name: &str) -> u64 {
        match self.restricted() {
            Some(seen) => seen.visible.part.service_index(name),
            None => self.replica.load().service_index(name),
        }
    }

    /// Answers a question of `client`; `seed` determines the order of the records.
    pub(crate) fn respond(
        &self,
        question: &Question,
        mut head: Head,
        transport: Transport,
        client: Option<IpAddr>,
        seed: u64,
    ) -> Response {
        let subnet = match &question.target {
            Target::Query(_) => head.edns.as_mut().and_then(Edns::answer_for_subnet),
            _ => None,
        };
        let restricted = self.restricted();
        let is_restricted = restricted.is_some();
        let seen = restricted.unwrap_or_else(|| DnsView::all(self.replica.snapshot()));
        let catalog = &seen.visible.part;
        let queries =
            is_restricted.then(|| Queries { all: seen.visible.whole.table(), by_token: &seen.by_token });
        let hidden = self.dead_nodes.load();
        let view = View {
            catalog,
            zones: &self.zones,
            policy: &self.policy,
            hidden: &hidden,
            agent: &self.agent,
            client: subnet.or(client),
            seed,
            time: unix_time(),
            queries,
        };
        let mut addresses_only = None;
        let mut found = if let Some(service) = LargeService::of(&view, question) {
            let candidates = self.searches.candidates(question, catalog.index());
            let mut candidates = candidates.lock();
            let found = service.answer(&mut candidates, records_needed(&head, transport, &self.policy));
            addresses_only = Some(candidates.has_addresses_only());
            found
        } else if let Target::Reverse(network) = question.target {
            self.searches.addresses.lock().answer(&view, question, network)
        } else {
            answer(&view, question)
        };
        let is_self_contained = |name| addresses_only.unwrap_or_else(|| has_addresses_only(catalog, name));
        // An SOA answer also lists the zone's name servers, so it depends on more than one service.
        let has_servers = question.kind == RecordType::SOA;
        let remote = self.answer_elsewhere(&view, question, &mut found);
        let basis = remote.unwrap_or_else(|| match &question.target {
            _ if found.rcode == Rcode::ServFail => Dependency::Catalog,
            Target::Service { name, .. } | Target::Connect(name)
                if !has_servers && is_self_contained(name) =>
            {
                Dependency::Service { name: Arc::from(name.as_str()), index: catalog.service_index(name) }
            }
            _ => Dependency::Catalog,
        });
        let outside = std::mem::replace(&mut found.outside, RecursorQuery::Nothing);
        let outside = if self.recursion { outside } else { RecursorQuery::Nothing };
        if found.rcode == Rcode::Refused {
            head.edns = None;
        }
        let bytes = fit(&mut found, &head, transport, &self.policy);
        Response { bytes, outside, basis }
    }

    /// Replaces a negative answer if the name is in another datacenter, or is a prepared query that fails over.
    fn answer_elsewhere(
        &self,
        view: &View<'_>,
        question: &Question,
        found: &mut Answer,
    ) -> Option<Dependency> {
        let federation = &self.remote.agent.federation;
        let (datacenter, is_failover) = match &question.target {
            Target::Query(name) if found.answers.is_empty() && found.rcode != Rcode::ServFail => {
                let catalog = self.replica.load();
                let query = catalog.table::<PreparedQueries>().resolve(name).ok()??;
                let has_none = || {
                    answer(view, &Question { kind: RecordType::SRV, ..question.clone() }).answers.is_empty()
                };
                (federation.may_fail_over(&query.service) && has_none())
                    .then(|| (self.zones.datacenter.clone(), true))?
            }
            _ => {
                (datacenter_in(question).filter(|name| federation.table().others.contains_key(name))?, false)
            }
        };
        if matches!(question.kind, RecordType::SOA | RecordType::AXFR | RecordType::IXFR) {
            return None;
        }
        let mut zones = Zones { datacenter, ..self.zones.clone() };
        let question = &Question::parse(&question.name, question.kind, &zones);
        let Some(name) = self.remote.follow(&zones.datacenter, &question.target) else {
            *found = answer(&View { zones: &zones, ..*view }, question);
            return None;
        };
        let version = name.use_version();
        match name.state() {
            State::Loading => {
                *found = Answer::empty(Rcode::ServFail);
                return Some(Dependency::Loading(name));
            }
            // As in Consul, a query that finds nothing in any reachable datacenter has a negative answer.
            State::Failed if is_failover => {}
            State::Failed => *found = Answer::empty(Rcode::ServFail),
            State::Known(known) => {
                zones.datacenter.clone_from(&known.datacenter);
                // The local catalog and the local failures do not apply to nodes of the same name elsewhere.
                let view = View {
                    zones: &zones,
                    catalog: &Catalog::default(),
                    hidden: &BTreeSet::new(),
                    queries: None,
                    ..*view
                };
                *found = answer_remote(&view, question, &known.rows, &known.query_ttl);
            }
        }
        Some(Dependency::Remote { name, version, is_failover })
    }
}

/// Whether all instances have IP addresses. A host name may resolve to other nodes or services, whose changes
/// do not raise this service's index.
fn has_addresses_only(catalog: &Catalog, service: &str) -> bool {
    catalog.instances(service).all(|instance| instance.address().parse::<IpAddr>().is_ok())
}

fn unix_time() -> u32 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // The zone's serial number wraps around (RFC 1982).
    u32::try_from(since.as_secs() & u64::from(u32::MAX)).expect("the mask leaves 32 bits")
}
