//! `/v1/health`: checks by node, service or status, and service instances with their checks.

use std::sync::Arc;

use corediscover_model::api::{filter, health};
use corediscover_model::catalog::{Catalog, Check, Status, key_of};
use corediscover_model::limits::Repeats;

use super::Api;
use super::cache::Listing;
use super::error::HttpError;
use super::read::list;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::Topic;
use crate::telemetry::HEALTH_SERVICE;

pub(super) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    HEALTH_SERVICE.count();
    let only_passing = request.truth("passing")?;
    let filter = request.filter(filter::HEALTH)?;
    let topic = Topic::Service(key_of(name));
    let read = api.read_cached(request, topic, |catalog| catalog.service_index(name)).await?;
    let instances = read.catalog.instances(name).filter(|instance| {
        request.wants_instance(instance) && (!only_passing || instance.status() == Status::Passing)
    });
    let instances: Vec<_> = instances.collect();
    Repeats::default().health(&instances)?;
    let encode = |out: &mut Vec<u8>, _: &Catalog| {
        let instances = api.nearest_first(request, instances.into_iter(), |instance| &instance.node().node);
        list(out, filter.as_ref(), instances, health::service_row);
    };
    Ok(read.json_of_service(name, encode).await)
}

pub(super) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let filter = request.filter(filter::CHECK)?;
    let read = api.read(request, Topic::Checks, Catalog::checks_index).await?;
    read.note_hidden(request, |catalog| catalog.node(name).map_or(0, |row| row.checks.len()));
    Repeats::default().checks(read.catalog.node(name).into_iter().flat_map(|row| row.checks.iter()))?;
    Ok(read.json(|out, catalog| {
        let checks = catalog.node(name).into_iter().flat_map(|row| row.checks.iter());
        list(out, filter.as_ref(), checks, |out, check| health::check(out, check));
    }))
}

pub(super) async fn checks(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    let filter = request.filter(filter::CHECK)?;
    let read = api.read(request, Topic::Service(key_of(name)), |catalog| catalog.service_index(name)).await?;
    let wanted = read.catalog.instances(name).filter(|instance| request.wants_node(instance.node()));
    let checks: Vec<_> =
        wanted.flat_map(|instance| instance.row.checks.of_service(&instance.service.id)).collect();
    Repeats::default().checks(checks.iter().copied())?;
    let encode = |out: &mut Vec<u8>, _: &Catalog| {
        let checks = api.nearest_first(request, checks.into_iter(), |check| &check.node);
        list(out, filter.as_ref(), checks, |out, check| health::check(out, check));
    };
    Ok(read.json_of_service(name, encode).await)
}

pub(super) async fn state(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let state = request.name("Missing check state")?;
    let filter = request.filter(filter::CHECK)?;
    let read = api.read(request, Topic::Checks, Catalog::checks_index).await?;
    let in_state = |check: &&Arc<Check>| state == "any" || check.status.as_str() == state;
    read.note_hidden(request, |catalog| catalog.checks().filter(in_state).count());
    let selects = ["node-meta", "near", "peer"].iter().any(|name| request.query.has(name));
    let whole = state == "any" && filter.is_none() && !selects;
    // A cached body has already passed the limit check.
    if !whole || request.caller.is_restricted() || api.cache.kept(Listing::Checks, read.meta.index).is_none()
    {
        let nodes = read.catalog.nodes().filter(|row| request.wants_node(&row.node));
        Repeats::default().checks(nodes.flat_map(|row| row.checks.iter()).filter(in_state))?;
    }
    if whole {
        let answer = api.listing(request, Listing::Checks, &read, |out, catalog| {
            list(out, None, catalog.checks(), |out, check| health::check(out, check));
        });
        return Ok(answer.await);
    }
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let nodes = catalog.nodes().filter(|row| request.wants_node(&row.node));
        let checks = nodes.flat_map(|row| row.checks.iter()).filter(in_state);
        let checks = api.nearest_first(request, checks, |check| &check.node);
        list(out, filter.as_ref(), checks, |out, check| health::check(out, check));
    };
    Ok(read.json_of_all(encode).await)
}
