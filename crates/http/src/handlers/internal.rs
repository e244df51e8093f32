//! `/v1/internal/ui`: nodes and services with all their checks in one response, for web UIs.

use corediscover_agent_core::acl::Subject;
use corediscover_agent_core::handle::Topic;
use corediscover_catalog::api::summary::{NodeSummary, ServiceSummary};
use corediscover_catalog::api::{catalog as rows, health};
use corediscover_catalog::encoding::json;
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::{Catalog, NodeRow, Selection, key_of};
use corediscover_host::runtime::compute;
use hyper::StatusCode;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// With `?summary`, counts take the place of the services and checks, which are megabytes in a large cluster.
pub(crate) async fn nodes(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Discovery, Catalog::discovery_index).await?;
    if request.query.has("summary") {
        let all = || ApiResponse::value(&read.catalog.nodes().map(NodeSummary::of).collect::<Vec<_>>());
        return Ok(compute(read.is_large(), all).await?.meta(read.meta));
    }
    Repeats::default().checks(read.catalog.checks())?;
    Ok(read.json_of_all(|out, catalog| json::list(out, catalog.nodes(), node_with_all)).await)
}

pub(crate) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let subject = Subject::new(Topic::Discovery, Selection::NodeWithChecks(key_of(name)));
    let read = api.read(request, subject, Catalog::discovery_index).await?;
    read.note_hidden(request, |catalog| catalog.node(name).map_or(0, |row| 1 + row.services.len()));
    Repeats::default().checks(read.catalog.node(name).into_iter().flat_map(|row| row.checks.iter()))?;
    Ok(match read.catalog.node(name) {
        Some(row) => read.json(|out, _| node_with_all(out, row)),
        None => ApiResponse::empty_with(StatusCode::NOT_FOUND).meta(read.meta),
    })
}

pub(crate) async fn services(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Discovery, Catalog::discovery_index).await?;
    let summary = |row| ServiceSummary::of(&read.catalog, row, &api.agent.identity.datacenter);
    let all = || ApiResponse::value(&read.catalog.services().map(summary).collect::<Vec<_>>());
    Ok(compute(read.is_large(), all).await?.meta(read.meta))
}

fn node_with_all(out: &mut Vec<u8>, row: &NodeRow) {
    rows::node(out, &row.node);
    // Remove the closing brace to append the lists to the same object.
    out.pop();
    json::raw(out, ",\"Services\":");
    json::list(out, row.services.values(), |out, service| rows::node_service(out, service));
    json::raw(out, ",\"Checks\":");
    json::list(out, row.checks.iter(), |out, check| health::check(out, check));
    out.push(b'}');
}
