//! The FleetLock protocol, which auto-updating machines use to coordinate reboots. `/v1/pre-reboot` acquires
//! the cluster's reboot lock, and `/v1/steady-state` releases it after the reboot. `/v1/operator/reboot-lock`
//! shows or force-releases it.

use std::net::IpAddr;

use corediscover_agent_core::acl::TokenKind;
use corediscover_agent_core::handle::{ProposeError, ReadMode};
use corediscover_catalog::acl::{Access, Resource, SecurityMode};
use corediscover_catalog::reboot::{Denial, alarm, decide, is_over};
use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
use corediscover_catalog::state::{Catalog, CatalogError, Command, Reply, TableCommand};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::handlers::operator;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// Maximum number of attempts to acquire the lock when another machine changes it concurrently.
const ATTEMPTS: usize = 3;
/// Maximum length of a client id, which is stored in the Raft log.
const ID_BYTES_MAX: usize = 256;

#[derive(Deserialize)]
struct Body {
    client_params: ClientParams,
}

/// All groups share one lock, because a service or the Raft quorum may depend on a machine in any group.
#[derive(Deserialize)]
struct ClientParams {
    group: String,
    /// Called `node_uuid` in the first version of the protocol.
    #[serde(alias = "node_uuid")]
    id: String,
}

pub(crate) async fn pre_reboot(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    response(take(api, request).await)
}

pub(crate) async fn steady_state(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    response(give_back(api, request).await)
}

/// Encodes errors in the form that FleetLock clients log: a kind and a message.
fn response(outcome: Result<Result<(), Denial>, HttpError>) -> Result<ApiResponse, HttpError> {
    let (status, kind, value) = match outcome {
        Ok(Ok(())) => return Ok(ApiResponse::empty()),
        Ok(Err(denial)) => (StatusCode::CONFLICT, denial.kind(), denial.to_string()),
        Err(error) if error.status().is_client_error() => {
            (error.status(), "invalid_client_identity", error.to_string())
        }
        Err(error) => (error.status(), "failed_lock", error.to_string()),
    };
    Ok(ApiResponse::value(&json!({ "kind": kind, "value": value }))?.status(status))
}

async fn take(api: &Api, request: &Request) -> Result<Result<(), Denial>, HttpError> {
    let id = client_id(request)?;
    for _ in 0..ATTEMPTS {
        api.agent.consensus.barrier(ReadMode::Default).await?;
        let catalog = api.agent.replica.snapshot();
        // Check the permission before revealing anything about other machines.
        let node = machine(api, &catalog, request.client, &id)?;
        check(api, request, &node).await?;
        let held = catalog.table::<RebootLock>().grant.as_ref();
        if let Some(grant) = held.filter(|grant| grant.id != id) {
            return Ok(Err(Denial::Held(grant.node.clone())));
        }
        let servers = operator::report(api).await?.servers;
        let services = match decide(&catalog, &servers, &node) {
            Ok(services) => services,
            Err(denial) => return Ok(Err(denial)),
        };
        // The current holder may repeat its request much later, when the cluster can no longer tolerate its
        // reboot. So even the holder must pass `decide` first.
        if held.is_some() {
            return Ok(Ok(()));
        }
        let grant = Grant { id: id.clone(), node, at: now(), services };
        let seen = catalog.table_index::<RebootLock>();
        if propose(api, RebootLockCommand::Take { grant, seen }).await? {
            return Ok(Ok(()));
        }
    }
    Err(HttpError::Internal("several machines requested the lock at the same time; try again".to_owned()))
}

async fn give_back(api: &Api, request: &Request) -> Result<Result<(), Denial>, HttpError> {
    let id = client_id(request)?;
    api.agent.consensus.barrier(ReadMode::Default).await?;
    let catalog = api.agent.replica.snapshot();
    let Some(grant) = catalog.table::<RebootLock>().grant.as_ref().filter(|grant| grant.id == id) else {
        return Ok(Ok(()));
    };
    check(api, request, &grant.node).await?;
    let over = is_over(&catalog, grant);
    if over.is_ok() {
        let free = Command::Table(TableCommand::RebootLock(RebootLockCommand::Free { id }));
        match api.agent.consensus.propose(request.caller.guard(&catalog, free)).await {
            // The lock has been released meanwhile, so this machine no longer holds it.
            Ok(_) | Err(ProposeError::Rejected(CatalogError::OwnerChanged)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(over)
}

/// Rejects a caller who may not write the node that is to reboot. FleetLock clients cannot send a token, so a
/// machine's request to its own agent uses the agent's token. A secured cluster allows that request only with
/// `acl.anonymous_reboot_lock`.
async fn check(api: &Api, request: &Request, node: &str) -> Result<(), HttpError> {
    let is_here = request.client.is_none_or(|client| client.to_canonical().is_loopback());
    let is_itself = is_here && node == api.agent.identity.node_name && request.caller.secret().is_empty();
    if is_itself && api.agent.acl.security_mode() == SecurityMode::On {
        if api.agent.acl.allows_anonymous_reboot_lock()
            || request.caller.allows(Resource::Node(node), Access::Write)
        {
            return Ok(());
        }
        return Err(HttpError::Forbidden(
            "Permission denied: the reboot lock needs a token in a secured cluster. For a client that cannot send \
             one, such as Zincati, set `acl.anonymous_reboot_lock = true` on this agent",
        ));
    }
    if let Some(auditor) = request.caller.auditor()
        && is_itself
        && !api.agent.acl.allows_anonymous_reboot_lock()
    {
        auditor.note_requirement(Resource::Node(node), Access::Write);
    }
    let agent = if is_itself { Some(api.agent.acl.own(TokenKind::Agent).await?) } else { None };
    let caller = agent.as_ref().unwrap_or(&request.caller);
    Ok(caller.check(Resource::Node(node), Access::Write)?)
}

/// Returns the lock holder or `null`, with an alarm if the machine has not come back. With `?stale`, does not
/// contact the leader.
pub(crate) async fn show(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    api.agent.consensus.barrier(options.mode).await?;
    let catalog = api.agent.replica.snapshot();
    let shown = catalog.table::<RebootLock>().grant.as_ref().map_or(Value::Null, |grant| {
        json!({
            "ID": grant.id,
            "Node": grant.node,
            "Since": operator::time(grant.at),
            "Alarm": alarm(&catalog, grant, now()),
        })
    });
    ApiResponse::value(&shown)
}

/// `?id=ID` force-releases the lock of that client. Returns false if the client does not hold it.
pub(crate) async fn free(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = request.query.text("id");
    if id.is_empty() {
        return Err(HttpError::invalid(
            "Missing ?id: expected the ID returned by GET /v1/operator/reboot-lock",
        ));
    }
    Ok(ApiResponse::boolean(propose(api, RebootLockCommand::Free { id: id.to_owned() }).await?))
}

async fn propose(api: &Api, command: RebootLockCommand) -> Result<bool, HttpError> {
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::RebootLock(command))).await?;
    Ok(reply == Reply::Bool(true))
}

fn now() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or(0)
}

fn client_id(request: &Request) -> Result<String, HttpError> {
    if !request.is_fleet_lock {
        return Err(HttpError::invalid("the header `fleet-lock-protocol: true` is missing"));
    }
    let body: Body = serde_json::from_slice(&request.body)
        .map_err(|error| HttpError::Invalid(format!("the body is not a valid FleetLock request: {error}")))?;
    let ClientParams { group, id } = body.client_params;
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    if group.is_empty() || !group.bytes().all(is_label) {
        return Err(HttpError::invalid("`group` must consist of letters, digits, dots and hyphens"));
    }
    if !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(HttpError::Invalid(format!("`id` must be 1 to {ID_BYTES_MAX} bytes long")));
    }
    Ok(id)
}

/// Finds the node that wants to reboot: by the client's id, or else by the request's source address. Zincati
/// uses an id that the cluster does not know, and sends its request to the local agent.
fn machine(api: &Api, catalog: &Catalog, peer: Option<IpAddr>, id: &str) -> Result<String, HttpError> {
    if let Some(row) = catalog.node(id) {
        return Ok(row.node.node.clone());
    }
    let own = &api.agent.identity;
    let Some(peer) = peer.map(|peer| peer.to_canonical()) else { return Ok(own.node_name.clone()) };
    if peer.is_loopback() || peer == own.advertise {
        return Ok(own.node_name.clone());
    }
    let is_there = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address == peer);
    let found = catalog.nodes().find(|row| is_there(&row.node.address));
    found.map(|row| row.node.node.clone()).ok_or_else(|| {
        HttpError::Invalid(format!(
            "no machine in the cluster has the address {peer}: send the request to 127.0.0.1 on the machine \
                 that is to reboot, or pass its node name as `id`"
        ))
    })
}
