//! `/v1/query`: manages and executes prepared queries.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::acl::{Readable, Subject, TableRows};
use corediscover_agent_core::handle::{ProposeError, ReadMode, Topic};
use corediscover_base::names::{is_uuid, uuid_text};
use corediscover_base::secret::Secret;
use corediscover_base::shuffle::shuffle;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::{health, prepared_query as definition};
use corediscover_catalog::encoding::json;
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::tables::prepared_queries::{
    self, DnsOptions, NEAR_CLIENT, PreparedQueries, PreparedQuery, PreparedQueryCommand, PreparedQueryError,
    Source, TemplateError,
};
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::state::{Catalog, Command, Listed as _, NodeRow, Selection, TableCommand, key_of};
use corediscover_host::runtime::compute;
use hyper::StatusCode;
use serde::Serialize;
use serde_json::value::RawValue;

use super::operator::security;
use super::read::Read;
use crate::api::Api;
use crate::message::cache_control;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_bool};
use crate::message::response::ApiResponse;

const NOT_FOUND: &str = "Query not found";
/// Consul's error message for a string that is not a valid UUID.
const NO_UUID: &str = "index error: UUID must be 36 characters";

#[derive(Serialize)]
struct Created<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Executed<'a> {
    service: &'a str,
    nodes: &'a RawValue,
    #[serde(rename = "DNS")]
    dns: &'a DnsOptions,
    datacenter: &'a str,
    /// How many other datacenters were searched.
    failovers: u64,
    #[serde(flatten)]
    meta: Meta,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Explained<'a> {
    query: &'a PreparedQuery,
    #[serde(flatten)]
    meta: Meta,
}

/// Query metadata, which other reads return only in headers.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Meta {
    index: u64,
    /// Nanoseconds.
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
    not_modified: bool,
    backend: u64,
}

impl Meta {
    fn of(read: &Read) -> Self {
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self {
            index: read.meta.index,
            last_contact: nanoseconds(read.meta.freshness.last_contact),
            known_leader: read.meta.freshness.known_leader,
            consistency_level: read.meta.consistency.map_or("", ReadMode::name),
            not_modified: false,
            backend: 0,
        }
    }
}

pub(crate) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = table(api, request, Topic::Table(PreparedQueries::NAME).into()).await?;
    // Only management tokens can list unnamed queries, so those do not count as filtered.
    read.note_hidden(request, |catalog| {
        let all = catalog.table::<PreparedQueries>().all();
        all.filter(|query| query.ruled_name().is_some()).count()
    });
    let all: Vec<_> = read.catalog.table::<PreparedQueries>().all().collect();
    Ok(ApiResponse::value(&all)?.meta(read.meta))
}

pub(crate) async fn get(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = id_of(request, "failed prepared query lookup")?;
    let read = table(api, request, TableRows::PreparedQuery { id: id.to_owned() }.into()).await?;
    match read.whole.table::<PreparedQueries>().get(id) {
        Some(query) => Ok(ApiResponse::value(&[shown(api, request, query.clone())?])?.meta(read.meta)),
        None => Ok(not_found()),
    }
}

/// Returns a query as the caller may see it. As in Consul, anyone who knows the id of an unnamed query may
/// read it.
fn shown(api: &Api, request: &Request, query: PreparedQuery) -> Result<PreparedQuery, HttpError> {
    may_use_unnamed(api, request, &query, Access::Read)?;
    may_read(request, &query)?;
    Ok(if manages_acls(request) { query } else { query.without_token() })
}

fn may_read(request: &Request, query: &PreparedQuery) -> Result<(), HttpError> {
    if manages_acls(request) { Ok(()) } else { may_access_stored(request, query, Access::Read) }
}

fn manages_acls(request: &Request) -> bool {
    request.caller.allows(Resource::Acl, Access::Write)
}

/// Rejects a caller who lacks this access to a query. An unnamed query needs no permission.
fn may(request: &Request, query: &PreparedQuery, access: Access) -> Result<(), HttpError> {
    let Some(name) = query.ruled_name() else { return Ok(()) };
    Ok(request.caller.check(Resource::Query(name), access)?)
}

/// No rule covers an unnamed query, so a secured cluster at least requires a token for it.
fn may_use_unnamed(
    api: &Api,
    request: &Request,
    query: &PreparedQuery,
    access: Access,
) -> Result<(), HttpError> {
    if query.ruled_name().is_some() {
        return Ok(());
    }
    security::require_token(api, &request.caller, Resource::Query(""), access)
}

/// Like [`may`], for a query from the catalog, whose name may be hidden from the caller.
fn may_access_stored(request: &Request, query: &PreparedQuery, access: Access) -> Result<(), HttpError> {
    let Some(name) = query.ruled_name() else { return Ok(()) };
    Ok(request.caller.check_stored(Resource::Query(name), access)?)
}

/// Returns a catalog that has the query with this id, if it exists.
async fn catalog_with(api: &Api, request: &Request, id: &str) -> Result<Arc<Catalog>, HttpError> {
    Ok(api.knowing(request, |catalog| catalog.table::<PreparedQueries>().get(id).is_some()).await?)
}

/// Checks write access to the existing query with this id. Returns whether it exists.
fn may_change(api: &Api, request: &Request, catalog: &Catalog, id: &str) -> Result<bool, HttpError> {
    let present = catalog.table::<PreparedQueries>().get(id);
    let Some(query) = present else { return Ok(false) };
    may_use_unnamed(api, request, query, Access::Write)?;
    may_access_stored(request, query, Access::Write).map(|()| true)
}

/// With ACLs, rejects a write that refers to an unknown object, with the error that the leader would return.
/// No rule covers such a write, so proposing it would let anyone append to the Raft log. [`Api::knowing`] has
/// already caught up with the leader.
fn refuse_unknown(request: &Request, exists: bool, error: PreparedQueryError) -> Result<(), HttpError> {
    if exists || !request.caller.is_restricted() {
        return Ok(());
    }
    Err(ProposeError::Rejected(error.into()).into())
}

async fn table(api: &Api, request: &Request, subject: Subject) -> Result<Read, HttpError> {
    api.read(request, subject, Catalog::table_index::<PreparedQueries>).await
}

pub(crate) async fn create(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut query = definition::decode(&request.json()?)?;
    if !query.id.is_empty() {
        let text = "ID must be empty when creating a new prepared query";
        return Err(HttpError::Internal(text.to_owned()));
    }
    may_use_unnamed(api, request, &query, Access::Write)?;
    may(request, &query, Access::Write)?;
    let has_session = check(api, request, &query).await?;
    refuse_unknown(request, has_session, PreparedQueryError::UnknownSession(query.session.clone()))?;
    let id = uuid_text(rand::random());
    query.id.clone_from(&id);
    let create = TableCommand::PreparedQueries(PreparedQueryCommand::Create(Box::new(query)));
    api.agent.consensus.propose(Command::Table(create)).await?;
    ApiResponse::value(&Created { id: &id })
}

pub(crate) async fn update(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = id_of(request, "Prepared Query lookup failed: failed prepared query lookup")?;
    let query = PreparedQuery { id: id.to_owned(), ..definition::decode(&request.json()?)? };
    may_use_unnamed(api, request, &query, Access::Write)?;
    may(request, &query, Access::Write)?;
    let catalog = catalog_with(api, request, id).await?;
    let exists = may_change(api, request, &catalog, id)?;
    let has_session = check(api, request, &query).await?;
    refuse_unknown(request, exists, PreparedQueryError::Unknown(id.to_owned()))?;
    refuse_unknown(request, has_session, PreparedQueryError::UnknownSession(query.session.clone()))?;
    change(api, request, &catalog, PreparedQueryCommand::Update(Box::new(query))).await
}

pub(crate) async fn delete(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = id_of(request, "Prepared Query lookup failed: failed prepared query lookup")?;
    let catalog = catalog_with(api, request, id).await?;
    let exists = may_change(api, request, &catalog, id)?;
    refuse_unknown(request, exists, PreparedQueryError::Unknown(id.to_owned()))?;
    change(api, request, &catalog, PreparedQueryCommand::Delete { id: id.to_owned() }).await
}

/// Proposes a change that was authorized in `catalog`.
async fn change(
    api: &Api,
    request: &Request,
    catalog: &Catalog,
    command: PreparedQueryCommand,
) -> Result<ApiResponse, HttpError> {
    let command = request.caller.guard(catalog, Command::Table(TableCommand::PreparedQueries(command)));
    api.agent.consensus.propose(command).await?;
    Ok(ApiResponse::empty())
}

/// Validates a definition and its limits. This compiles and interpolates a template, so check permissions
/// first. Returns whether the query's session, if it names one, exists.
async fn check(api: &Api, request: &Request, query: &PreparedQuery) -> Result<bool, HttpError> {
    definition::validate(query).map_err(HttpError::Internal)?;
    if !query.session.is_empty() && !is_uuid(&query.session) {
        return Err(HttpError::Internal(format!("raft apply failed: invalid session: {NO_UUID}")));
    }
    let session = query.session.to_ascii_lowercase();
    let has_session =
        |catalog: &Catalog| session.is_empty() || catalog.table::<Sessions>().get(&session).is_some();
    let catalog = api.knowing(request, has_session).await?;
    let check = || {
        let within_limits = catalog.table::<PreparedQueries>().check_limits(query);
        within_limits.map_err(|error| HttpError::Invalid(format!("Invalid prepared query: {error}")))?;
        prepared_queries::check(query).map_err(|error| {
            HttpError::Internal(format!("raft apply failed: failed compiling template: {error}"))
        })
    };
    compute(query.is_template(), check).await?;
    Ok(has_session(&catalog))
}

/// The id in the path. `failed` is the prefix of the error message.
fn id_of<'a>(request: &'a Request, failed: &str) -> Result<&'a str, HttpError> {
    let id = request.name("Missing Query ID")?;
    if is_uuid(id) { Ok(id) } else { Err(HttpError::Internal(format!("{failed}: {NO_UUID}"))) }
}

/// The 404 response for an unknown query. As in Consul, it has no query metadata headers.
fn not_found() -> ApiResponse {
    ApiResponse::text(StatusCode::NOT_FOUND, NOT_FOUND)
}

pub(crate) async fn execute(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    // Always report a cache miss, regardless of the age that the client accepts.
    let fetched = request.cached()?.map(|_| cache_control::Source::Fetched);
    let read = api.read_now(request).await?;
    let options = limit(request.query.text("limit")).and_then(|limit| {
        let connect = connect(request.query.text("connect"))?;
        Ok((limit, connect))
    });
    let (limit, connect) = match options {
        Ok(options) => options,
        Err(text) => return Ok(ApiResponse::text(StatusCode::INTERNAL_SERVER_ERROR, text)),
    };
    let Some(mut query) = resolve(&read.whole, request)? else { return Ok(not_found()) };
    query.service.connect |= connect;
    let caller = if query.token.is_empty() {
        request.caller.clone()
    } else {
        // A query with its own token runs with that token's permissions, not the caller's.
        api.agent.acl.caller(Secret::from(query.token.as_str())).await?
    };
    let near =
        Some(request.query.text("near")).filter(|near| !near.is_empty()).unwrap_or(&query.service.near);
    // The client's node may be one that has no instance of the service.
    let selection = if near == NEAR_CLIENT {
        Selection::Discovery
    } else {
        Selection::Service(key_of(&query.service.service))
    };
    let catalog = Readable::new(read.whole.clone(), caller.permissions(), &selection);
    let identity = &api.agent.identity;
    let source = Source {
        agent: request.node(identity),
        client: request.forwarded_for.or(request.client),
        near,
        seed: rand::random(),
    };
    let is_long = read.is_large_service(&query.service.service);
    let mut found = compute(is_long, || query.run(&catalog, &source)).await;
    let (mut datacenter, mut failovers, mut remote) = (identity.datacenter.clone(), 0, Vec::new());
    if found.is_empty() {
        let (federation, token) =
            (&api.agent.federation, api.agent.acl.token_to_forward(caller.secret().clone()));
        let result = Box::pin(federation.fail_over(&query.service, &token, true)).await;
        failovers = result.tried;
        if let Some(rows) = result.found {
            // The agent that received a forwarded request translates the response itself.
            let translates = federation.translates() && request.origin.is_none();
            remote.extend(rows.rows.into_iter().map(|row| row.into_node_row(translates)));
            datacenter = rows.datacenter;
        }
        found.extend(remote.iter().flat_map(NodeRow::instances));
        shuffle(&mut found, source.seed);
    }
    found.truncate(limit.unwrap_or(usize::MAX));
    let mut by_node = found.clone();
    by_node.sort_by_key(|instance| &instance.node().node);
    Repeats::default().health(&by_node)?;
    let mut nodes = Vec::with_capacity(1024);
    json::list(&mut nodes, found, health::service_row);
    let nodes: &RawValue =
        serde_json::from_slice(&nodes).map_err(|error| HttpError::Internal(error.to_string()))?;
    let executed = Executed {
        service: &query.service.service,
        nodes,
        dns: &query.dns,
        datacenter: &datacenter,
        failovers,
        meta: Meta::of(&read),
    };
    Ok(ApiResponse::value(&executed)?.meta(read.meta).source(fetched))
}

pub(crate) async fn explain(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read_now(request).await?;
    // A template is interpolated only for a caller who may see the result.
    if let Some(stored) = read.whole.table::<PreparedQueries>().find(&request.rest) {
        may_read(request, stored)?;
    }
    let Some(query) = resolve(&read.whole, request)? else { return Ok(not_found()) };
    let query = shown(api, request, query)?;
    Ok(ApiResponse::value(&Explained { query: &query, meta: Meta::of(&read) })?.meta(read.meta))
}

/// Finds the query that the path names, and interpolates it if it is a template.
fn resolve(catalog: &Catalog, request: &Request) -> Result<Option<PreparedQuery>, HttpError> {
    let found = catalog.table::<PreparedQueries>().resolve(request.name("Missing Query ID")?);
    let found = found.map_err(|error| match error {
        TemplateError::NameTooLong | TemplateError::TooLong => HttpError::Invalid(error.to_string()),
        _ => HttpError::Internal(error.to_string()),
    })?;
    Ok(found.map(Cow::into_owned))
}

fn connect(text: &str) -> Result<bool, String> {
    let wrong =
        || format!("Error parsing 'connect' value: strconv.ParseBool: parsing {text:?}: invalid syntax");
    if text.is_empty() { Ok(false) } else { parse_bool(text).ok_or_else(wrong) }
}

/// Parses `?limit=` as Go does; `None` for no limit.
fn limit(text: &str) -> Result<Option<usize>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if let Ok(limit) = text.parse::<i64>() {
        return Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0));
    }
    let reason = if is_number { "value out of range" } else { "invalid syntax" };
    Err(format!("Bad limit: strconv.Atoi: parsing {text:?}: {reason}"))
}
