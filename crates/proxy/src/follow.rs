//! Watches the catalog with blocking queries: one for the list of service names, one per service, one for the settings,
//! and one for the routes of applications.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::applications::{ROUTES_PATH, Routes};
use corediscover_catalog::watch::Question;
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::hint::causes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;

use crate::model::{Instance, LIMIT_KEYS, Limits, Preferences, Services, instances};

/// Initial and maximum backoff after a failure. The backoff doubles each time.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LAST: Duration = Duration::from_secs(5);
/// Number of failed queries after which a service is treated as empty, so that it does not hold up the others.
const FAILURES_MAX: u32 = 3;
/// The delay between two queries for a service, for each of its instances and at most. Every response lists
/// all instances, so a large service that changes often would otherwise keep the agent and the proxy busy.
const DELAY_PER_INSTANCE: Duration = Duration::from_micros(100);
const DELAY_MAX: Duration = Duration::from_secs(1);
/// HTTP status for keys that do not exist.
const NOT_FOUND: u16 = 404;

/// The sources of routes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Routing {
    /// Every service is served under its name, and tags add routes.
    #[default]
    NamesAndTags,
    /// A service is private unless a tag requests a route.
    OnlyTags,
}

/// The catalog as reported by the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Catalog {
    pub(super) services: Services,
    pub(super) limits: Limits,
    pub(super) preferences: Preferences,
    pub(super) routes: Routes,
    /// Errors in the KV entries that set limits.
    pub(super) faults: Vec<String>,
}

/// The resource that a query watches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Names,
    Service(String),
    Limits,
    Routes,
}

/// A blocking query, which waits until the index changes.
struct Query {
    subject: Subject,
    index: u64,
    failures: u32,
    /// Whether a stale read is acceptable.
    takes_copy: bool,
    /// The number of instances in the previous response.
    instances: usize,
}

impl Query {
    fn new(subject: Subject) -> Self {
        Self { subject, index: 0, failures: 0, takes_copy: false, instances: 0 }
    }

    /// Sends the query, after a backoff if it has failed before.
    async fn fetch(
        self,
        client: &Client,
        options: &[(String, String)],
    ) -> (Self, Result<Reply, ClientError>) {
        if self.failures > 0 {
            let delay = RETRY_FIRST.saturating_mul(1 << (self.failures - 1).min(16));
            tokio::time::sleep(delay.min(RETRY_LAST)).await;
        } else if self.instances > 0 {
            let instances = u32::try_from(self.instances).unwrap_or(u32::MAX);
            tokio::time::sleep(DELAY_PER_INSTANCE.saturating_mul(instances).min(DELAY_MAX)).await;
        }
        let mut options: Vec<(&str, &str)> =
            options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        if self.takes_copy {
            options.push(("stale", ""));
        }
        let response = client.watch(&self.question(), &options).await;
        (self, response)
    }

    fn question(&self) -> Question<'_> {
        let (route, name) = match &self.subject {
            Subject::Names => ("/v1/catalog/services", ""),
            Subject::Service(name) => ("/v1/health/service/*", name.as_str()),
            Subject::Limits => ("/v1/kv/*", LIMIT_KEYS),
            Subject::Routes => (ROUTES_PATH, ""),
        };
        let mut query = Vec::new();
        if self.subject == Subject::Limits {
            query.push(("recurse", String::new()));
        }
        if self.index > 0 {
            query.push(("index", self.index.to_string()));
        }
        Question { route, name, query }
    }
}

/// Publishes the catalog to `publisher` once it is complete, and again after every change. Never returns.
///
/// After a failure, the proxy continues with the last known state.
pub(super) async fn follow(
    client: &Client,
    options: &[(String, String)],
    routing: Routing,
    publisher: &watch::Sender<Option<Catalog>>,
) {
    let mut known = WatchState { routing, ..WatchState::default() };
    let mut open = FuturesUnordered::new();
    for subject in [Subject::Names, Subject::Limits, Subject::Routes] {
        open.push(Query::new(subject).fetch(client, options));
    }
    while let Some((mut query, response)) = open.next().await {
        if let (Subject::Limits, Ok(reply)) = (&query.subject, &response) {
            known.note_hidden_limits(client.lack(reply, reply.status == NOT_FOUND));
        }
        match response.map_err(anyhow::Error::new).and_then(|reply| known.learn(&query, reply)) {
            Ok(index) => {
                // The index goes backwards after a snapshot restore. Reset it, or later changes would be
                // missed.
                query.index = if index < query.index { 0 } else { index };
                (query.failures, query.takes_copy) = (0, false);
                if let Subject::Service(name) = &query.subject {
                    query.instances = known.catalog.services.get(name).map_or(0, |all| all.len());
                }
            }
            Err(error) => {
                query.index = 0;
                query.failures = query.failures.saturating_add(1);
                // At startup without a leader, a stale read is better than nothing. Later it could be older
                // than the current state.
                query.takes_copy = publisher.borrow().is_none();
                known.complain(&query, &error);
            }
        }
        for name in known.unfollowed() {
            open.push(Query::new(Subject::Service(name)).fetch(client, options));
        }
        if known.is_wanted(&query.subject) {
            open.push(query.fetch(client, options));
        }
        if known.has_news && known.is_complete() {
            known.has_news = false;
            publisher.send_replace(Some(known.catalog.clone()));
        }
    }
}

/// The state accumulated from the responses.
#[derive(Default)]
struct WatchState {
    routing: Routing,
    catalog: Catalog,
    /// Whether the catalog has changed since it was last published.
    has_news: bool,
    /// The service names in the catalog; `None` before the first response.
    names: Option<BTreeSet<String>>,
    /// The services with an open query.
    followed: BTreeSet<String>,
    /// The subjects other than services that have had a response.
    answered: BTreeSet<Subject>,
    /// The last logged error about the agent.
    complaint: Option<String>,
    /// The last logged warning about services hidden by ACLs.
    hidden: Option<&'static str>,
    /// Whether the warning about instances hidden by ACLs has been logged.
    has_hidden_instances: bool,
    /// The last logged reason why ACLs may hide limits.
    hidden_limits: Option<&'static str>,
}

impl WatchState {
    /// Applies a response and returns its index.
    fn learn(&mut self, query: &Query, reply: Reply) -> anyhow::Result<u64> {
        let has_no_keys = query.subject == Subject::Limits && reply.status == NOT_FOUND;
        let reply = if has_no_keys { reply } else { reply.accepted()? };
        let index = reply.index().filter(|index| *index > 0).context("the response has no X-Consul-Index")?;
        match &query.subject {
            Subject::Names => {
                let names: BTreeMap<String, Vec<String>> = serde_json::from_slice(&reply.body)?;
                let hidden = hidden(&reply, names.len());
                if let Some(text) = hidden.filter(|_| hidden != self.hidden) {
                    tracing::warn!("{text}");
                }
                self.hidden = hidden;
                self.names = Some(names.into_keys().collect());
                if self.complaint.take().is_some() {
                    tracing::info!("the agent is responding again");
                }
            }
            Subject::Service(name) => {
                let mut found = instances(&reply.body)?;
                if self.routing == Routing::OnlyTags {
                    found.iter_mut().for_each(Instance::drop_named_routes);
                }
                let found: Arc<[Instance]> = found.into();
                // The list of names needs no `node:read`, so only this response shows that it is missing.
                if reply.is_filtered() && !std::mem::replace(&mut self.has_hidden_instances, true) {
                    tracing::warn!(
                        "ACLs hide instances of the service {name:?}, so they are not served: the proxy's token \
                         needs `node:read` as well as `service:read`"
                    );
                }
                self.has_news |= self.catalog.services.get(name) != Some(&found);
                self.catalog.services.insert(name.clone(), found);
            }
            Subject::Limits => {
                let body = if has_no_keys { &b"[]"[..] } else { &reply.body[..] };
                (self.catalog.limits, self.catalog.faults) = Limits::read(body)?;
                self.catalog.preferences = Preferences::read(body, &mut self.catalog.faults)?;
                self.mark_answered(Subject::Limits);
            }
            Subject::Routes => {
                self.catalog.routes = serde_json::from_slice(&reply.body)?;
                self.mark_answered(Subject::Routes);
            }
        }
        Ok(index)
    }

    fn mark_answered(&mut self, subject: Subject) {
        self.answered.insert(subject);
        self.has_news = true;
    }

    /// Logs once that limits may be missing. The agent filters a list of KV entries instead of rejecting the query.
    fn note_hidden_limits(&mut self, reason: Option<&'static str>) {
        if let Some(reason) = reason.filter(|_| reason != self.hidden_limits) {
            tracing::warn!(
                "limits in the KV entries under {LIMIT_KEYS} may not be applied, because {reason}; the proxy needs \
                 `key:read` on that prefix"
            );
        }
        self.hidden_limits = reason;
    }

    /// Logs a failed query, once per reason rather than once per service.
    fn complain(&mut self, query: &Query, error: &anyhow::Error) {
        match &query.subject {
            Subject::Names => {
                let reason = causes(error);
                if self.complaint.as_ref() != Some(&reason) {
                    tracing::warn!("{reason}; the proxy continues with the last known catalog");
                    self.complaint = Some(reason);
                }
            }
            Subject::Service(name)
                if query.failures == FAILURES_MAX && !self.catalog.services.contains_key(name) =>
            {
                tracing::warn!("cannot read the instances of the service {name:?}: {}", causes(error));
                self.catalog.services.insert(name.clone(), Arc::default());
                self.has_news = true;
            }
            // Without permission to read the limits, use the defaults.
            Subject::Limits if !self.answered.contains(&Subject::Limits) && is_refused(error) => {
                tracing::warn!("cannot read the KV entries that set limits: {}", causes(error));
                self.mark_answered(Subject::Limits);
            }
            // Consul and earlier releases lack this route.
            Subject::Routes if !self.answered.contains(&Subject::Routes) && !is_transient(error) => {
                tracing::debug!("cannot read the routes of applications: {}", causes(error));
                self.mark_answered(Subject::Routes);
            }
            Subject::Service(_) | Subject::Limits | Subject::Routes => {}
        }
    }

    /// Returns the services that have no query yet, and marks them as watched.
    fn unfollowed(&mut self) -> Vec<String> {
        let Some(names) = &self.names else { return Vec::new() };
        let new: Vec<String> = names.difference(&self.followed).cloned().collect();
        self.followed.extend(new.iter().cloned());
        new
    }

    /// Whether to repeat the query. A service that has left the catalog is dropped.
    fn is_wanted(&mut self, subject: &Subject) -> bool {
        let Subject::Service(name) = subject else { return true };
        let is_there = self.names.as_ref().is_some_and(|names| names.contains(name));
        if !is_there {
            self.followed.remove(name);
            self.has_news |= self.catalog.services.remove(name).is_some();
        }
        is_there
    }

    fn is_complete(&self) -> bool {
        let is_known = |name: &String| self.catalog.services.contains_key(name);
        [Subject::Limits, Subject::Routes].iter().all(|subject| self.answered.contains(subject))
            && self.names.as_ref().is_some_and(|names| names.iter().all(is_known))
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<ClientError>()
        .is_some_and(|error| error.is_unreachable() || error.code() >= Some(500))
}

fn is_refused(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(ClientError::is_forbidden)
}

/// Returns a warning if the token may not read all services. `count` is the number of services in the response.
fn hidden(reply: &Reply, count: usize) -> Option<&'static str> {
    if reply.is_filtered() {
        return Some(
            "the proxy's token lacks `service` or `node` read: services that it cannot read are not served",
        );
    }
    // Without a token, agents do not report that results were filtered.
    (count == 0 && reply.denies_by_default()).then_some(
        "the agent enforces ACLs and returned no services: the proxy needs a token with `service` and `node` read \
         (CONSUL_HTTP_TOKEN_FILE)",
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Query, Reply, Subject, WatchState};

    fn reply(status: u16, body: &'static str) -> Reply {
        let headers = BTreeMap::from([("x-consul-index".to_owned(), "7".to_owned())]);
        Reply { status, headers, body: body.into() }
    }

    #[test]
    fn warns_about_missing_permissions_and_falls_back_to_default_limits() {
        let mut known = WatchState::default();
        let names = Query::new(Subject::Names);
        known.learn(&names, reply(200, "{}")).unwrap();
        assert_eq!(known.hidden, None, "a new cluster has no services");
        let mut denied = reply(200, "{}");
        denied.headers.insert("x-consul-default-acl-policy".to_owned(), "deny".to_owned());
        known.learn(&names, denied).unwrap();
        assert!(known.hidden.is_some_and(|text| text.contains("needs a token")));
        let mut filtered = reply(200, r#"{"consul": []}"#);
        filtered.headers.insert("x-consul-results-filtered-by-acls".to_owned(), "true".to_owned());
        known.learn(&names, filtered).unwrap();
        assert!(known.hidden.is_some_and(|text| text.contains("lacks `service`")));
        known.learn(&names, reply(200, "{}")).unwrap();
        let routes = Query::new(Subject::Routes);
        let error = known.learn(&routes, reply(404, "")).unwrap_err();
        known.complain(&routes, &error);
        let limits = Query::new(Subject::Limits);
        let error = known.learn(&limits, reply(403, "Permission denied")).unwrap_err();
        assert!(!known.is_complete());
        known.complain(&limits, &error);
        assert!(known.is_complete(), "the proxy starts with the default limits");
    }
}
