//! `/v1/operator/usage`: counts of the nodes, services and instances in the catalog.

use std::collections::BTreeMap;

use corediscover_model::catalog::{CONSUL_SERVICE, Catalog};
use serde_json::{Value, json};

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::{ReadMode, Topic};

const CONNECT_NATIVE: &str = "connect-native";
/// The service mesh kinds, which Consul counts separately.
const OF_A_MESH: [&str; 5] =
    [CONNECT_NATIVE, "connect-proxy", "ingress-gateway", "mesh-gateway", "terminating-gateway"];

pub(super) async fn usage(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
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
    let (mut all, mut others) = (0_u64, 0_u64);
    for instance in catalog.services().flat_map(|row| catalog.instances_of(row)) {
        let service = instance.service;
        let is_native = service.mesh.connect.contains("\"Native\":true");
        let kind = if is_native { CONNECT_NATIVE } else { service.kind.as_str() };
        all += 1;
        match of_mesh.get_mut(kind) {
            Some(count) => *count += 1,
            None => others += u64::from(service.name != CONSUL_SERVICE),
        }
    }
    json!({
        "Nodes": catalog.node_count(),
        "Services": catalog.service_count(),
        "ServiceInstances": all,
        "ConnectServiceInstances": of_mesh,
        "BillableServiceInstances": others,
    })
}
