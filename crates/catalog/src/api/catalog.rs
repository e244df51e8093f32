//! JSON for `/v1/catalog`: direct (agentless) registrations, and node and service rows.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::duration;
use serde_json::{Map, Value};

use super::ApiError;
use super::mesh::decode_mesh;
use super::ports::decode_ports;
use super::service_definition::{WEIGHTS, is_any_address};
use crate::encoding::fields::{DecodeError, Fields, Table, is_zero};
use crate::encoding::json;
use crate::state::{
    Catalog, Check, Deregistration, Instance, Node, NodeRegistration, NodeRow, Registration, Service,
    ServiceAddress, Status, Weights,
};

const REGISTER: Table = Table {
    type_name: "structs.RegisterRequest",
    names: &[
        "Datacenter",
        "ID",
        "Node",
        "Address",
        "TaggedAddresses",
        "NodeMeta",
        "Service",
        "Check",
        "Checks",
        "SkipNodeUpdate",
        "Locality",
        "Token",
        "WriteRequest",
    ],
    aliases: &[],
};

pub(super) const SERVICE: Table = Table {
    type_name: "structs.NodeService",
    names: &[
        "Kind",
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
        "Proxy",
        "Connect",
        "Locality",
        "PeerName",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};

pub const CHECK: Table = Table {
    type_name: "structs.HealthCheck",
    names: &[
        "Node",
        "CheckID",
        "Name",
        "Status",
        "Notes",
        "Output",
        "ServiceID",
        "ServiceName",
        "ServiceTags",
        "Type",
        "Interval",
        "Timeout",
        "ExposedPort",
        "Definition",
        "PeerName",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};

/// The duration fields of a check definition, in Go's field order.
const DEFINITION_TIMES: Table = Table {
    type_name: "structs.HealthCheckDefinition",
    names: &["Interval", "Timeout", "DeregisterCriticalServiceAfter"],
    aliases: &[],
};

/// The check types in Consul's order of precedence, each with the fields that its definition needs.
const CHECK_KINDS: [(&str, &[&str]); 11] = [
    ("grpc", &["GRPC", "Interval"]),
    ("http", &["HTTP", "Interval"]),
    ("ttl", &["TTL"]),
    ("tcp", &["TCP", "Interval"]),
    ("udp", &["UDP", "Interval"]),
    ("alias", &["AliasNode"]),
    ("alias", &["AliasService"]),
    ("docker", &["DockerContainerID", "ScriptArgs", "Interval"]),
    ("script", &["ScriptArgs"]),
    ("h2ping", &["H2PING", "Interval"]),
    ("os_service", &["OSService", "Interval"]),
];

const DEREGISTER: Table = Table {
    type_name: "structs.DeregisterRequest",
    // Old clients send the node's address too. It has no effect.
    names: &["Datacenter", "Node", "Address", "ServiceID", "CheckID", "Token", "WriteRequest"],
    aliases: &[],
};

/// A request and its target datacenter (empty for the local one).
pub type Addressed<T> = (T, String);

/// Decodes the body of `PUT /v1/catalog/register`.
///
/// # Errors
/// Returns [`ApiError::Server`] for requests that a Consul server rejects.
pub fn decode_register(value: &Value) -> Result<Addressed<Registration>, ApiError> {
    let fields = REGISTER.take(value)?;
    let node = NodeRegistration {
        id: fields.text("ID")?,
        node: fields.text("Node")?,
        address: fields.text("Address")?,
        datacenter: fields.text("Datacenter")?,
        tagged_addresses: fields.text_map("TaggedAddresses")?,
        meta: fields.text_map("NodeMeta")?,
    };
    let skip_node_update = fields.boolean("SkipNodeUpdate")?;
    let service = fields.get("Service").map(decode_node_service).transpose()?;
    let (mut checks, mut foreign) = (Vec::new(), None);
    for check in fields.get("Check").into_iter().chain(fields.list("Checks", "structs.HealthChecks")?) {
        let mut decoded = decode_health_check(check)?;
        if decoded.kind.is_empty() {
            kind_of_definition(&decoded.definition).clone_into(&mut decoded.kind);
        }
        checks.push(decoded);
        let of = CHECK.take(check)?.text("Node")?;
        if !of.is_empty() && !of.eq_ignore_ascii_case(&node.node) {
            foreign = Some(of);
        }
    }
    if node.node.is_empty() {
        return Err(ApiError::Server("Must provide node"));
    }
    if node.address.is_empty() && !skip_node_update {
        return Err(ApiError::Server("Must provide address if SkipNodeUpdate is not set"));
    }
    if let Some(check) = foreign {
        return Err(ApiError::ForeignCheck { check, node: node.node });
    }
    let service = match service {
        Some(service) if service.name.is_empty() && !service.id.is_empty() => {
            return Err(ApiError::Server("Must provide service name with ID"));
        }
        Some(service) if service.name.is_empty() => {
            return Err(ApiError::Server("Must provide service name"));
        }
        Some(service) if is_any_address(&service.address) => {
            return Err(ApiError::Server("Invalid service address"));
        }
        Some(mut service) if service.id.is_empty() => {
            service.id.clone_from(&service.name);
            Some(service)
        }
        other => other,
    };
    let datacenter = node.datacenter.clone();
    Ok((Registration { node, skip_node_update, service, checks }, datacenter))
}

pub fn decode_node_service(value: &Value) -> Result<Service, ApiError> {
    let fields = SERVICE.take(value)?;
    let meta = fields.text_map("Meta")?;
    let (port, tagged_addresses) = decode_ports(&fields)?;
    Ok(Service {
        id: fields.text("ID")?,
        name: fields.text("Service")?,
        tags: fields.texts("Tags")?,
        address: fields.text("Address")?,
        tagged_addresses,
        has_empty_meta: meta.as_ref().is_some_and(BTreeMap::is_empty),
        meta: meta.unwrap_or_default(),
        port,
        socket_path: fields.text("SocketPath")?,
        weights: decode_weights(&fields)?,
        enable_tag_override: fields.boolean("EnableTagOverride")?,
        kind: fields.text("Kind")?,
        mesh: decode_mesh(&fields),
        create_index: 0,
        modify_index: 0,
    })
}

/// Decodes the DNS weights. Unlike agents, Consul's servers accept any number, and Go's client sends 0 for
/// unset weights.
fn decode_weights(fields: &Fields<'_>) -> Result<Weights, DecodeError> {
    let Some(value) = fields.get("Weights") else { return Ok(Weights::default()) };
    let given = WEIGHTS.take(value)?;
    let (passing, warning) = (given.integer("Passing")?, given.integer("Warning")?);
    if (passing, warning) == (0, 0) {
        return Ok(Weights::default());
    }
    let weight = |number: i64, least| u16::try_from(number.max(least)).unwrap_or(u16::MAX);
    Ok(Weights { passing: weight(passing, 1), warning: weight(warning, 0) })
}

pub fn decode_health_check(value: &Value) -> Result<Check, ApiError> {
    let fields = CHECK.take(value)?;
    let name = fields.text("Name")?;
    let check_id = Some(fields.text("CheckID")?).filter(|id| !id.is_empty()).unwrap_or_else(|| name.clone());
    if check_id.is_empty() {
        // Such a check could never be removed: a deregistration without an id applies to the whole node.
        return Err(ApiError::Server("Must provide CheckID or Name of a check"));
    }
    let status = match fields.text("Status")?.as_str() {
        "" => Status::Critical,
        text => {
            Status::parse(text).ok_or_else(|| ApiError::Invalid(format!("Invalid check status: '{text}'")))?
        }
    };
    Ok(Check {
        check_id,
        name,
        status,
        notes: fields.text("Notes")?,
        output: fields.text("Output")?,
        service_id: fields.text("ServiceID")?,
        kind: fields.text("Type")?,
        interval: fields.text("Interval")?,
        timeout: fields.text("Timeout")?,
        definition: decode_definition(fields.get("Definition").unwrap_or(&Value::Null))?,
        ..Check::default()
    })
}

/// The `Type` that Consul derives from a definition, given as [`decode_definition`] returns it.
fn kind_of_definition(definition: &str) -> &'static str {
    let fields: Map<String, Value> = serde_json::from_str(definition).unwrap_or_default();
    let is_set =
        |name: &&str| fields.iter().any(|(field, value)| field.eq_ignore_ascii_case(name) && value != "0s");
    CHECK_KINDS.iter().find(|(_, needed)| needed.iter().all(is_set)).map_or("", |(kind, _)| kind)
}

/// Normalizes a check definition to JSON. As in Consul, durations come first, in Go's format, and unset
/// fields are omitted.
fn decode_definition(value: &Value) -> Result<String, DecodeError> {
    let given = value.as_object().cloned().unwrap_or_default();
    let is_time = |(name, _): &(String, Value)| DEFINITION_TIMES.name_of(name).is_some();
    let (times, others): (Map<String, Value>, Map<String, Value>) = given.into_iter().partition(is_time);
    let times = if value.is_object() { Value::Object(times) } else { value.clone() };
    let times = DEFINITION_TIMES.take(&times)?;
    let mut shown = Vec::new();
    for &name in DEFINITION_TIMES.names {
        let time = times.duration(name)?;
        if !time.is_zero() {
            shown.push((name.to_owned(), Value::from(duration::format(time))));
        }
    }
    shown.extend(others.into_iter().filter(|(_, value)| !is_zero(value)));
    let mut out = Vec::new();
    json::object(&mut out, shown, |out, value| json::value(out, &value));
    Ok(String::from_utf8(out).expect("JSON is UTF-8"))
}

/// Decodes the body of `PUT /v1/catalog/deregister`.
///
/// # Errors
/// Returns [`ApiError::Server`] for requests that a Consul server rejects.
pub fn decode_deregister(value: &Value) -> Result<Addressed<Deregistration>, ApiError> {
    let fields = DEREGISTER.take(value)?;
    let given = |name| fields.text(name).map(|text| Some(text).filter(|text| !text.is_empty()));
    let deregistration = Deregistration {
        node: fields.text("Node")?,
        service_id: given("ServiceID")?,
        check_id: given("CheckID")?,
    };
    if deregistration.node.is_empty() {
        return Err(ApiError::Server("Must provide node"));
    }
    Ok((deregistration, fields.text("Datacenter")?))
}

/// Writes a row of `catalog/nodes`.
pub fn node(out: &mut Vec<u8>, node: &Node) {
    json::field(out, "{\"ID\":", &node.id);
    json::field(out, ",\"Node\":", &node.node);
    json::field(out, ",\"Address\":", &node.address);
    json::field(out, ",\"Datacenter\":", &node.datacenter);
    json::raw(out, ",\"TaggedAddresses\":");
    json::text_map_or_null(out, node.tagged_addresses.as_ref());
    json::raw(out, ",\"Meta\":");
    json::text_map_or_null(out, node.meta.as_ref());
    indexes(out, node.create_index, node.modify_index);
}

/// Writes the two indexes that end every row.
pub(super) fn indexes(out: &mut Vec<u8>, create: u64, modify: u64) {
    json::number_field(out, ",\"CreateIndex\":", create);
    json::number_field(out, ",\"ModifyIndex\":", modify);
    out.push(b'}');
}

pub(super) fn tagged_addresses(out: &mut Vec<u8>, addresses: &BTreeMap<String, ServiceAddress>) {
    json::object(out, addresses, |out, address| {
        json::field(out, "{\"Address\":", &address.address);
        json::number_field(out, ",\"Port\":", address.port.into());
        out.push(b'}');
    });
}

pub(super) fn weights(out: &mut Vec<u8>, before: &str, service: &Service) {
    json::raw(out, before);
    json::number_field(out, "{\"Passing\":", service.weights.passing.into());
    json::number_field(out, ",\"Warning\":", service.weights.warning.into());
    out.push(b'}');
}

/// Writes the service mesh fields under the given JSON keys.
fn mesh(out: &mut Vec<u8>, [proxy, connect, locality]: [&str; 3], service: &Service) {
    let or = |text: &str, otherwise: &str, out: &mut Vec<u8>| {
        json::raw(out, if text.is_empty() { otherwise } else { text });
    };
    json::raw(out, proxy);
    or(&service.mesh.proxy, "{\"Mode\":\"\",\"MeshGateway\":{},\"Expose\":{}}", out);
    json::raw(out, connect);
    or(&service.mesh.connect, "{}", out);
    if !service.mesh.locality.is_empty() {
        json::raw(out, locality);
        json::raw(out, &service.mesh.locality);
    }
}

/// Writes a service as a part of its node (`NodeService`): `Meta` is `null` when not given, `Port` absent when 0.
pub fn node_service(out: &mut Vec<u8>, service: &Service) {
    out.push(b'{');
    if !service.kind.is_empty() {
        json::field(out, "\"Kind\":", &service.kind);
        out.push(b',');
    }
    json::field(out, "\"ID\":", &service.id);
    json::field(out, ",\"Service\":", &service.name);
    json::raw(out, ",\"Tags\":");
    json::texts(out, &service.tags);
    json::field(out, ",\"Address\":", &service.address);
    if !service.tagged_addresses.is_empty() {
        json::raw(out, ",\"TaggedAddresses\":");
        tagged_addresses(out, &service.tagged_addresses);
    }
    json::raw(out, ",\"Meta\":");
    json::text_map_or_null(
        out,
        Some(&service.meta).filter(|meta| service.has_empty_meta || !meta.is_empty()),
    );
    if service.port != 0 {
        json::number_field(out, ",\"Port\":", service.port.into());
    }
    if !service.socket_path.is_empty() {
        json::field(out, ",\"SocketPath\":", &service.socket_path);
    }
    weights(out, ",\"Weights\":", service);
    json::raw(out, ",\"EnableTagOverride\":");
    json::boolean(out, service.enable_tag_override);
    mesh(out, [",\"Proxy\":", ",\"Connect\":", ",\"Locality\":"], service);
    indexes(out, service.create_index, service.modify_index);
}

/// Writes a row of `catalog/service/X` (`ServiceNode`).
pub fn service_node(out: &mut Vec<u8>, instance: Instance<'_>) {
    let (node, service) = (instance.node(), instance.service);
    json::field(out, "{\"ID\":", &node.id);
    json::field(out, ",\"Node\":", &node.node);
    json::field(out, ",\"Address\":", &node.address);
    json::field(out, ",\"Datacenter\":", &node.datacenter);
    json::raw(out, ",\"TaggedAddresses\":");
    json::text_map_or_null(out, node.tagged_addresses.as_ref());
    json::raw(out, ",\"NodeMeta\":");
    json::text_map_or_null(out, node.meta.as_ref());
    json::field(out, ",\"ServiceKind\":", &service.kind);
    json::field(out, ",\"ServiceID\":", &service.id);
    json::field(out, ",\"ServiceName\":", &service.name);
    json::raw(out, ",\"ServiceTags\":");
    json::texts(out, &service.tags);
    json::field(out, ",\"ServiceAddress\":", &service.address);
    if !service.tagged_addresses.is_empty() {
        json::raw(out, ",\"ServiceTaggedAddresses\":");
        tagged_addresses(out, &service.tagged_addresses);
    }
    weights(out, ",\"ServiceWeights\":", service);
    json::raw(out, ",\"ServiceMeta\":");
    json::text_map(out, &service.meta);
    json::number_field(out, ",\"ServicePort\":", service.port.into());
    json::field(out, ",\"ServiceSocketPath\":", &service.socket_path);
    json::raw(out, ",\"ServiceEnableTagOverride\":");
    json::boolean(out, service.enable_tag_override);
    mesh(out, [",\"ServiceProxy\":", ",\"ServiceConnect\":", ",\"ServiceLocality\":"], service);
    indexes(out, service.create_index, service.modify_index);
}

/// Writes `catalog/services`: every service name with the tags of its instances. Only instances that pass
/// `keep` are considered; services without such an instance are omitted.
pub fn service_names(out: &mut Vec<u8>, catalog: &Catalog, mut keep: impl FnMut(&Instance<'_>) -> bool) {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in catalog.services() {
        for instance in catalog.instances_of(row).filter(&mut keep) {
            let tags = instance.service.tags.iter().map(String::as_str);
            names.entry(&row.name).or_default().extend(tags);
        }
    }
    json::object(out, names, json::texts);
}

/// Writes `catalog/node/X`: services by id; `null` for an unknown node.
pub fn node_with_services<'a>(
    out: &mut Vec<u8>,
    row: Option<&'a NodeRow>,
    keep: impl FnMut(&&'a std::sync::Arc<Service>) -> bool,
) {
    let Some(row) = row else { return json::raw(out, "null") };
    json::raw(out, "{\"Node\":");
    node(out, &row.node);
    json::raw(out, ",\"Services\":");
    let services = row.services.values().filter(keep).map(|service| (&service.id, service));
    json::object(out, services, |out, service| node_service(out, service));
    out.push(b'}');
}

/// Writes `catalog/node-services/X`: services as a list.
pub fn node_with_service_list<'a>(
    out: &mut Vec<u8>,
    row: Option<&'a NodeRow>,
    keep: impl FnMut(&&'a std::sync::Arc<Service>) -> bool,
) {
    let Some(row) = row else { return json::raw(out, "{\"Node\":null,\"Services\":null}") };
    json::raw(out, "{\"Node\":");
    node(out, &row.node);
    json::raw(out, ",\"Services\":");
    json::list(out, row.services.values().filter(keep), |out, service| node_service(out, service));
    out.push(b'}');
}
