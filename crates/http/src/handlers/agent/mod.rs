//! `/v1/agent`: local services and checks, members, and the commands join, leave and reload.

pub(crate) mod audit;
pub(crate) mod explain;
pub(crate) mod info;
pub(crate) mod monitor;
pub(crate) mod register;
pub(crate) mod token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{JoinReport, LeaveMode, MEETS_IN_ETCD, Topic};
use corediscover_agent_core::telemetry::BLOCKING_QUERIES;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::{agent as rows, filter};
use corediscover_catalog::encoding::json;
use corediscover_catalog::history::Change;
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::{Check, Service, key_of};
use corediscover_gossip::Member;
use corediscover_gossip::other_cluster::{self, Place};
use corediscover_host::hint::{self, fault};
use corediscover_host::{program, sockets};
use hyper::StatusCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::network::release_departed;
use super::operator::federation;
use super::read::{fits, list};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// Poll interval for a blocking query on a local service. Polling is needed because, without a leader, local
/// changes do not reach the catalog and so wake no watcher.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn services(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let filter = request.filter(filter::SERVICE)?;
    let datacenter = &api.agent.identity.datacenter;
    let write = |out: &mut Vec<u8>, service: &Service| rows::service(out, service, datacenter, None);
    let services = api.agent.local.services();
    let mut out = Vec::new();
    request.hide(|| services.values().any(|service| !reads_service(request, &service.name)));
    let wanted = services.iter().filter(|(_, service)| {
        reads_service(request, &service.name) && fits(filter.as_ref(), |row| write(row, service))
    });
    json::object(&mut out, wanted, |out, service| write(out, service));
    Ok(ApiResponse::json(out))
}

pub(crate) fn all_checks(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let filter = request.filter(filter::CHECK)?;
    let checks = api.agent.local.checks();
    let mut out = Vec::new();
    request.hide(|| checks.values().any(|check| !reads_check(api, request, check)));
    Repeats::default().checks(checks.values().filter(|check| reads_check(api, request, check)))?;
    let wanted = checks.iter().filter(|(_, check)| {
        reads_check(api, request, check) && fits(filter.as_ref(), |row| rows::check(row, check))
    });
    json::object(&mut out, wanted, |out, check| rows::check(out, check));
    Ok(ApiResponse::json(out))
}

/// Whether the caller may read a service of this name.
pub(crate) fn reads_service(request: &Request, name: &str) -> bool {
    request.caller.allows(Resource::Service(name), Access::Read)
}

/// Whether the caller may read a local check, based on the check's service or node.
pub(crate) fn reads_check(api: &Api, request: &Request, check: &Check) -> bool {
    if check.is_node_level() {
        request.caller.allows(Resource::Node(&api.agent.identity.node_name), Access::Read)
    } else {
        reads_service(request, &check.service_name)
    }
}

/// Returns one service with its content hash. `?hash=` blocks until the hash changes.
pub(crate) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = &*request.rest;
    let identity = &api.agent.identity;
    let options = request.read_options(identity)?;
    let known = request.query.text("hash");
    let read = || {
        let service = api.agent.local.service(id)?;
        let mut out = Vec::new();
        rows::service(&mut out, &service, &identity.datacenter, None);
        Some((content_hash(&out), service))
    };
    let deadline = Instant::now() + if known.is_empty() { Duration::ZERO } else { options.wait };
    let mut watch = api.agent.replica.watch(Topic::Node(key_of(&identity.node_name)));
    loop {
        let Some((hash, service)) = read() else {
            return Err(HttpError::NotFound(format!("unknown service ID: {id}")));
        };
        request.caller.check_stored(Resource::Service(&service.name), Access::Read)?;
        let now = Instant::now();
        if hash != known || deadline <= now {
            let mut out = Vec::new();
            rows::service(&mut out, &service, &identity.datacenter, Some(&hash));
            return Ok(ApiResponse::json(out).content_hash(&hash));
        }
        let _waiting = BLOCKING_QUERIES.enter();
        // A registration change normally updates this node in the catalog soon afterwards.
        drop(tokio::time::timeout_at(deadline.min(now + POLL_INTERVAL), watch.changed()).await);
    }
}

/// FNV-1a over the service's JSON; clients only compare it.
fn content_hash(bytes: &[u8]) -> String {
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{hash:016x}")
}

pub(crate) fn health_by_id(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name("Missing serviceID")?;
    let Some(service) = &api.agent.local.service(id) else {
        let reason = format!("ServiceId {id} not found");
        if wants_text(request) {
            return Ok(ApiResponse::word(StatusCode::NOT_FOUND, reason.clone()).reason(&reason));
        }
        let body = r#"{"AggregatedStatus":"critical","Service":null,"Checks":null}"#;
        return Ok(ApiResponse::json(body).status(StatusCode::NOT_FOUND).reason(&reason));
    };
    request.caller.check_stored(Resource::Service(&service.name), Access::Read)?;
    let checks = ChecksByService::of(api, &[service]);
    let status = checks.status(&[service]);
    if wants_text(request) {
        return Ok(ApiResponse::word(status_code(status), status).reason(status));
    }
    checks.check_limit(&[service])?;
    let mut out = Vec::new();
    service_health(&mut out, api, service, &checks.with_node(service));
    Ok(ApiResponse::json(out).status(status_code(status)).reason(status))
}

pub(crate) fn health_by_name(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service Name")?;
    request.caller.check(Resource::Service(name), Access::Read)?;
    let services = api.agent.local.services_named(name);
    let found: Vec<_> = services.iter().collect();
    if found.is_empty() {
        let reason = format!("ServiceName {name} Not Found");
        let response = if wants_text(request) {
            ApiResponse::word(StatusCode::NOT_FOUND, reason.clone())
        } else {
            ApiResponse::json("[]").status(StatusCode::NOT_FOUND)
        };
        return Ok(response.reason(&reason));
    }
    let checks = ChecksByService::of(api, &found);
    let status = checks.status(&found);
    if wants_text(request) {
        return Ok(ApiResponse::word(status_code(status), status).reason(status));
    }
    checks.check_limit(&found)?;
    let mut out = Vec::new();
    json::list(&mut out, found, |out, service| service_health(out, api, service, &checks.with_node(service)));
    Ok(ApiResponse::json(out).status(status_code(status)).reason(status))
}

fn wants_text(request: &Request) -> bool {
    request.query.text("format") == "text"
}

/// The checks of some local services by service id. Node checks are under the empty id.
struct ChecksByService(BTreeMap<String, Vec<Arc<Check>>>);

impl ChecksByService {
    fn of(api: &Api, services: &[&Arc<Service>]) -> Self {
        let ids = services.iter().map(|service| service.id.as_str()).chain([""]);
        Self(ids.map(|id| (id.to_owned(), api.agent.local.checks_of(id))).collect())
    }

    fn get(&self, service_id: &str) -> &[Arc<Check>] {
        self.0.get(service_id).map_or(&[], Vec::as_slice)
    }

    /// The node's checks and the service's own, sorted by id.
    fn with_node(&self, service: &Service) -> Vec<Arc<Check>> {
        let mut checks = [self.get(""), self.get(&service.id)].concat();
        checks.sort_by(|one, other| one.check_id.cmp(&other.check_id));
        checks
    }

    fn status(&self, services: &[&Arc<Service>]) -> &'static str {
        rows::aggregated_status(services.iter().flat_map(|service| self.get(&service.id)).chain(self.get("")))
    }

    fn check_limit(&self, services: &[&Arc<Service>]) -> Result<(), HttpError> {
        let mut repeats = Repeats::default();
        repeats.node_checks(self.get(""), services.len().saturating_sub(1))?;
        Ok(repeats.checks(services.iter().flat_map(|service| self.get(&service.id)))?)
    }
}

fn status_code(status: &str) -> StatusCode {
    match status {
        "passing" => StatusCode::OK,
        "warning" => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn service_health(out: &mut Vec<u8>, api: &Api, service: &Service, checks: &[Arc<Check>]) {
    json::field(out, "{\"AggregatedStatus\":", rows::aggregated_status(checks));
    json::raw(out, ",\"Service\":");
    rows::service(out, service, &api.agent.identity.datacenter, None);
    json::raw(out, ",\"Checks\":");
    json::list(out, checks, |out, check| rows::check_of_health(out, check));
    out.push(b'}');
}

pub(crate) async fn members(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    if !["", "_all"].contains(&request.query.text("segment")) {
        let text = "Network segments are not supported in this version of Consul";
        return Err(HttpError::Internal(text.to_owned()));
    }
    let members = if request.query.text("wan").is_empty() {
        api.agent.members.members()
    } else {
        federation::members(api).await?.into_iter().collect()
    };
    let filter = request.filter(filter::MEMBER)?;
    let is_visible = |member: &Member| request.caller.allows(Resource::Node(&member.name), Access::Read);
    request.hide(|| members.iter().any(|member| !is_visible(member)));
    let shown = members.iter().filter(|member| is_visible(member));
    let mut out = Vec::new();
    list(&mut out, filter.as_ref(), shown, rows::member);
    Ok(ApiResponse::json(out))
}

/// Lists the configured join addresses at which this agent found a different cluster. Consul has no such
/// endpoint.
pub(crate) async fn other_clusters(api: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    ApiResponse::value(&api.agent.members.other_clusters().await)
}

/// Returns the change history that this agent has recorded, oldest first. Consul has no such endpoint.
pub(crate) async fn history(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let mut recent = api.agent.history.recent();
    let deadline = Instant::now() + options.wait;
    let is_visible = |change: &&Change| {
        (change.node.is_empty() || request.caller.allows(Resource::Node(&change.node), Access::Read))
            && (change.service.is_empty() || reads_service(request, &change.service))
    };
    loop {
        let changes = recent.borrow_and_update().clone();
        let visible: Vec<&Change> = changes.iter().map(|change| &**change).filter(is_visible).collect();
        let index = visible.last().map_or(0, |last| last.index) + 1;
        // The index starts over when the agent restarts, so block only on an exact match.
        let waits = options.index == index;
        let _waiting = waits.then(|| BLOCKING_QUERIES.enter());
        if !waits || !matches!(tokio::time::timeout_at(deadline, recent.changed()).await, Ok(Ok(()))) {
            return Ok(ApiResponse::value(&visible)?.index(index));
        }
    }
}

pub(crate) async fn join(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let address = request.name("Missing address to join")?.to_owned();
    if !request.query.text("wan").is_empty() {
        return Box::pin(federation::join(api, request, &address)).await;
    }
    let report = api.agent.members.join(&[address]).await;
    if report.joined > 0 {
        return Ok(ApiResponse::empty());
    }
    let failure = join_failure(&report);
    let advice = match (report.other_clusters.first(), report.locked.first()) {
        (Some(other), _) => other_cluster::advice(other, &place(api)),
        (None, Some(locked)) => {
            let has_key = api.agent.keys.current().ring.is_some();
            other_cluster::advice_on_keys(locked, has_key, &place(api))
        }
        (None, None) => return Err(HttpError::Internal(failure)),
    };
    Err(HttpError::Internal(hint::answer(&fault(failure, advice))))
}

/// Describes how this agent is installed, so that a hint can give the command that moves it to another cluster.
fn place(api: &Api) -> Place {
    let config = &api.agent.identity.debug_config;
    let data_dir = config.get("DataDir").and_then(serde_json::Value::as_str);
    Place {
        program: program::own_path(),
        data_dir: data_dir.filter(|path| !path.is_empty()).map(str::to_owned),
        unit: sockets::own_unit(),
        has_etcd: config.get(MEETS_IN_ETCD).is_some_and(|value| *value == true),
    }
}

/// The errors in the format of Go's `multierror`.
fn join_failure(report: &JoinReport) -> String {
    let count = report.failures.len();
    let noun = if count == 1 { "error" } else { "errors" };
    let lines: Vec<String> = report
        .failures
        .iter()
        .map(|(address, reason)| format!("\t* Failed to join {address}: {reason}\n"))
        .collect();
    format!("{count} {noun} occurred:\n{}\n", lines.concat())
}

pub(crate) async fn force_leave(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    // Consul before 1.11 has no `?wan`, and recognizes a WAN member by its name.
    let is_wan =
        request.query.has("wan") || name.contains('.') && api.agent.members.members().get(name).is_none();
    // An unknown name with a dot can also be that of a former member.
    if is_wan && !request.query.has("wan") && Box::pin(release_departed(api, name)).await? {
        return Ok(ApiResponse::empty());
    }
    let local = name.strip_suffix(&format!(".{}", api.agent.identity.datacenter)).filter(|_| is_wan);
    if !is_wan || local.is_some() {
        let node = local.unwrap_or(name);
        let in_gossip = api.agent.members.force_leave(node, request.query.has("prune")).await;
        // A peer of the container network remains after gossip has forgotten its machine.
        if !Box::pin(release_departed(api, node)).await? {
            in_gossip?;
        }
    } else if !Box::pin(api.agent.federation.force_leave(name)).await? {
        return Err(corediscover_agent_core::handle::NoSuchMember(name.to_owned()).into());
    }
    Ok(ApiResponse::empty())
}

/// Responds once the agent has left the cluster. The process then exits, after completing open requests such
/// as this one. A server that the cluster cannot spare responds with 409 and keeps running, unless `?force` is set.
pub(crate) async fn leave(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request_leave(api, if request.is_forced() { LeaveMode::Forced } else { LeaveMode::Checked }).await
}

/// Replaces this server and fails as `leave` does, but the agent stays in the cluster.
pub(crate) async fn prepare_leave(api: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    request_leave(api, LeaveMode::PrepareOnly).await
}

async fn request_leave(api: &Api, mode: LeaveMode) -> Result<ApiResponse, HttpError> {
    tokio::select! {
        biased;
        Some(result) = api.agent.leaving.request(mode) => Ok(match result {
            Ok(None) => ApiResponse::empty(),
            Ok(Some(warning)) => ApiResponse::text(StatusCode::OK, warning),
            Err(refusal) => ApiResponse::text(StatusCode::CONFLICT, refusal),
        }),
        // The agent was already stopping without leaving.
        () = api.stop.cancelled() => Err(HttpError::Stopping),
    }
}

/// Responds once the new configuration is in effect. On error, none of it is applied.
pub(crate) async fn reload(api: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    let (request, done) = oneshot::channel();
    let Some(requests) = &api.settings.reload else {
        return Err(HttpError::Internal("this agent cannot reload its configuration".to_owned()));
    };
    requests
        .try_send(request)
        .map_err(|_| HttpError::Internal("another reload of the configuration is in progress".to_owned()))?;
    match done.await {
        Ok(Ok(())) => Ok(ApiResponse::empty()),
        Ok(Err(text)) => Err(HttpError::Internal(text)),
        Err(_) => Err(HttpError::Stopping),
    }
}
