//! `/v1/catalog`: the cluster's nodes and services, and registrations that bypass the agent.

use std::time::Duration;

use corediscover_agent_core::acl::Subject;
use corediscover_agent_core::handle::Topic;
use corediscover_agent_core::telemetry::CATALOG_SERVICE;
use corediscover_catalog::api::mesh::{KIND_HAS_NO_EFFECT, is_proxy_kind};
use corediscover_catalog::api::{catalog as rows, filter};
use corediscover_catalog::encoding::json;
use corediscover_catalog::limits::{self, Repeats};
use corediscover_catalog::state::{Catalog, Command, NodeRow, Selection, key_of};

use super::read::{Read, fits, list};
use crate::api::Api;
use crate::api::cache::Listing;
use crate::authorization::catalog_writes::{CatalogAuthorizer, has};
use crate::message::cache_control::Source;
use crate::message::error::HttpError;
use crate::message::request::{Request, same_datacenter};
use crate::message::response::ApiResponse;

/// Minimum length of a node ID prefix for lookups. A shorter string is more likely a name, such as `cafe`.
const NODE_ID_PREFIX_MIN: usize = 8;

pub(crate) async fn nodes(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let filter = request.filter(filter::NODE)?;
    let read = api.read(request, Topic::Nodes, Catalog::nodes_index).await?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let wanted = catalog.nodes().filter(|row| request.wants_node(&row.node));
        let wanted = api.nearest_first(request, wanted, |row| &row.node.node);
        list(out, filter.as_ref(), wanted, |out, row| rows::node(out, &row.node));
        Ok(())
    };
    api.listing(request, Listing::Nodes, &read, encode).await
}

pub(crate) async fn services(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let filter = request.filter(filter::SERVICE_NODE)?;
    let read = api.read_cached(request, Topic::Services, Catalog::services_index).await?;
    if filter.is_some() {
        // The filter reads each instance with its node.
        let all = read.catalog.services().flat_map(|row| read.catalog.instances_of(row));
        Repeats::default().instances(all.filter(|instance| request.wants_node(instance.node())))?;
    }
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        rows::service_names(out, catalog, |instance| {
            request.wants_node(instance.node())
                && fits(filter.as_ref(), |row| rows::service_node(row, *instance))
        });
        Ok(())
    };
    api.listing(request, Listing::Services, &read, encode).await
}

pub(crate) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing service name")?;
    CATALOG_SERVICE.count();
    let filter = request.filter(filter::SERVICE_NODE)?;
    let service = key_of(name);
    let topic = Topic::Service(service.clone());
    let read = api.read_cached(request, topic, |catalog| catalog.service_index(name)).await?;
    let encode = |out: &mut Vec<u8>, catalog: &Catalog| {
        let wanted: Vec<_> =
            catalog.instances(name).filter(|instance| request.wants_instance(instance)).collect();
        Repeats::default().instances(wanted.iter().copied())?;
        let wanted = api.nearest_first(request, wanted.into_iter(), |instance| &instance.node().node);
        list(out, filter.as_ref(), wanted, rows::service_node);
        Ok(())
    };
    api.listing(request, Listing::Instances(service), &read, encode).await
}

pub(crate) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let filter = request.filter(filter::SERVICE)?;
    let read = read_node(api, request, name).await?;
    Ok(read.json(|out, catalog| {
        rows::node_with_services(out, find_node(catalog, name), |service| {
            fits(filter.as_ref(), |row| rows::node_service(row, service))
        });
    }))
}

pub(crate) async fn node_services(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let filter = request.filter(filter::SERVICE)?;
    let read = read_node(api, request, name).await?;
    Ok(read.json(|out, catalog| {
        rows::node_with_service_list(out, find_node(catalog, name), |service| {
            fits(filter.as_ref(), |row| rows::node_service(row, service))
        });
    }))
}

/// The node with this name, or the only one whose ID has this prefix.
fn find_node<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a NodeRow> {
    if let Some(row) = catalog.node(name).or_else(|| catalog.node_with_id(name)) {
        return Some(row);
    }
    let is_id = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
    if name.len() < NODE_ID_PREFIX_MIN || !name.bytes().all(is_id) {
        return None;
    }
    // Some tools, such as `uuidgen` on macOS, write upper case.
    let has_id =
        |row: &&NodeRow| row.node.id.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    let mut found = catalog.nodes().filter(has_id);
    let first = found.next();
    if found.next().is_some() { None } else { first }
}

async fn read_node(api: &Api, request: &Request, name: &str) -> Result<Read, HttpError> {
    let index = |catalog: &Catalog| node_index(catalog, name);
    let topic = node_topic(&api.agent.replica.snapshot(), name);
    let read = api.read(request, topic.clone(), index).await?;
    let current = node_topic(&read.whole, name);
    if current == topic {
        return Ok(read);
    }
    // The node with this ID was renamed during the wait, so the wrong rows were selected.
    let again = request.at_once(request.caller.clone());
    let read = Box::pin(api.read(&again, current, index)).await?;
    request.hide(|| again.has_hidden());
    Ok(read)
}

fn node_topic(catalog: &Catalog, name: &str) -> Topic {
    Topic::Node(find_node(catalog, name).map_or_else(|| key_of(name), |row| key_of(&row.node.node)))
}

fn node_index(catalog: &Catalog, name: &str) -> u64 {
    catalog.node_index(find_node(catalog, name).map_or(name, |row| &row.node.node))
}

/// Lists the services behind a gateway. Gateways are not supported, so the response never changes.
pub(crate) async fn gateway(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.name("Missing service name")?;
    let subject = Subject::new(Topic::Services, Selection::Nothing);
    let read = api.read_cached(request, subject, |_| 1).await?;
    Ok(read.response("[]"))
}

pub(crate) async fn datacenters(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let source = request.cached()?.map(|_| Source::Copy(Duration::ZERO));
    let mut out = Vec::new();
    let others = api.agent.federation.nearest().await;
    json::texts(&mut out, [&api.agent.identity.datacenter].into_iter().chain(&others));
    Ok(ApiResponse::json(out).source(source))
}

pub(crate) async fn register(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let identity = &api.agent.identity;
    request.write_options(identity)?;
    let (mut registration, datacenter) = rows::decode_register(&request.json()?)?;
    same_datacenter(&datacenter, identity)?;
    registration.node.datacenter.clone_from(&identity.datacenter);
    let knows = |catalog: &Catalog| {
        let service_id = registration.service.as_ref().map(|service| service.id.as_str());
        let check_ids = registration.checks.iter().map(|check| &check.check_id);
        has(catalog, &registration.node.node, service_id, check_ids)
    };
    let catalog = api.knowing(request, knows).await?;
    let vet = CatalogAuthorizer { caller: &request.caller, catalog: &catalog };
    vet.registration(&registration)?;
    let may_write_node = vet.may_write_node(&registration.node.node);
    if !may_write_node && registration.service.is_none() && registration.checks.is_empty() {
        // Consul accepts this without a token. It is a no-op, so it must not cause a disk write on every
        // server.
        return Ok(ApiResponse::boolean(true));
    }
    limits::check_registration(&catalog, &registration)?;
    if let Some(service) = &registration.service
        && is_proxy_kind(&service.kind)
        && !catalog.instances(&service.name).any(|known| known.service.kind == service.kind)
    {
        tracing::warn!(service = service.name, kind = service.kind, "{KIND_HAS_NO_EFFECT}");
    }
    // The node is unchanged in the replica, but writing it could undo a more recent change.
    registration.skip_node_update |= !may_write_node;
    let command = request.caller.guard(&catalog, Command::Register(Box::new(registration)));
    api.agent.consensus.propose(command).await?;
    Ok(ApiResponse::boolean(true))
}

pub(crate) async fn deregister(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let (deregistration, datacenter) = rows::decode_deregister(&request.json()?)?;
    same_datacenter(&datacenter, &api.agent.identity)?;
    let knows = |catalog: &Catalog| {
        has(catalog, &deregistration.node, deregistration.service_id.as_deref(), &deregistration.check_id)
    };
    let catalog = api.knowing(request, knows).await?;
    CatalogAuthorizer { caller: &request.caller, catalog: &catalog }.deregistration(&deregistration)?;
    api.agent.consensus.propose(request.caller.guard(&catalog, Command::Deregister(deregistration))).await?;
    Ok(ApiResponse::boolean(true))
}
