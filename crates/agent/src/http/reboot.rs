//! The FleetLock protocol, by which machines that update themselves ask before they reboot: `/v1/pre-reboot` takes the cluster's
//! reboot lock, `/v1/steady-state` gives it back after the reboot. `/v1/operator/reboot-lock` shows and frees it.

use std::net::IpAddr;

use corediscover_model::acl::{Access, Resource};
use corediscover_model::catalog::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
use corediscover_model::catalog::{Catalog, Command, Reply, TableCommand};
use corediscover_model::reboot::{Denial, alarm, decide, is_over};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::HttpError;
use super::request::Request;
use super::response::Answer;
use super::{Api, operator};
use crate::acl::TokenKind;
use crate::handle::ReadMode;

/// How often a request is judged again because another machine had the lock meanwhile.
const ATTEMPTS: usize = 3;
/// Longest id of a client. It is kept in the log.
const ID_BYTES_MAX: usize = 256;

#[derive(Deserialize)]
struct Body {
    client_params: ClientParams,
}

/// There is one lock for all groups, because a machine of any group may be the one that a service or the majority needs.
#[derive(Deserialize)]
struct ClientParams {
    group: String,
    /// Called `node_uuid` in the first version of the protocol.
    #[serde(alias = "node_uuid")]
    id: String,
}

pub(super) async fn pre_reboot(api: &Api, request: &Request) -> Result<Answer, HttpError> {
    answer(take(api, request).await)
}

pub(super) async fn steady_state(api: &Api, request: &Request) -> Result<Answer, HttpError> {
    answer(give_back(api, request).await)
}

/// Errors have the form that clients of the protocol log: a kind and a text.
fn answer(outcome: Result<Result<(), Denial>, HttpError>) -> Result<Answer, HttpError> {
    let (status, kind, value) = match outcome {
        Ok(Ok(())) => return Ok(Answer::empty()),
        Ok(Err(denial)) => (StatusCode::CONFLICT, denial.kind(), denial.to_string()),
        Err(error) if error.status().is_client_error() => {
            (error.status(), "invalid_client_identity", error.to_string())
        }
        Err(error) => (error.status(), "failed_lock", error.to_string()),
    };
    Ok(Answer::value(&json!({ "kind": kind, "value": value }))?.status(status))
}

async fn take(api: &Api, request: &Request) -> Result<Result<(), Denial>, HttpError> {
    let id = client_id(request)?;
    for _ in 0..ATTEMPTS {
        api.agent.consensus.barrier(ReadMode::Default).await?;
        let catalog = api.agent.replica.snapshot();
        // Before anything is said about other machines.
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
        // It may ask long after it was granted the lock, when the others can spare it no more.
        if held.is_some() {
            return Ok(Ok(()));
        }
        let grant = Grant { id: id.clone(), node, at: now(), services };
        let seen = catalog.table_index::<RebootLock>();
        if propose(api, RebootLockCommand::Take { grant, seen }).await? {
            return Ok(Ok(()));
        }
    }
    Err(HttpError::Internal("several machines ask for the lock at the same time; ask again".to_owned()))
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
        propose(api, RebootLockCommand::Free { id }).await?;
    }
    Ok(over)
}

/// Refuses a caller who may not write the node that is to reboot. Clients of the protocol cannot send a token: a machine that asks
/// the agent on it counts as that agent.
async fn check(api: &Api, request: &Request, node: &str) -> Result<(), HttpError> {
    let is_here = request.client.is_none_or(|client| client.to_canonical().is_loopback());
    let is_itself = is_here && node == api.agent.identity.node_name && request.caller.secret().is_empty();
    let agent = if is_itself { Some(api.agent.acl.own(TokenKind::Agent).await?) } else { None };
    let caller = agent.as_ref().unwrap_or(&request.caller);
    Ok(caller.check(Resource::Node(node), Access::Write)?)
}

/// Who has the lock, or `null`; with an alarm if the machine does not come back. With `?stale`, this agent answers alone.
pub(super) async fn show(api: &Api, request: &Request) -> Result<Answer, HttpError> {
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
    Answer::value(&shown)
}

/// `?id=ID` takes the lock from a client that does not give it back; false if that client does not have it.
pub(super) async fn free(api: &Api, request: &Request) -> Result<Answer, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = request.query.text("id");
    if id.is_empty() {
        return Err(HttpError::invalid("Missing ?id: the ID in the answer to GET /v1/operator/reboot-lock"));
    }
    Ok(Answer::boolean(propose(api, RebootLockCommand::Free { id: id.to_owned() }).await?))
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
        return Err(HttpError::invalid("the header field `fleet-lock-protocol: true` is missing"));
    }
    let body: Body = serde_json::from_slice(&request.body)
        .map_err(|error| HttpError::Invalid(format!("the body is no FleetLock request: {error}")))?;
    let ClientParams { group, id } = body.client_params;
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    if group.is_empty() || !group.bytes().all(is_label) {
        return Err(HttpError::invalid("`group` must consist of letters, digits, dots and hyphens"));
    }
    if !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(HttpError::Invalid(format!("`id` must have 1 to {ID_BYTES_MAX} bytes")));
    }
    Ok(id)
}

/// The node that wants to reboot: the one that the client names, else the one from which the request comes. Zincati names itself
/// by an id that nobody else knows, and asks the agent of its own machine.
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
            "no machine of the cluster has the address {peer}: ask the agent of the machine that is to reboot at \
             127.0.0.1, or give its node name as `id`"
        ))
    })
}
