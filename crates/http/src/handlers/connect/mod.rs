//! The routes for Connect-native services: the lists of their instances, and the authorization of a connection.

pub(crate) mod cluster_ca;
pub(crate) mod mesh;

use corediscover_agent_core::handle::Topic;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::authorize::{decide, decode_target};
use corediscover_catalog::api::catalog::service_node;
use corediscover_catalog::api::filter;
use corediscover_catalog::api::health::service_row;
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::{Catalog, Instance, Status, key_of};
use corediscover_host::runtime::compute;

use super::read::list;
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn health(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let only_passing = request.flag("passing")?;
    let filter = request.filter(filter::HEALTH)?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let mut instances = native_instances(request, catalog);
        instances.retain(|instance| !only_passing || instance.status() == Status::Passing);
        Repeats::default().health(&instances)?;
        let instances = api.nearest_first(request, instances.into_iter(), |instance| &instance.node().node);
        list(out, filter.as_ref(), instances, service_row);
        Ok(())
    };
    respond(api, request, encode).await
}

pub(crate) async fn catalog(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let filter = request.filter(filter::SERVICE_NODE)?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let instances = native_instances(request, catalog);
        Repeats::default().instances(instances.iter().copied())?;
        let instances = api.nearest_first(request, instances.into_iter(), |instance| &instance.node().node);
        list(out, filter.as_ref(), instances, service_node);
        Ok(())
    };
    respond(api, request, encode).await
}

fn native_instances<'a>(request: &'a Request, catalog: &'a Catalog) -> Vec<Instance<'a>> {
    let all = catalog.instances(&request.rest);
    all.filter(|instance| instance.service.mesh.is_native() && request.wants_instance(instance)).collect()
}

/// Reads the service in the path, and encodes the rows that the caller may read.
async fn respond(
    api: &Api,
    request: &Request,
    encode: impl FnOnce(&mut Vec<u8>, &Catalog) -> Result<(), HttpError>,
) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    let topic = Topic::Service(key_of(name));
    let read = api.read_cached(request, topic, |catalog| catalog.service_index(name)).await?;
    let mut out = Vec::new();
    compute(read.is_large_service(name), || encode(&mut out, &read.catalog)).await?;
    Ok(read.response(out))
}

/// Reports whether a service should accept a client, whose certificate the service has already verified.
pub(crate) fn authorize(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    let target = decode_target(&request.json()?)?;
    request.caller.check(Resource::Service(&target), Access::Write)?;
    let catalog = api.agent.replica.snapshot();
    // An empty replica lacks the stored intentions and the cluster's ACL settings, so it would admit every client.
    if catalog.index() == 0 {
        let text = "This agent has not received the catalog yet; check that it can reach a server";
        return Err(HttpError::Internal(text.to_owned()));
    }
    let policy = api.settings.intention_policy;
    ApiResponse::value(&decide(catalog.table(), &target, policy, api.agent.acl.denies_by_default()))
}
