//! A node with its services and checks, in a form that can be compared between two clusters.

use std::collections::BTreeMap;

use corediscover_catalog::api::catalog::{CHECK, decode_health_check, decode_node_service, decode_register};
use corediscover_catalog::state::{Check, NodeRegistration, NodeRow, Registration, SERF_HEALTH, Service};
use serde_json::Value;

use super::values::{as_in_api, check_scope_of, only};

/// The node metadata that marks a temporary copy made by `migrate`. Its value is the name of the original node.
pub const MIRROR_OF: &str = "corediscover-mirror-of";
/// Every agent sets this node metadata.
const SEGMENT: &str = "consul-network-segment";

pub(super) const SERVICE_FIELDS: [&str; 13] = [
    "ID",
    "Service",
    "Tags",
    "Address",
    "TaggedAddresses",
    "Meta",
    "Port",
    "Ports",
    "SocketPath",
    "Weights",
    "EnableTagOverride",
    "Connect",
    "Locality",
];
pub(super) const NO_MESH: &str = "there is no service mesh";

/// The registrations that recreate a node. They contain no Raft indexes and no derived fields.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeRows {
    /// The node with its own checks.
    pub own: Registration,
    /// Each service with its checks, by service id.
    pub services: BTreeMap<String, Registration>,
}

impl NodeRows {
    pub fn new(mut node: NodeRegistration) -> Self {
        node.meta.take_if(|meta| meta.is_empty());
        node.tagged_addresses.take_if(|addresses| addresses.is_empty());
        Self { own: Registration { node, ..Registration::default() }, services: BTreeMap::new() }
    }

    /// Reads a row of a catalog, without its datacenter.
    pub fn of(row: &NodeRow) -> Self {
        let node = &row.node;
        let mut rows = Self::new(NodeRegistration {
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            datacenter: String::new(),
            tagged_addresses: node.tagged_addresses.clone(),
            meta: node.meta.clone(),
        });
        for service in row.services.values() {
            rows.add_service(Service::clone(service));
        }
        for check in row.checks.iter() {
            rows.add_check(check);
        }
        rows
    }

    /// Reads a row of `/v1/internal/ui/nodes`. Services that have no equivalent here are omitted.
    pub fn from_listing(row: &Value) -> Result<Self, String> {
        check_scope_of(row)?;
        let mut rows = Self::new(node(row, "Meta")?);
        let list = |name: &str| row[name].as_array().into_iter().flatten();
        for service in list("Services").filter_map(|row| service(row).ok()) {
            rows.add_service(service);
        }
        for row in list("Checks") {
            rows.add_check(&check(row)?);
        }
        Ok(rows)
    }

    pub fn add_service(&mut self, service: Service) {
        let service = Service { create_index: 0, modify_index: 0, has_empty_meta: false, ..service };
        let node = NodeRegistration { node: self.name().to_owned(), ..NodeRegistration::default() };
        let id = service.id.clone();
        self.services.insert(
            id,
            Registration { node, skip_node_update: true, service: Some(service), checks: Vec::new() },
        );
    }

    /// Adds a check, unless its service is missing.
    pub fn add_check(&mut self, check: &Check) {
        let owner = if check.is_node_level() {
            Some(&mut self.own)
        } else {
            self.services.get_mut(&check.service_id)
        };
        let Some(Registration { checks, .. }) = owner else { return };
        let (node, service_name) = Default::default();
        let check = Check { node, service_name, create_index: 0, modify_index: 0, ..check.without_tags() };
        checks.insert(checks.partition_point(|other| other.check_id < check.check_id), check);
    }

    pub fn name(&self) -> &str {
        &self.own.node.node
    }

    pub fn meta(&self, key: &str) -> Option<&str> {
        self.own.node.meta.as_ref()?.get(key).map(String::as_str)
    }

    /// Whether an agent maintains these rows. It can write its node before the leader adds `serfHealth`.
    pub fn has_agent(&self) -> bool {
        self.own.checks.iter().any(|check| check.check_id == SERF_HEALTH)
            || (self.meta(SEGMENT).is_some() && !self.own.node.id.is_empty())
    }

    /// Whether a user has registered the node directly in the catalog.
    pub fn is_external(&self) -> bool {
        !self.has_agent() && self.meta(MIRROR_OF).is_none()
    }

    /// The node's registration, followed by those of its services.
    pub fn registrations(&self) -> impl Iterator<Item = &Registration> {
        std::iter::once(&self.own).chain(self.services.values())
    }
}

/// Decodes a node whose metadata is in the field `meta`.
pub(super) fn node(row: &Value, meta: &str) -> Result<NodeRegistration, String> {
    let mut request = only(row, &["ID", "Node", "Address", "Datacenter", "TaggedAddresses"]);
    request["NodeMeta"] = row[meta].clone();
    // This permits a node without an address.
    request["SkipNodeUpdate"] = true.into();
    Ok(decode_register(&request).map_err(|error| error.to_string())?.0.node)
}

pub(super) fn check_kind(service: &Value) -> Result<(), String> {
    check_scope_of(service)?;
    if matches!(service["Kind"].as_str(), None | Some("" | "typical")) {
        Ok(())
    } else {
        Err(NO_MESH.to_owned())
    }
}

pub(super) fn service(row: &Value) -> Result<Service, String> {
    check_kind(row)?;
    decode_node_service(&only(row, &SERVICE_FIELDS)).map_err(|error| error.to_string())
}

pub(super) fn check(row: &Value) -> Result<Check, String> {
    let mut row = only(row, CHECK.names);
    as_in_api(&mut row["Definition"]);
    // Consul's catalog accepts any status. Its DNS serves an instance unless a check is critical.
    if !matches!(row["Status"].as_str(), Some("" | "passing" | "critical")) {
        row["Status"] = "warning".into();
    }
    decode_health_check(&row).map_err(|error| error.to_string())
}
