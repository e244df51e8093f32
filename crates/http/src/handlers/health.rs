//! `/v1/health`: checks by node, service or status, and service instances with their checks.

use std::sync::Arc;

use corediscover_agent_core::acl::Subject;
use corediscover_agent_core::handle::Topic;
use corediscover_agent_core::telemetry::HEALTH_SERVICE;
use corediscover_catalog::api::{filter, health};
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::{Catalog, Check, NodeRow, Selection, Status, key_of};

use super::read::list;
use crate::api::Api;
use crate::api::cache::Listing;
use crate::message::error::HttpError;
use crate::message::filter::RowFilter;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    HEALTH_SERVICE.count();
    let only_passing = request.flag("passing")?;
    let filter = request.filter(filter::HEALTH)?;
    let service = key_of(name);
    let topic = Topic::Service(service.clone());
    let read = api.read_cached(request, topic, |catalog| catalog.service_index(name)).await?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let instances = catalog.instances(name).filter(|instance| {
            request.wants_instance(instance) && (!only_passing || instance.status() == Status::Passing)
        });
        let instances: Vec<_> = instances.collect();
        Repeats::default().health(&instances)?;
        let instances = api.nearest_first(request, instances.into_iter(), |instance| &instance.node().node);
        list(out, filter.as_ref(), instances, health::service_row);
        Ok(())
    };
    api.listing(request, Listing::Health { service, only_passing }, &read, encode).await
}

pub(crate) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let filter = request.filter(filter::CHECK)?;
    let subject = Subject::new(Topic::Checks, Selection::NodeWithChecks(key_of(name)));
    let read = api.read(request, subject, Catalog::checks_index).await?;
    read.note_hidden(request, |catalog| catalog.node(name).map_or(0, |row| row.checks.len()));
    Repeats::default().checks(read.catalog.node(name).into_iter().flat_map(|row| row.checks.iter()))?;
    Ok(read.json(|out, catalog| {
        let checks = catalog.node(name).into_iter().flat_map(|row| row.checks.iter());
        list(out, filter.as_ref(), checks, |out, check| health::check(out, check));
    }))
}

pub(crate) async fn checks(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    let filter = request.filter(filter::CHECK)?;
    let read = api.read(request, Topic::Service(key_of(name)), |catalog| catalog.service_index(name)).await?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let wanted = catalog.instances(name).filter(|instance| request.wants_node(instance.node()));
        let checks = wanted.flat_map(|instance| instance.row.checks.of_service(&instance.service.id));
        check_list(out, api, request, filter.as_ref(), checks.collect())
    };
    api.listing(request, Listing::ServiceChecks(key_of(name)), &read, encode).await
}

pub(crate) async fn state(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let state = request.name("Missing check state")?;
    let filter = request.filter(filter::CHECK)?;
    let status = [Status::Passing, Status::Warning, Status::Critical]
        .into_iter()
        .find(|status| status.as_str() == state);
    let selection = if status > Some(Status::Passing) { Selection::FailingChecks } else { Selection::Checks };
    let read = api.read(request, Subject::new(Topic::Checks, selection), Catalog::checks_index).await?;
    if status.is_none() && state != "any" {
        return Ok(read.response("[]"));
    }
    read.note_hidden(request, |catalog| {
        let count =
            |row: &NodeRow| status.map_or(row.checks.len(), |_| row.checks.with_status(status).count());
        catalog.nodes().map(count).sum()
    });
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let nodes = catalog.nodes().filter(|row| request.wants_node(&row.node));
        check_list(
            out,
            api,
            request,
            filter.as_ref(),
            nodes.flat_map(|row| row.checks.with_status(status)).collect(),
        )
    };
    api.listing(request, Listing::Checks(status), &read, encode).await
}

fn check_list(
    out: &mut Vec<u8>,
    api: &Api,
    request: &Request,
    filter: Option<&RowFilter<'_>>,
    checks: Vec<&Arc<Check>>,
) -> Result<(), HttpError> {
    Repeats::default().checks(checks.iter().copied())?;
    let checks = api.nearest_first(request, checks.into_iter(), |check| &check.node);
    list(out, filter, checks, |out, check| health::check(out, check));
    Ok(())
}
