//! Lookups of nodes, services and prepared queries across datacenters.
//!
//! `serve` responds to another agent, which needs the rows for a DNS name or for a failover. `fail_over` sends such
//! lookups to other datacenters when a prepared query finds no local instance.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use corediscover_agent_core::acl::{Caller, Denied, Readable};
use corediscover_agent_core::codec::encode;
use corediscover_agent_core::federation::messages::{Call, Lookup, Outcome, Reply, Subject};
use corediscover_agent_core::federation::{FailedOver, Failure};
use corediscover_agent_core::handle::{AgentHandle, Topic};
use corediscover_base::secret::Secret;
use corediscover_catalog::federation::{RemoteRow, RemoteRows};
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::tables::prepared_queries::{
    PreparedQueries, PreparedQuery, ServiceQuery, Source,
};
use corediscover_catalog::state::{Catalog, Instance, Selection, Status, key_of};
use corediscover_host::runtime::compute;
use tokio::time::{Instant, sleep, sleep_until};

use super::WanFederation;

/// Interval at which a blocking lookup runs a prepared query again. Its result also depends on other datacenters,
/// whose changes cannot be watched.
const QUERY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a change, which limits the work for a service that changes constantly.
const CHANGE_DELAY: Duration = Duration::from_millis(20);
/// The number of instances from which a lookup would delay other tasks.
const LARGE_SERVICE_INSTANCES: usize = 1000;

impl WanFederation {
    /// Searches the query's failover datacenters until one has instances.
    pub(crate) async fn fail_over(
        &self,
        query: &ServiceQuery,
        token: &Secret,
        with_checks: bool,
    ) -> FailedOver {
        let mut result = FailedOver::default();
        if !self.may_fail_over(query) {
            return result;
        }
        for datacenter in query.failover.order(&self.nearest().await) {
            let subject = Subject::Instances { query: Box::new(query.clone()), with_checks };
            let lookup =
                Lookup { subject, token: token.clone(), known: None, held_from: None, wait: Duration::ZERO };
            result.tried += 1;
            let reply = self.call(datacenter, Call::Lookup(Box::new(lookup))).await;
            let Ok(Reply::Rows { rows: found, .. }) = reply else {
                result.failed.push(datacenter.to_owned());
                continue;
            };
            let has_instances = !found.rows.is_empty();
            result.responded.push(datacenter.to_owned());
            result.found = Some(found);
            if has_instances {
                break;
            }
        }
        result
    }

    /// Whether the query names a datacenter that has joined.
    pub(crate) fn may_fail_over(&self, query: &ServiceQuery) -> bool {
        let joined: Vec<_> = self.table().others.keys().cloned().collect();
        !query.failover.order(&joined).is_empty()
    }
}

/// Serves a lookup as a blocking query. Returns the rows as soon as their digest differs from the one that the caller
/// has, or `Reply::Unchanged` when the lookup times out.
pub(super) async fn serve(agent: &AgentHandle, lookup: Lookup) -> Outcome {
    let deadline = Instant::now() + lookup.wait;
    let (topic, needs_polling) = match &lookup.subject {
        Subject::Node(name) => (Topic::Node(key_of(name)), false),
        Subject::Service(name) => (Topic::Service(key_of(name)), false),
        Subject::Query(_) | Subject::Failover(_) | Subject::Instances { .. } => (Topic::Servers, true),
    };
    let mut changes = agent.replica.watch(topic);
    loop {
        let caller = resolve_token(agent, &lookup.token).await?;
        let rows = read_rows(agent, &caller, &lookup).await?;
        let digest = digest_of(&rows)?;
        if lookup.known != Some(digest) {
            return Ok(Reply::Rows { digest, rows });
        }
        // Many lookups can block at once, so they must not hold their rows in memory.
        drop(rows);
        tokio::select! {
            biased;
            () = sleep_until(deadline) => return Ok(Reply::Unchanged),
            () = changes.changed() => {}
            () = sleep(QUERY_POLL_INTERVAL), if needs_polling => {}
            () = Box::pin(agent.acl.changed(&caller)) => {}
        }
        sleep(CHANGE_DELAY).await;
    }
}

fn digest_of(rows: &RemoteRows) -> Result<u64, Failure> {
    let mut hasher = DefaultHasher::new();
    encode(rows).map_err(Failure::other)?.hash(&mut hasher);
    Ok(hasher.finish())
}

/// Resolves a token, and treats an unknown token as anonymous. If the lookup failed instead, the caller would keep
/// serving the cached rows that a revoked token could read.
async fn resolve_token(agent: &AgentHandle, token: &Secret) -> Result<Caller, Failure> {
    let resolved = match Box::pin(agent.acl.remote_caller(token.clone())).await {
        Err(Denied::NotFound) => Box::pin(agent.acl.remote_caller(Secret::default())).await,
        resolved => resolved,
    };
    resolved.map_err(Failure::other)
}

async fn read_rows(agent: &AgentHandle, caller: &Caller, lookup: &Lookup) -> Result<RemoteRows, Failure> {
    match &lookup.subject {
        Subject::Node(name) => Ok(node_rows(agent, caller, name)),
        Subject::Service(name) => service_rows(agent, caller, InstanceFilter::NotCritical(name), false).await,
        Subject::Instances { query, with_checks } => {
            service_rows(agent, caller, InstanceFilter::Query(query), *with_checks).await
        }
        Subject::Query(name) | Subject::Failover(name) => {
            Box::pin(prepared_query_rows(agent, name, lookup)).await
        }
    }
}

/// Executes a prepared query of this datacenter, and fails over if it finds no local instance.
async fn prepared_query_rows(
    agent: &AgentHandle,
    name: &str,
    lookup: &Lookup,
) -> Result<RemoteRows, Failure> {
    let catalog = agent.replica.snapshot();
    let Some(query) = catalog.table::<PreparedQueries>().resolve(name).map_err(Failure::other)? else {
        return Ok(RemoteRows::default());
    };
    let token = if query.token.is_empty() { lookup.token.clone() } else { query.token.as_str().into() };
    let mut found = if matches!(lookup.subject, Subject::Failover(_)) {
        // The caller has already searched this datacenter.
        RemoteRows::default()
    } else {
        let caller = resolve_token(agent, &token).await?;
        service_rows(agent, &caller, InstanceFilter::Query(&query.service), false).await?
    };
    if found.rows.is_empty() {
        let failover = agent.federation.fail_over(&query.service, &token, false).await;
        found = failover.found.unwrap_or(found);
        // If the caller's cached instances are in a datacenter that did not respond, they may still be healthy. An
        // error makes the caller keep them, whereas an empty result would replace them.
        let cached_datacenter_failed =
            lookup.held_from.as_ref().is_some_and(|datacenter| failover.failed.contains(datacenter));
        if found.rows.is_empty() && cached_datacenter_failed {
            return Err(Failure::Unreachable);
        }
    }
    Ok(RemoteRows { ttl: query.dns.ttl.clone(), ..found })
}

/// Returns the node's row, or no rows if the node does not exist or the caller may not read it.
fn node_rows(agent: &AgentHandle, caller: &Caller, name: &str) -> RemoteRows {
    let selection = Selection::Node(key_of(name));
    let readable = Readable::new(agent.replica.snapshot(), caller.permissions(), &selection);
    let row = readable.node(name).map(RemoteRow::of_node);
    in_this_datacenter(agent, row.into_iter().collect())
}

/// Returns a row for each instance that passes the filter and that the caller may read.
async fn service_rows(
    agent: &AgentHandle,
    caller: &Caller,
    filter: InstanceFilter<'_>,
    with_checks: bool,
) -> Result<RemoteRows, Failure> {
    let catalog = agent.replica.snapshot();
    let service = filter.service();
    let is_large = catalog.service(service).is_some_and(|row| row.instances.len() >= LARGE_SERVICE_INSTANCES);
    compute(is_large, || {
        let readable = Readable::new(catalog, caller.permissions(), &Selection::Service(key_of(service)));
        let mut instances = filter.select(&readable);
        // A fixed order keeps the digest stable. The receiver shuffles the rows.
        instances.sort_by_key(|instance| (&instance.node().node, &instance.service.id));
        let rows = if with_checks {
            // Each row repeats its node's checks, so the limit on repeated data applies.
            Repeats::default().health(&instances).map_err(Failure::other)?;
            instances.iter().map(RemoteRow::with_checks).collect()
        } else {
            instances.iter().map(RemoteRow::with_status).collect()
        };
        Ok(in_this_datacenter(agent, rows))
    })
    .await
}

fn in_this_datacenter(agent: &AgentHandle, rows: Vec<RemoteRow>) -> RemoteRows {
    RemoteRows { datacenter: agent.identity.datacenter.clone(), rows, ttl: String::new() }
}

/// Selects instances of one service.
enum InstanceFilter<'a> {
    /// The instances of the named service that have no critical check.
    NotCritical(&'a str),
    /// The instances that match a prepared query.
    Query(&'a ServiceQuery),
}

impl InstanceFilter<'_> {
    fn service(&self) -> &str {
        match *self {
            Self::NotCritical(service) => service,
            Self::Query(query) => &query.service,
        }
    }

    fn select<'c>(&self, catalog: &'c Catalog) -> Vec<Instance<'c>> {
        match *self {
            Self::NotCritical(service) => {
                catalog.instances(service).filter(|instance| instance.status() != Status::Critical).collect()
            }
            Self::Query(query) => {
                let prepared = PreparedQuery { service: query.clone(), ..PreparedQuery::default() };
                prepared.run(catalog, &Source { agent: "", client: None, near: "", seed: 0 })
            }
        }
    }
}
