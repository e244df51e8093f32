//! `/v1/config`: configuration entries.

use corediscover_agent_core::acl::{Subject, TableRows};
use corediscover_agent_core::handle::Topic;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::config_entry::{
    ConfigEntryError, check_kind, config_entry, decode_config_entry,
};
use corediscover_catalog::api::filter;
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::state::tables::config_entries::{
    ConfigEntries, ConfigEntryCommand, needed_to_read, needed_to_write,
};
use corediscover_catalog::state::{Catalog, Command, Listed as _, Reply, TableCommand};
use hyper::StatusCode;

use super::operator::security;
use super::read::{Read, list};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_number};
use crate::message::response::{ApiResponse, ReadMeta};

impl From<ConfigEntryError> for HttpError {
    fn from(error: ConfigEntryError) -> Self {
        match error {
            ConfigEntryError::Decode(_) => Self::Invalid(error.to_string()),
            ConfigEntryError::Invalid(text) => Self::Internal(text),
        }
    }
}

pub(crate) async fn put(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let body = syntax::parse_first(&request.body).map_err(ConfigEntryError::from)?;
    let entry = decode_config_entry(&body)?;
    request.caller.check(needed_to_write(&entry.kind, &entry.name), Access::Write)?;
    let command = ConfigEntryCommand::Set {
        kind: entry.kind,
        name: entry.name,
        content: entry.content,
        if_index: if_index(request)?,
    };
    propose(api, command).await.map(ApiResponse::boolean)
}

/// Returns one entry for `KIND/NAME`, and a list for `KIND` or an empty path.
pub(crate) async fn get(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    security::require_token(api, &request.caller, Resource::Mesh, Access::Read)?;
    let (kind, name) = request.kind_and_name();
    if !kind.is_empty() {
        check_kind(kind).map_err(HttpError::Internal)?;
    }
    let subject: Subject = match name {
        Some(name) => TableRows::ConfigEntry { kind: kind.to_owned(), name: name.to_owned() }.into(),
        None => Topic::Table(ConfigEntries::NAME).into(),
    };
    let filter = if name.is_none() { request.filter(filter::CONFIG_ENTRY)? } else { None };
    // Filters are not compiled for a caller who may read no node and no service, so its list must be empty.
    // That holds for `service-defaults`, but other kinds can be readable without these permissions.
    let is_filter_skipped = name.is_none() && filter.is_none() && !request.query.text("filter").is_empty();
    if is_filter_skipped && kind != "service-defaults" {
        request.caller.check(Resource::Service(""), Access::Read)?;
    }
    let read = api.read(request, subject, Catalog::table_index::<ConfigEntries>).await?;
    let read = Read { meta: ReadMeta { consistency: None, ..read.meta }, ..read };
    if let Some(resource) = name.and_then(|name| needed_to_read(kind, name)) {
        request.caller.check(resource, Access::Read)?;
    }
    let Some(name) = name else {
        let entries = read.catalog.table::<ConfigEntries>();
        let of_kind = Some(kind).filter(|kind| !kind.is_empty());
        read.note_hidden(request, |catalog| catalog.table::<ConfigEntries>().list(of_kind).count());
        return Ok(read.json(|out, _| list(out, filter.as_ref(), entries.list(of_kind), config_entry)));
    };
    // The permission for this name was checked above, so the other entries need not be filtered.
    let Some(entry) = read.whole.table::<ConfigEntries>().get(kind, name) else {
        let text = format!("Config entry not found for {kind:?} / {name:?}");
        return Ok(ApiResponse::text(StatusCode::NOT_FOUND, text).meta(read.meta));
    };
    let mut body = Vec::new();
    config_entry(&mut body, entry);
    Ok(read.response(body))
}

pub(crate) async fn delete(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let (kind, name) = request.kind_and_name();
    let Some(name) = name.filter(|_| !kind.is_empty()) else {
        return Err(HttpError::NotFound("Must provide both a kind and name to delete".to_owned()));
    };
    check_kind(kind).map_err(HttpError::Invalid)?;
    request.caller.check(needed_to_write(kind, name), Access::Write)?;
    let if_index = if_index(request)?;
    let command = ConfigEntryCommand::Delete { kind: kind.to_owned(), name: name.to_owned(), if_index };
    let deleted = propose(api, command).await?;
    Ok(if if_index.is_some() { ApiResponse::boolean(deleted) } else { ApiResponse::json("{}") })
}

fn if_index(request: &Request) -> Result<Option<u64>, HttpError> {
    request.query.first("cas").filter(|text| !text.is_empty()).map(parse_number).transpose()
}

async fn propose(api: &Api, command: ConfigEntryCommand) -> Result<bool, HttpError> {
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::ConfigEntries(command))).await?;
    Ok(reply != Reply::Bool(false))
}
