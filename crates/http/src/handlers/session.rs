//! `/v1/session`: sessions, which hold locks on KV entries.

use std::sync::Arc;

use corediscover_agent_core::acl::{Subject, TableRows};
use corediscover_agent_core::handle::{
    Blocking, NoLeader, Order, OrderError, OrderReply, ProposeError, ReadMode, ServerRead, Topic,
};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::session::{SessionError, SessionRow, decode_session};
use corediscover_catalog::api::{ApiError, kv};
use corediscover_catalog::limits;
use corediscover_catalog::state::tables::sessions::{Session, SessionCommand, Sessions, session_id};
use corediscover_catalog::state::{Catalog, Command, Listed as _, ServerQuery, Table as _, TableCommand};
use serde_json::Value;

use super::kv::readable;
use crate::api::Api;
use crate::authorization::catalog_writes::names_of;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

const MISSING: &str = "Missing session";

pub(crate) async fn create(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let identity = &api.agent.identity;
    request.write_options(identity)?;
    let body = if request.body.is_empty() { Value::Null } else { request.json()? };
    let id = uuid::Uuid::new_v4().to_string();
    let session = decode_session(&body, id.clone(), request.node(identity)).map_err(|error| match error {
        SessionError::Decode(error) => HttpError::Api(ApiError::from(error)),
        SessionError::Refused(text) => HttpError::Internal(text),
    })?;
    let catalog = api.agent.replica.snapshot();
    names_of(&catalog, &session.node)
        .try_for_each(|name| request.caller.check(Resource::Session(name), Access::Write))?;
    limits::check_session(&session)?;
    let create = Command::Table(TableCommand::Sessions(SessionCommand::Create(Box::new(session))));
    write(api, request.caller.guard(&catalog, create)).await?;
    ApiResponse::value(&std::collections::BTreeMap::from([("ID", id)]))
}

pub(crate) async fn destroy(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = session_id(request.name(MISSING)?)
        .map_err(|error| HttpError::Internal(format!("apply failed: {error}")))?;
    // If no session was ever created, there is nothing to destroy. Skip the write, which would raise the
    // protocol version.
    if has_sessions(api).await? && may_end(api, request, &id).await? {
        write(api, Command::Table(TableCommand::Sessions(SessionCommand::Destroy { id }))).await?;
    }
    Ok(ApiResponse::boolean(true))
}

pub(crate) async fn renew(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let name = request.name(MISSING)?;
    let id = known_id(name)?;
    let renewed = if has_sessions(api).await? && may_end(api, request, &id).await? {
        match api.agent.consensus.order(Order::Renew(id)).await {
            Ok(OrderReply::Renewed(session)) => session,
            Ok(_) | Err(OrderError::NoLeader(_)) => return Err(NoLeader.into()),
            Err(error) => return Err(HttpError::Internal(error.to_string())),
        }
    } else {
        None
    };
    match renewed {
        Some(session) => rows(&[session]),
        None => Err(HttpError::NotFound(format!("Session id '{name}' not found"))),
    }
}

pub(crate) async fn info(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = known_id(request.name(MISSING)?)?;
    read(api, request, TableRows::Session { id: id.clone() }.into(), |sessions| {
        sessions.get(&id).into_iter().cloned().collect()
    })
    .await
}

pub(crate) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    read(api, request, TableRows::Sessions { node: name.to_owned() }.into(), |sessions| {
        sessions.of_node(name).cloned().collect()
    })
    .await
}

pub(crate) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    read(api, request, Topic::Table(Sessions::NAME).into(), |sessions| sessions.iter().cloned().collect())
        .await
}

/// Lists the locked KV entries in the format of `/v1/kv`, without their values. Consul has no such endpoint.
pub(crate) async fn locks(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    let query = readable(request, ServerQuery::Locks);
    let read = ServerRead { query, mode: options.mode, blocking };
    let (response, freshness) = api.agent.consensus.read(read).await?;
    request.hide(|| response.rows.hides_keys());
    let meta = ReadMeta { index: response.index, freshness, consistency: None };
    let mut out = Vec::new();
    kv::rows(&mut out, &response.rows.into_keys());
    Ok(ApiResponse::json(out).meta(meta))
}

/// Rejects a caller who lacks `session:write` on the session's node. Returns whether to forward the request
/// to the leader. With ACLs, a request for an unknown session is not forwarded, because no rule covers it and
/// anyone could append to the Raft log.
async fn may_end(api: &Api, request: &Request, id: &str) -> Result<bool, HttpError> {
    let catalog = api.knowing(request, |catalog| catalog.table::<Sessions>().get(id).is_some()).await?;
    let Some(session) = catalog.table::<Sessions>().get(id) else {
        return Ok(!request.caller.is_restricted());
    };
    request.caller.check_stored(Resource::Session(&session.node), Access::Write)?;
    Ok(true)
}

fn known_id(text: &str) -> Result<String, HttpError> {
    session_id(text).map_err(|error| HttpError::Internal(error.to_string()))
}

fn rows(sessions: &[Arc<Session>]) -> Result<ApiResponse, HttpError> {
    ApiResponse::value(&sessions.iter().map(|session| SessionRow::from(&**session)).collect::<Vec<_>>())
}

async fn read(
    api: &Api,
    request: &Request,
    subject: Subject,
    find: impl Fn(&Sessions) -> Vec<Arc<Session>>,
) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, subject, Catalog::table_index::<Sessions>).await?;
    // Filtering the whole table first would make the read of one session cost as much as the list.
    let is_readable =
        |session: &Arc<Session>| request.caller.allows(Resource::Session(&session.node), Access::Read);
    let (found, hidden): (Vec<_>, Vec<_>) = find(read.whole.table()).into_iter().partition(is_readable);
    request.hide(|| !hidden.is_empty());
    Ok(rows(&found)?.meta(ReadMeta { consistency: None, ..read.meta }))
}

/// Whether this cluster has ever had sessions. If not, its leader may run a release that does not support them.
async fn has_sessions(api: &Api) -> Result<bool, HttpError> {
    let known = || api.agent.replica.load().protocol() >= Sessions::PROTOCOL;
    if !known() {
        api.agent.consensus.barrier(ReadMode::Default).await?;
    }
    Ok(known())
}

async fn write(api: &Api, command: Command) -> Result<(), HttpError> {
    match api.agent.consensus.propose(command).await {
        Ok(_) => Ok(()),
        Err(ProposeError::Rejected(error)) => Err(HttpError::Internal(format!("apply failed: {error}"))),
        Err(error) => Err(error.into()),
    }
}
