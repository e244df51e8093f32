//! `/v1/operator`: Consul's Raft and autopilot endpoints, plus `servers` and `recover`, which Consul does not
//! have.

pub(crate) mod federation;
pub(crate) mod import;
pub(crate) mod keyring;
mod keyring_wan;
pub(crate) mod reboot;
pub(crate) mod security;
pub(crate) mod usage;

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Order, OrderError, OrderReply, ServerSelector};
use corediscover_base::duration;
use corediscover_base::version::CONSUL_VERSION;
use corediscover_catalog::encoding::fields::{DecodeError, Table};
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::state::{Autopilot, Catalog, Command, Purpose, Reply, ServersCommand, Swap};
use corediscover_catalog::sync::servers::{
    Health, Report, SERVERS_MAX, ServerReport, why_no_client_can_serve,
};
use hyper::StatusCode;
use serde_json::{Map, Value, json};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_number};
use crate::message::response::ApiResponse;

/// The Raft protocol version that Consul reports.
const RAFT_PROTOCOL: &str = "3";
/// How long a request waits for the removal of a server.
const REMOVAL_WAIT: Duration = Duration::from_secs(5);
/// Poll interval while waiting for the removal.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

const AUTOPILOT: Table = Table {
    type_name: "api.AutopilotConfiguration",
    names: &[
        "CleanupDeadServers",
        "LastContactThreshold",
        "MaxTrailingLogs",
        "MinQuorum",
        "ServerStabilizationTime",
        "RedundancyZoneTag",
        "DisableUpgradeMigration",
        "UpgradeVersionTag",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};

impl From<OrderError> for HttpError {
    fn from(error: OrderError) -> Self {
        match error {
            OrderError::NoLeader(error) => error.into(),
            OrderError::Refused(text) => Self::Internal(text),
        }
    }
}

/// The leader's report on the servers.
pub(crate) async fn report(api: &Api) -> Result<Report, HttpError> {
    match api.agent.consensus.order(Order::Report).await? {
        OrderReply::Report(report) => Ok(*report),
        _ => Err(HttpError::Internal("the leader's response is not a server report".to_owned())),
    }
}

/// A server's node ID, as `/v1/catalog/nodes` shows it. Until the node is registered, falls back to the
/// server's incarnation ID, which equals the node ID unless the configuration sets one.
fn node_id(catalog: &Catalog, name: &str, incarnation: &str) -> String {
    let node = catalog.node(name).map(|row| row.node.id.as_str()).filter(|id| !id.is_empty());
    node.unwrap_or(incarnation).to_owned()
}

/// Finds the server with this node id. The leader identifies servers by incarnation or by name.
fn server_of(api: &Api, report: &Report, id: &str) -> ServerSelector {
    let catalog = api.agent.replica.load();
    let found =
        report.servers.iter().find(|server| node_id(&catalog, &server.name, &server.incarnation) == id);
    ServerSelector::Id(found.map_or(id, |server| &server.incarnation).to_owned())
}

/// Lists the Raft peers. With `?stale`, this agent responds without contacting the leader.
pub(crate) async fn raft_configuration(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let id = |name: &str, incarnation: &str| node_id(&api.agent.replica.load(), name, incarnation);
    let servers: Vec<Value> = if options.mode == corediscover_agent_core::handle::ReadMode::Stale {
        let status = api.agent.consensus.status().await;
        let rows = status.peers.iter().map(|peer| {
            json!({
                "ID": id(&peer.name, &peer.incarnation), "Node": peer.name, "Address": peer.address,
                "Leader": peer.leader, "ProtocolVersion": RAFT_PROTOCOL, "Voter": peer.voter, "LastIndex": 0,
            })
        });
        rows.collect()
    } else {
        let rows = report(api).await?.servers.into_iter().map(|server| {
            json!({
                "ID": id(&server.name, &server.incarnation), "Node": server.name, "Address": server.address,
                "Leader": server.leader, "ProtocolVersion": RAFT_PROTOCOL, "Voter": server.voter,
                "LastIndex": server.last_index.unwrap_or(0),
            })
        });
        rows.collect()
    };
    ApiResponse::value(&json!({ "Servers": servers, "Index": 0 }))
}

pub(crate) async fn remove_peer(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let (id, address) = (request.query.text("id"), request.query.text("address"));
    match (id, address) {
        ("", "") => {
            return Err(HttpError::invalid(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
        ("", _) | (_, "") => {}
        _ => return Err(HttpError::invalid("Must specify only one of ?id or ?address")),
    }
    let before = report(api).await?;
    let which =
        if id.is_empty() { ServerSelector::Address(address.to_owned()) } else { server_of(api, &before, id) };
    api.agent.consensus.order(Order::Retire(which.clone())).await?;
    let gone = |server: &ServerReport| match &which {
        ServerSelector::Address(address) => server.address == *address,
        ServerSelector::Id(id) => {
            server.incarnation == *id || server.name == *id || format!("{:016x}", server.id) == *id
        }
    };
    let raft_id = before.servers.iter().find(|server| gone(server)).map(|server| server.id);
    let removed = async {
        loop {
            if !report(api).await?.servers.iter().any(|server| Some(server.id) == raft_id) {
                return Ok::<_, HttpError>(());
            }
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(REMOVAL_WAIT, removed).await.map_err(|_| {
        HttpError::Internal(format!(
            "the server is still being removed after {}",
            duration::format(REMOVAL_WAIT)
        ))
    })??;
    Ok(ApiResponse::empty())
}

pub(crate) async fn transfer_leader(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let to = match request.query.text("id") {
        "" => None,
        id => Some(server_of(api, &report(api).await?, id)),
    };
    api.agent.consensus.order(Order::Transfer(to)).await?;
    ApiResponse::value(&json!({ "Success": true }))
}

/// Lists the servers, the pending and the most recent server replacement and, if no replacement is possible,
/// the reason.
pub(crate) async fn servers(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let report = report(api).await?;
    let seconds = |millis: Option<u64>| millis.map(|millis| millis / 1000);
    let rows: Vec<Value> = report
        .servers
        .iter()
        .map(|server| {
            json!({
                "ID": server.incarnation, "RaftID": format!("{:016x}", server.id), "Node": server.name,
                "Address": server.address, "Leader": server.leader, "Voter": server.voter, "Up": server.up,
                "DeadForSeconds": seconds(server.dead_for_ms), "LastIndex": server.last_index,
                "LastContactMs": server.heard_ms,
            })
        })
        .collect();
    let pending = report.pending.as_ref();
    let members = api.agent.members.members().to_vec();
    ApiResponse::value(&json!({
        "Mode": report.mode,
        "ReplaceAfter": duration::format(Duration::from_millis(report.replace_after_ms)),
        "Wanted": report.wanted,
        "WantedByOperator": report.wanted_by_operator,
        "Servers": rows,
        "Pending": pending.map(|nomination| {
            json!({ "Node": nomination.node, "Purpose": nomination.purpose.to_string() })
        }),
        "Proposal": report.proposal.as_ref().map(|proposal| json!({ "Old": proposal.old, "New": proposal.new })),
        "Last": report.last.as_ref().map(last),
        "Reason": report.reason,
        "Failure": api.agent.replica.load().servers().failure,
        "NoReplacement": why_no_client_can_serve(&members, api.agent.replica.load().protocol()),
        "Epoch": report.epoch,
        "Predecessors": report.predecessors,
    }))
}

fn last(swap: &Swap) -> Value {
    let old = match &swap.purpose {
        Purpose::Replace { node, .. } => Some(node),
        Purpose::Grow => None,
    };
    json!({ "New": swap.node, "Old": old, "Purpose": swap.purpose.to_string(), "At": time(swap.at) })
}

/// Formats a Unix timestamp in seconds as RFC 3339.
pub(crate) fn time(seconds: u64) -> String {
    let stamp = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    stamp.unwrap_or_default().to_string()
}

/// `?count=N` sets the desired number of servers.
pub(crate) async fn set_servers(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let count = parse_number(request.query.text("count"))
        .map_err(|_| HttpError::invalid("Missing or invalid ?count: expected the number of servers"))?;
    if !(1..=u64::from(SERVERS_MAX)).contains(&count) {
        return Err(HttpError::invalid(format!(
            "the server count must be between 1 and {SERVERS_MAX}, not {count}"
        )));
    }
    let servers = u32::try_from(count).unwrap_or(1);
    api.agent.consensus.order(Order::Want(servers)).await?;
    Ok(ApiResponse::boolean(true))
}

/// `?old=NAME&new=NAME` replaces a server. Without names, applies the proposed replacement.
pub(crate) async fn replace_server(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let name = |key: &str| Some(request.query.text(key)).filter(|text| !text.is_empty()).map(str::to_owned);
    api.agent.consensus.order(Order::Replace { old: name("old"), new: name("new") }).await?;
    Ok(ApiResponse::boolean(true))
}

/// Cancels the promotion of a client.
pub(crate) async fn cancel_change(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    api.agent.consensus.order(Order::CancelChange).await?;
    Ok(ApiResponse::boolean(true))
}

/// `?cluster=ID` starts a successor of a cluster that has lost its quorum, and returns the successor's ID.
pub(crate) async fn recover(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let cluster = request.query.text("cluster").parse();
    let cluster =
        cluster.map_err(|_| HttpError::invalid("Missing or invalid ?cluster: expected the cluster's id"))?;
    let successor = api.agent.consensus.recover(cluster, request.flag("force")?).await?;
    ApiResponse::value(&json!(successor.as_str()))
}

pub(crate) async fn autopilot(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    api.agent.consensus.barrier(options.mode).await?;
    ApiResponse::value(&autopilot_json(&api.agent.replica.load().servers().autopilot))
}

fn autopilot_json(autopilot: &Autopilot) -> Value {
    let span = |millis: u64| duration::format(Duration::from_millis(millis));
    json!({
        "CleanupDeadServers": autopilot.cleanup_dead_servers,
        "LastContactThreshold": span(autopilot.last_contact_threshold_ms),
        "MaxTrailingLogs": autopilot.max_trailing_logs,
        "MinQuorum": autopilot.min_quorum,
        "ServerStabilizationTime": span(autopilot.server_stabilization_time_ms),
        "RedundancyZoneTag": autopilot.redundancy_zone_tag,
        "DisableUpgradeMigration": autopilot.disable_upgrade_migration,
        "UpgradeVersionTag": autopilot.upgrade_version_tag,
        "CreateIndex": autopilot.create_index,
        "ModifyIndex": autopilot.modify_index,
    })
}

pub(crate) async fn set_autopilot(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let wrong = |error: DecodeError| HttpError::invalid(format!("Error parsing autopilot config: {error}"));
    let body = syntax::parse_first(&request.body).map_err(wrong)?;
    let autopilot = parse_autopilot(&body).map_err(wrong)?;
    let if_index = match request.query.first("cas") {
        None => None,
        Some(text) => Some(
            parse_number(text)
                .map_err(|error| HttpError::invalid(format!("Error parsing cas value: {error}")))?,
        ),
    };
    let command = ServersCommand::Configure { autopilot, if_index };
    let reply = api.agent.consensus.propose(Command::Servers(command)).await?;
    Ok(ApiResponse::boolean(reply != Reply::Bool(false)))
}

/// Parses an autopilot configuration. Missing and `null` fields get Consul's defaults; the Go client sends
/// `null` for unset durations.
fn parse_autopilot(body: &Value) -> Result<Autopilot, DecodeError> {
    let fields = AUTOPILOT.take(body)?;
    let default = Autopilot::default();
    let unsigned = |name: &'static str, number: i64| {
        u64::try_from(number).map_err(|_| DecodeError::Syntax(format!("{name} must not be negative")))
    };
    let number = |name, otherwise| match fields.get(name) {
        None => Ok(otherwise),
        Some(_) => unsigned(name, fields.integer(name)?),
    };
    let millis = |name, otherwise| match fields.get(name) {
        None => Ok(otherwise),
        Some(_) => unsigned(name, fields.nanoseconds(name)?).map(|span| span / 1_000_000),
    };
    let cleanup =
        fields.get("CleanupDeadServers").map(|_| fields.boolean("CleanupDeadServers")).transpose()?;
    Ok(Autopilot {
        cleanup_dead_servers: cleanup.unwrap_or(default.cleanup_dead_servers),
        last_contact_threshold_ms: millis("LastContactThreshold", default.last_contact_threshold_ms)?,
        max_trailing_logs: number("MaxTrailingLogs", default.max_trailing_logs)?,
        min_quorum: number("MinQuorum", default.min_quorum)?,
        server_stabilization_time_ms: millis(
            "ServerStabilizationTime",
            default.server_stabilization_time_ms,
        )?,
        redundancy_zone_tag: fields.text("RedundancyZoneTag")?,
        disable_upgrade_migration: fields.boolean("DisableUpgradeMigration")?,
        upgrade_version_tag: fields.text("UpgradeVersionTag")?,
        ..default
    })
}

/// The servers and their health.
struct ServerHealth {
    catalog: Arc<Catalog>,
    report: Report,
    term: u64,
}

impl ServerHealth {
    async fn read(api: &Api) -> Result<Self, HttpError> {
        let report = report(api).await?;
        let term = api.agent.consensus.status().await.term;
        Ok(Self { catalog: api.agent.replica.snapshot(), report, term })
    }

    fn id(&self, server: &ServerReport) -> String {
        node_id(&self.catalog, &server.name, &server.incarnation)
    }

    fn health(&self) -> Health<'_> {
        Health::new(&self.report, &self.catalog.servers().autopilot)
    }

    fn row(&self, server: &ServerReport) -> Map<String, Value> {
        let contact = if server.leader { Some(0) } else { server.heard_ms };
        let contact =
            contact.map_or_else(|| "never".to_owned(), |ms| duration::format(Duration::from_millis(ms)));
        let since =
            jiff::Timestamp::now().as_second() - i64::try_from(server.stable_for_ms / 1000).unwrap_or(0);
        let row = json!({
            "ID": self.id(server), "Name": server.name, "Address": server.address,
            "Version": CONSUL_VERSION, "LastContact": contact, "LastTerm": self.term,
            "LastIndex": server.last_index.unwrap_or(0), "Healthy": self.health().of(server),
            "StableSince": time(u64::try_from(since).unwrap_or(0)),
        });
        match row {
            Value::Object(row) => row,
            _ => Map::new(),
        }
    }
}

fn serf(server: &ServerReport) -> &'static str {
    if server.up { "alive" } else { "failed" }
}

/// Reports the health of the servers. Responds with 429 if any server is unhealthy.
pub(crate) async fn autopilot_health(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let judged = ServerHealth::read(api).await?;
    let health = judged.health();
    let servers: Vec<Value> = judged
        .report
        .servers
        .iter()
        .map(|server| {
            let mut row = judged.row(server);
            row.insert("SerfStatus".to_owned(), serf(server).into());
            row.insert("Leader".to_owned(), server.leader.into());
            row.insert("Voter".to_owned(), server.voter.into());
            Value::Object(row)
        })
        .collect();
    let healthy = health.of_all();
    let body = json!({ "Healthy": healthy, "FailureTolerance": health.tolerance(), "Servers": servers });
    let status = if healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    Ok(ApiResponse::value(&body)?.status(status))
}

pub(crate) async fn autopilot_state(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let judged = ServerHealth::read(api).await?;
    let health = judged.health();
    let mut servers = Map::new();
    for server in &judged.report.servers {
        let mut row = judged.row(server);
        let status = match (server.leader, server.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        row.insert("NodeStatus".to_owned(), serf(server).into());
        row.insert("ReadReplica".to_owned(), false.into());
        row.insert("Status".to_owned(), status.into());
        row.insert("Meta".to_owned(), Value::Null);
        row.insert("NodeType".to_owned(), "voter".into());
        servers.insert(judged.id(server), Value::Object(row));
    }
    let leader = judged.report.servers.iter().find(|server| server.leader);
    let voters = judged.report.servers.iter().filter(|server| server.voter);
    let body = json!({
        "Healthy": health.of_all(),
        "FailureTolerance": health.tolerance(),
        "OptimisticFailureTolerance": health.tolerance(),
        "Servers": servers,
        "Leader": leader.map_or_default(|server| judged.id(server)),
        "Voters": voters.map(|server| judged.id(server)).collect::<Vec<_>>(),
    });
    ApiResponse::value(&body)
}
