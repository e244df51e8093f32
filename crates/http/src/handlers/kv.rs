//! `/v1/kv`: the KV store, including session locks.

use corediscover_agent_core::handle::{Blocking, ProposeError, ReadError, ReadMode, ServerRead};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::kv as rows;
use corediscover_catalog::api::txn::MISSING_SESSION;
use corediscover_catalog::state::{
    Command, Condition, KvDelete, KvQuery, KvRows, KvWrite, Reply, ServerQuery,
};
use corediscover_host::hint::{self, fault};
use corediscover_host::runtime::compute;
use hyper::StatusCode;

use super::read::{BYTES_MANY, ROWS_MANY};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_number};
use crate::message::response::{ApiResponse, ReadMeta};

/// The hint for a list that exceeds the size of one message from a server to this agent.
const TOO_LONG_ADVICE: &str =
    "read fewer keys with a longer prefix, or only their names with ?keys, or query a server directly";

pub(crate) async fn get(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let caller = &request.caller;
    let is_list = request.query.has("keys") || request.query.has("recurse");
    if !is_list {
        caller.check(Resource::Key(&request.rest), Access::Read)?;
    } else if api.agent.acl.has_key_list_policy() {
        caller.check(Resource::KeyPrefix(&request.rest), Access::List)?;
    }
    let query = if request.query.has("keys") {
        let names = ["separator", "seperator"];
        let separator = names.into_iter().find_map(|name| request.query.first(name)).unwrap_or("").to_owned();
        KvQuery::Keys { prefix: request.rest.clone(), separator }
    } else if request.query.has("recurse") {
        KvQuery::List { prefix: request.rest.clone() }
    } else {
        KvQuery::Get { key: request.name("Missing key name")?.to_owned() }
    };
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    let root_keys = matches!(&query, KvQuery::Keys { prefix, .. } if prefix.is_empty());
    let query = ServerQuery::Keys(query);
    let query = if is_list { readable(request, query) } else { query };
    let limit = options.max_stale.filter(|_| options.mode == ReadMode::Stale);
    let from_leader = limit.map(|limit| (limit, ServerRead::new(query.clone(), ReadMode::Default)));
    let consensus = &api.agent.consensus;
    let mut found = consensus.read(ServerRead { query, mode: options.mode, blocking }).await;
    if let Some((limit, read)) = from_leader
        && found.as_ref().is_ok_and(|(_, freshness)| freshness.last_contact > limit)
    {
        found = consensus.read(read).await;
    }
    let (response, freshness) = found.map_err(|error| match error {
        ReadError::Failed(_) => HttpError::Internal(hint::answer(&fault(error, TOO_LONG_ADVICE))),
        ReadError::NoLeader(error) => error.into(),
    })?;
    request.hide(|| response.rows.hides_keys());
    let meta = ReadMeta { index: response.index, freshness, consistency: None };
    let found = response.rows.into_keys();
    if found.is_empty() && !root_keys {
        return Ok(ApiResponse::empty_with(StatusCode::NOT_FOUND).meta(meta));
    }
    if !is_list
        && request.query.has("raw")
        && let KvRows::Entries(entries) = &found
        && let Some(entry) = entries.first()
    {
        return Ok(ApiResponse::raw(entry.value.clone()).meta(meta));
    }
    let mut out = Vec::with_capacity(256);
    compute(is_long(&found), || rows::rows(&mut out, &found)).await;
    Ok(ApiResponse::json(out).meta(meta))
}

/// Whether encoding the rows takes long enough to delay other tasks.
fn is_long(found: &KvRows) -> bool {
    match found {
        KvRows::Keys(keys) => keys.len() >= ROWS_MANY,
        KvRows::Entries(entries) => {
            entries.len() >= ROWS_MANY
                || entries.iter().map(|entry| entry.value.len()).sum::<usize>() >= BYTES_MANY
        }
    }
}

/// Restricts a query to the KV entries that the caller may read. Changes to other entries do not wake a
/// blocking query.
pub(crate) fn readable(request: &Request, query: ServerQuery) -> ServerQuery {
    match request.caller.permissions() {
        Some(may) => ServerQuery::Readable { query: Box::new(query), may: may.clone() },
        None => query,
    }
}

pub(crate) async fn put(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let key = request.name("Missing key name")?.to_owned();
    refuse_conflict(request, &["cas", "acquire", "release"])?;
    let flags = request.query.first("flags").map_or(Ok(0), parse_number)?;
    let given = |name| request.query.first(name);
    let condition = match (given("cas"), given("acquire"), given("release")) {
        (Some(text), ..) => Condition::ModifyIndex(parse_number(text)?),
        (_, Some(""), _) | (.., Some("")) => {
            return Err(HttpError::Internal(format!("raft apply failed: {MISSING_SESSION}")));
        }
        (_, Some(session), _) => Condition::Acquire(session.to_owned()),
        (.., Some(session)) => Condition::Release(session.to_owned()),
        _ => Condition::None,
    };
    let write = KvWrite { key, value: request.body.clone(), flags, condition };
    propose(api, Command::KvWrite(write)).await
}

pub(crate) async fn delete(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    refuse_conflict(request, &["recurse", "cas"])?;
    let recurse = request.query.has("recurse");
    if !recurse {
        request.name("Missing key name")?;
    }
    let resource = if recurse { Resource::KeyPrefix(&request.rest) } else { Resource::Key(&request.rest) };
    request.caller.check(resource, Access::Write)?;
    let modify_index = request.query.first("cas").map(parse_number).transpose()?;
    let delete = KvDelete { key: request.rest.clone(), recurse, modify_index };
    propose(api, Command::KvDelete(delete)).await
}

async fn propose(api: &Api, command: Command) -> Result<ApiResponse, HttpError> {
    match api.agent.consensus.propose(command).await {
        Ok(Reply::Bool(done)) => Ok(ApiResponse::boolean(done)),
        Ok(_) => Ok(ApiResponse::boolean(true)),
        Err(ProposeError::Rejected(error)) => Err(HttpError::Internal(format!("raft apply failed: {error}"))),
        Err(error) => Err(error.into()),
    }
}

fn refuse_conflict(request: &Request, names: &[&str]) -> Result<(), HttpError> {
    if names.iter().filter(|name| request.query.has(name)).count() > 1 {
        let text = format!("Conflicting flags: {}", request.query.encoded());
        return Err(HttpError::Invalid(text));
    }
    Ok(())
}
