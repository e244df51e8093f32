//! Answers `NAME.query.consul` with the instances that a prepared query finds, nearest first.

use corediscover_base::dns::{Answer, Rcode};
use corediscover_base::duration;
use corediscover_catalog::state::tables::prepared_queries::{
    NEAR_CLIENT, PreparedQueries, PreparedQuery, Source,
};
use corediscover_catalog::state::{Catalog, key_of};

use super::answer::{View, nothing, of_instances};
use super::policy::seconds;
use super::question::{Question, Target};

/// Whether the answer varies by client, because the query sorts instances by proximity to the client.
pub fn depends_on_client(catalog: &Catalog, question: &Question) -> bool {
    let Target::Query(name) = &question.target else { return false };
    let found = catalog.table::<PreparedQueries>().resolve(name);
    found.is_ok_and(|query| query.is_some_and(|query| query.service.near == NEAR_CLIENT))
}

/// Answers a question for a prepared query by its name or id.
pub(super) fn prepared_query(view: &View<'_>, question: &Question, name: &str, depth: usize) -> Answer {
    let queries = view.prepared_queries();
    // A name such as `_tcp` has names like `_web._tcp` below it.
    let has_names_below = || name.starts_with('_') || queries.has_name_below(name);
    let query = match queries.resolve(name) {
        Ok(Some(query)) => query,
        Ok(None) => return nothing(view, question, has_names_below()),
        Err(_) => return Answer::empty(Rcode::ServFail),
    };
    let source = Source { agent: view.agent, client: view.client, near: "", seed: view.seed };
    let mut instances = query.run(view.searched_by(&query), &source);
    instances
        .retain(|instance| view.hidden.is_empty() || !view.hidden.contains(&key_of(&instance.node().node)));
    if instances.is_empty() {
        return nothing(view, question, has_names_below());
    }
    of_instances(view, question, &instances, ttl(view, &query), depth)
}

/// Returns the query's TTL in seconds, falling back to that of the service.
pub(super) fn ttl(view: &View<'_>, query: &PreparedQuery) -> u32 {
    match duration::parse_positive(&query.dns.ttl) {
        Ok(ttl) => seconds(ttl),
        Err(_) => view.policy.ttl_of_service(&query.service.service),
    }
}
