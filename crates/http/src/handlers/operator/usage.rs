//! `/v1/operator/usage`: counts of the nodes, services and instances in the catalog.

use std::collections::BTreeMap;

use corediscover_agent_core::handle::{ReadMode, Topic};
use corediscover_catalog::state::{CONSUL_SERVICE, Catalog};
use serde_json::{Value, json};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const CONNECT_NATIVE: &str = "connect-native";
/// The service mesh kinds, which Consul counts separately.
const OF_A_MESH: [&str; 6] = [
    "api-gateway",
    CONNECT_NATIVE,
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

pub(crate) async fn usage(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Services, Catalog::services_index).await?;
    let datacenter = api.agent.identity.datacenter.clone();
    let usage: BTreeMap<String, Value> = [(datacenter, counts(&read.whole))].into();
    let meta = read.meta;
    let contact = u64::try_from(meta.freshness.last_contact.as_nanos()).unwrap_or(u64::MAX);
    let body = json!({
        "Usage": usage,
        "Index": meta.index,
        "LastContact": contact,
        "KnownLeader": meta.freshness.known_leader,
        "ConsistencyLevel": meta.consistency.map(ReadMode::name),
        "NotModified": false,
        "Backend": 0,
        "ResultsFilteredByACLs": false,
    });
    Ok(ApiResponse::value(&body)?.meta(meta))
}

fn counts(catalog: &Catalog) -> Value {
    let mut of_mesh: BTreeMap<&str, u64> = OF_A_MESH.map(|kind| (kind, 0)).into();
    let (mut all, mut billable) = (0_u64, 0_u64);
    for instance in catalog.services().flat_map(|row| catalog.instances_of(row)) {
        let service = instance.service;
        let is_native = service.mesh.is_native();
        all += 1;
        billable += u64::from(service.kind.is_empty() && service.name != CONSUL_SERVICE);
        for kind in is_native.then_some(CONNECT_NATIVE).into_iter().chain([service.kind.as_str()]) {
            if let Some(count) = of_mesh.get_mut(kind) {
                *count += 1;
            }
        }
    }
    json!({
        "Nodes": catalog.node_count(),
        "Services": catalog.service_count(),
        "ServiceInstances": all,
        "ConnectServiceInstances": of_mesh,
        "BillableServiceInstances": billable,
    })
}
