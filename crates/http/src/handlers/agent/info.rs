//! Information about this agent: `/v1/agent/self`, `/v1/agent/host`, `/v1/agent/version` and
//! `/v1/agent/metrics`.

use std::collections::BTreeMap;

use corediscover_agent_core::codec::decode;
use corediscover_agent_core::handle::{ConsensusState, ConsensusStatus, Freshness, Members};
use corediscover_agent_core::telemetry::Metrics;
use corediscover_base::protection;
use corediscover_base::secret::Secret;
use corediscover_base::version::{CONSUL_VERSION, REVISION};
use corediscover_catalog::acl::{Access, Kind, Resource};
use corediscover_catalog::api::agent as rows;
use corediscover_catalog::api::debug_config::{CLUSTER_ACL_POLICY, CLUSTER_SECURITY_MODE};
use corediscover_catalog::encoding::json;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_catalog::sync::servers::TAG_NOMINATION;
use corediscover_gossip::{MemberList, MemberStatus};
use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_host::runtime::spawn_blocking;
use hyper::StatusCode;
use serde_json::Value;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

type Stats = BTreeMap<&'static str, BTreeMap<&'static str, String>>;

pub(crate) async fn describe(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let agent = &api.agent;
    let identity = &agent.identity;
    let members = agent.members.members();
    let status = agent.consensus.status().await;
    // The agent's role may have changed since it started.
    let server = status.state != ConsensusState::Client;
    let mut debug_config = identity.debug_config.clone();
    if debug_config.contains_key("ServerMode") {
        debug_config.insert("ServerMode".to_owned(), server.into());
    }
    add_acl_state(api, &mut debug_config);
    if agent.federation.is_requested() {
        debug_config.insert(corediscover_catalog::federation::IS_FEDERATED.to_owned(), true.into());
    }
    if let Some(primary) = agent.federation.table().primary {
        debug_config.insert("PrimaryDatacenter".to_owned(), (*primary).into());
    }
    if request.query.has(protection::PARAMETER) {
        // A nominated client opens the RPC port before it has a Raft state.
        let serves_rpc = server
            || members.get(&identity.node_name).is_some_and(|own| own.tags.get(TAG_NOMINATION).is_some());
        let (inspector, anonymous) = (api.settings.inspector.clone(), anonymous_permissions(api).await);
        let wan = agent.federation.listener();
        let report =
            spawn_blocking(move || serde_json::json!(inspector.report(serves_rpc, wan, anonymous))).await;
        let report =
            report.map_err(|error| HttpError::Internal(format!("cannot inspect the TLS files: {error}")))?;
        debug_config.insert(protection::KEY.to_owned(), report);
    }
    let sections = stats(api, &status, agent.consensus.freshness(), &members);
    let mut out = Vec::with_capacity(4096);
    rows::myself(
        &mut out,
        &rows::AgentSelf {
            datacenter: &identity.datacenter,
            node_name: &identity.node_name,
            node_id: &identity.node_id,
            server,
            version: CONSUL_VERSION,
            revision: REVISION,
            debug_config: &debug_config,
            coordinate: &coordinate(&*agent.members),
            member: members.get(&identity.node_name),
            stats: &sections,
            meta: &identity.node_meta,
        },
    );
    Ok(ApiResponse::json(out))
}

/// Lists the strongest permission of each kind that a request without a token has for any name.
async fn anonymous_permissions(api: &Api) -> Option<Vec<String>> {
    let caller = api.agent.acl.caller(Secret::default()).await.ok()?;
    let strongest = |(kind, name): (Kind, &str)| {
        let allows = |access: Access| match caller.permissions() {
            // The default policy does not apply to `acl`.
            Some(permissions) if kind == Kind::Acl => permissions.allows(Resource::Acl, access),
            Some(permissions) => permissions.allows_any(access, |other| other == kind),
            None => true,
        };
        let (_, access) =
            [(Access::Write, "write"), (Access::Read, "read")].into_iter().find(|(one, _)| allows(*one))?;
        Some(format!("{name}:{access}"))
    };
    let kinds = [
        (Kind::Acl, "acl"),
        (Kind::Agent, "agent"),
        (Kind::Event, "event"),
        (Kind::Key, "key"),
        (Kind::Keyring, "keyring"),
        (Kind::Node, "node"),
        (Kind::Operator, "operator"),
        (Kind::Query, "query"),
        (Kind::Service, "service"),
        (Kind::Session, "session"),
    ];
    Some(kinds.into_iter().filter_map(strongest).collect())
}

/// Adds the ACL state that `status` and `doctor` use to find members that may not enforce ACLs.
fn add_acl_state(api: &Api, debug_config: &mut BTreeMap<String, Value>) {
    let acl = &api.agent.acl;
    if let Some(policy) = acl.cluster_policy().filter(|policy| policy.is_on()) {
        debug_config.insert("ACLsEnabled".to_owned(), true.into());
        debug_config.insert(CLUSTER_ACL_POLICY.to_owned(), policy.to_string().into());
    }
    if let Some(mode) = acl.cluster_mode().filter(|mode| *mode < acl.security_mode()) {
        debug_config.insert(CLUSTER_SECURITY_MODE.to_owned(), mode.as_str().into());
    }
}

/// The network coordinate that this agent announces to other members; the origin until it has announced one.
fn coordinate(members: &dyn Members) -> Coordinate {
    let notes = members.round_trips().notes();
    decode(notes.borrow().as_bytes()).unwrap_or_default()
}

fn stats(api: &Api, status: &ConsensusStatus, freshness: Freshness, members: &MemberList) -> Stats {
    let agent = &api.agent;
    let checks = agent.local.checks();
    let of_kind = |kind: &str| checks.values().filter(|check| check.kind == kind).count().to_string();
    let mut sections = Stats::new();
    sections.insert(
        "agent",
        BTreeMap::from([
            ("check_monitors", of_kind("script")),
            ("check_ttls", of_kind("ttl")),
            ("checks", checks.len().to_string()),
            ("services", agent.local.services().len().to_string()),
        ]),
    );
    sections.insert(
        "build",
        BTreeMap::from([
            ("prerelease", String::new()),
            ("revision", REVISION.to_owned()),
            ("version", CONSUL_VERSION.to_owned()),
        ]),
    );
    let server = status.state != ConsensusState::Client;
    let mut consul = BTreeMap::from([("server", server.to_string())]);
    if server {
        let leader = status.state == ConsensusState::Leader;
        consul.insert("acl", if agent.acl.is_in_force() { "enabled" } else { "disabled" }.to_owned());
        consul.insert("bootstrap", is_bootstrap(&agent.identity.debug_config).to_string());
        consul.insert("known_datacenters", (1 + agent.federation.table().others.len()).to_string());
        consul.insert("leader", leader.to_string());
        consul.insert("leader_addr", status.leader_address.clone().unwrap_or_default());
        sections.insert("raft", raft(status, freshness));
    } else {
        consul.insert("known_servers", status.peers.len().to_string());
    }
    sections.insert("consul", consul);
    let count = |wanted| members.iter().filter(|member| member.status == wanted).count().to_string();
    sections.insert(
        "serf_lan",
        BTreeMap::from([
            ("encrypted", agent.keys.current().ring.is_some().to_string()),
            ("members", members.len().to_string()),
            ("failed", count(MemberStatus::Failed)),
            ("left", count(MemberStatus::Left)),
        ]),
    );
    sections.extend(agent.federation.stats().map(|section| ("serf_wan", section)));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    sections.insert(
        "runtime",
        BTreeMap::from([
            ("arch", std::env::consts::ARCH.to_owned()),
            ("cpu_count", cores.to_string()),
            ("os", std::env::consts::OS.to_owned()),
        ]),
    );
    sections
}

/// Whether the configuration sets `bootstrap`. As in Consul, this is false with `-dev`.
fn is_bootstrap(config: &BTreeMap<String, serde_json::Value>) -> bool {
    let says = |key: &str| config.get(key).and_then(serde_json::Value::as_bool).unwrap_or(false);
    says("Bootstrap") && !says("DevMode")
}

fn raft(status: &ConsensusStatus, freshness: Freshness) -> BTreeMap<&'static str, String> {
    let state = match status.state {
        ConsensusState::Leader => "Leader",
        ConsensusState::Follower | ConsensusState::Learner => "Follower",
        ConsensusState::Candidate => "Candidate",
        ConsensusState::Client => "Shutdown",
    };
    let last_contact = match (status.state, freshness.known_leader) {
        (ConsensusState::Leader, _) => "0".to_owned(),
        (_, false) => "never".to_owned(),
        (_, true) => corediscover_base::duration::format(freshness.last_contact),
    };
    let others = status.peers.iter().filter(|peer| peer.voter).count().saturating_sub(1);
    let mut raft = BTreeMap::from([
        ("applied_index", status.applied_index.to_string()),
        ("commit_index", status.commit_index.to_string()),
        ("last_contact", last_contact),
        ("last_log_index", status.last_log_index.to_string()),
        ("last_log_term", status.last_log_term.unwrap_or(0).to_string()),
        ("num_peers", others.to_string()),
        ("state", state.to_owned()),
        ("term", status.term.to_string()),
    ]);
    if let Some(storage) = &status.storage {
        raft.insert("storage", storage.clone());
    }
    raft
}

pub(crate) fn version(_: &Api, _: &Request) -> ApiResponse {
    let mut out = Vec::new();
    json::field(&mut out, "{\"SHA\":", REVISION);
    json::field(&mut out, ",\"BuildDate\":", "1970-01-01T00:00:00Z");
    json::field(&mut out, ",\"HumanVersion\":", CONSUL_VERSION);
    json::raw(&mut out, ",\"FIPS\":\"\"}");
    ApiResponse::json(out)
}

pub(crate) fn host(_: &Api, _: &Request) -> ApiResponse {
    let system = rustix::system::sysinfo();
    let name = rustix::system::uname();
    let unit = u64::from(system.mem_unit.max(1));
    #[allow(clippy::useless_conversion, reason = "the width of these integers depends on the target")]
    let (total, free) = (u64::from(system.totalram) * unit, u64::from(system.freeram) * unit);
    let mut out = Vec::new();
    json::number_field(&mut out, "{\"Memory\":{\"total\":", total);
    json::number_field(&mut out, ",\"free\":", free);
    json::field(&mut out, "},\"CPU\":[],\"Host\":{\"hostname\":", &name.nodename().to_string_lossy());
    json::field(&mut out, ",\"os\":", std::env::consts::OS);
    json::field(&mut out, ",\"kernelVersion\":", &name.release().to_string_lossy());
    json::field(&mut out, ",\"kernelArch\":", &name.machine().to_string_lossy());
    json::number_field(&mut out, "},\"Disk\":null,\"CollectionTime\":", HostPlatform.wall_nanoseconds());
    json::raw(&mut out, ",\"Errors\":null}");
    ApiResponse::json(out)
}

/// Returns the metrics of the last ten seconds as JSON, or the totals since startup in Prometheus format.
pub(crate) async fn metrics(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let settings = &api.settings.telemetry;
    let for_prometheus = request.query.text("format") == "prometheus";
    if for_prometheus && !settings.prometheus {
        return Err(HttpError::NoPrometheus);
    }
    let metrics = Metrics::collect(&api.agent, settings).await;
    if for_prometheus {
        return Ok(ApiResponse::text(StatusCode::OK, metrics.prometheus()));
    }
    metrics.json().map(ApiResponse::json).map_err(|error| HttpError::Internal(error.to_string()))
}
