//! JSON for `/v1/agent`: the agent's services, checks and members, `agent/self`, and the body of a check
//! update.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_gossip::Member;
use serde_json::Value;

use super::{ApiError, catalog, health};
use crate::encoding::fields::Table;
use crate::encoding::json;
use crate::health::is_maintenance;
use crate::state::tables::coordinates::vivaldi::Coordinate;
use crate::state::{Check, Service, Status};
use crate::sync::agent_meta;

const UPDATE: Table = Table { type_name: "agent.checkUpdate", names: &["Status", "Output"], aliases: &[] };

/// Decodes the body of `PUT /v1/agent/check/update/X`.
///
/// # Errors
/// Returns Consul's error messages.
pub fn decode_check_update(value: &Value) -> Result<(Status, String), ApiError> {
    let fields = UPDATE.take(value)?;
    let status = match fields.text("Status")?.as_str() {
        "" => Status::Passing,
        text => {
            Status::parse(text).ok_or_else(|| ApiError::Invalid(format!("Invalid check status: '{text}'")))?
        }
    };
    Ok((status, fields.text("Output")?))
}

/// Writes a service in the agent's format: `Port` always, `Tags` and `Meta` never `null`.
pub fn service(out: &mut Vec<u8>, service: &Service, datacenter: &str, content_hash: Option<&str>) {
    out.push(b'{');
    if !service.kind.is_empty() {
        json::field(out, "\"Kind\":", &service.kind);
        out.push(b',');
    }
    json::field(out, "\"ID\":", &service.id);
    json::field(out, ",\"Service\":", &service.name);
    json::raw(out, ",\"Tags\":");
    json::texts(out, &service.tags);
    json::raw(out, ",\"Meta\":");
    json::text_map(out, &service.meta);
    json::number_field(out, ",\"Port\":", service.port.into());
    json::field(out, ",\"Address\":", &service.address);
    if !service.socket_path.is_empty() {
        json::field(out, ",\"SocketPath\":", &service.socket_path);
    }
    if !service.tagged_addresses.is_empty() {
        json::raw(out, ",\"TaggedAddresses\":");
        catalog::tagged_addresses(out, &service.tagged_addresses);
    }
    catalog::weights(out, ",\"Weights\":", service);
    json::raw(out, ",\"EnableTagOverride\":");
    json::boolean(out, service.enable_tag_override);
    if let Some(hash) = content_hash {
        json::field(out, ",\"ContentHash\":", hash);
    }
    if !service.mesh.proxy.is_empty() {
        json::raw(out, ",\"Proxy\":");
        json::raw(out, &service.mesh.proxy);
    }
    if !service.mesh.connect.is_empty() {
        json::raw(out, ",\"Connect\":");
        json::raw(out, &service.mesh.connect);
    }
    json::field(out, ",\"Datacenter\":", datacenter);
    if !service.mesh.locality.is_empty() {
        json::raw(out, ",\"Locality\":");
        json::raw(out, &service.mesh.locality);
    }
    out.push(b'}');
}

/// Writes a check in the agent's format. This is the `/v1/health` format with both indexes 0, because only
/// the catalog has indexes.
pub fn check(out: &mut Vec<u8>, check: &Check) {
    if check.create_index == 0 && check.modify_index == 0 {
        health::check(out, check);
    } else {
        health::check(out, &Check { create_index: 0, modify_index: 0, ..check.clone() });
    }
}

/// The trailing fields of a check in `/v1/agent/health`, where the type and the definition are always empty.
const NO_DEFINITION: &str = concat!(
    r#","Type":"","Definition":{"Interval":"0s","Timeout":"0s","DeregisterCriticalServiceAfter":"0s","HTTP":"","#,
    r#""Header":null,"Method":"","Body":"","TLSServerName":"","TLSSkipVerify":false,"TCP":"","GRPC":"","#,
    r#""GRPCUseTLS":false},"CreateIndex":0,"ModifyIndex":0}"#
);

/// Writes a check as `/v1/agent/health` shows it.
pub fn check_of_health(out: &mut Vec<u8>, check: &Check) {
    health::begin_check(out, check);
    json::raw(out, ",\"ServiceTags\":");
    if check.service_tags.is_empty() {
        json::raw(out, "null");
    } else {
        json::texts(out, &check.service_tags);
    }
    json::raw(out, NO_DEFINITION);
}

/// Writes a member.
pub fn member(out: &mut Vec<u8>, member: &Member) {
    json::field(out, "{\"Name\":", &member.name);
    json::field(out, ",\"Addr\":", &member.address.to_string());
    json::number_field(out, ",\"Port\":", member.port.into());
    json::raw(out, ",\"Tags\":");
    json::object(out, member.tags.iter(), json::text);
    json::number_field(out, ",\"Status\":", member.status as u64);
    // Consul's gossip protocol versions. Clients only display them.
    json::raw(out, ",\"ProtocolMin\":1,\"ProtocolMax\":5,\"ProtocolCur\":2");
    json::raw(out, ",\"DelegateMin\":2,\"DelegateMax\":5,\"DelegateCur\":4}");
}

/// Content of `/v1/agent/self`.
#[derive(Debug)]
pub struct AgentSelf<'a> {
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// The node name.
    pub node_name: &'a str,
    /// The node's UUID.
    pub node_id: &'a str,
    /// Whether the agent is a server.
    pub server: bool,
    /// The Consul version that the agent reports. It is plain semver, because clients parse it.
    pub version: &'a str,
    /// This binary's own name and version.
    pub revision: &'a str,
    /// Effective settings.
    pub debug_config: &'a BTreeMap<String, Value>,
    /// The agent's network coordinate.
    pub coordinate: &'a Coordinate,
    /// The agent's own member record; `None` until gossip has started.
    pub member: Option<&'a Member>,
    /// Statistics as `info` prints them: section, name, value.
    pub stats: &'a BTreeMap<&'static str, BTreeMap<&'static str, String>>,
    /// The node's metadata.
    pub meta: &'a BTreeMap<String, String>,
}

/// Writes `/v1/agent/self`, with exactly Consul's keys.
pub fn myself(out: &mut Vec<u8>, myself: &AgentSelf<'_>) {
    json::field(out, "{\"Config\":{\"Datacenter\":", myself.datacenter);
    let primary = myself.debug_config.get("PrimaryDatacenter").and_then(Value::as_str);
    json::field(out, ",\"PrimaryDatacenter\":", primary.unwrap_or(myself.datacenter));
    json::field(out, ",\"NodeName\":", myself.node_name);
    json::field(out, ",\"NodeID\":", myself.node_id);
    json::field(out, ",\"Revision\":", myself.revision);
    json::raw(out, ",\"Server\":");
    json::boolean(out, myself.server);
    json::field(out, ",\"Version\":", myself.version);
    json::raw(out, "},\"DebugConfig\":");
    json::object(out, myself.debug_config, json::value);
    let Coordinate { vec, error, adjustment, height } = myself.coordinate;
    json::raw(out, ",\"Coord\":");
    let coordinate =
        serde_json::json!({ "Vec": vec, "Error": error, "Adjustment": adjustment, "Height": height });
    json::value(out, &coordinate);
    json::raw(out, ",\"Member\":");
    match myself.member {
        Some(one) => member(out, one),
        None => json::raw(out, "null"),
    }
    json::raw(out, ",\"Stats\":");
    json::object(out, myself.stats, |out, section| {
        json::object(out, section, |out, value| json::text(out, value));
    });
    json::raw(out, ",\"Meta\":");
    json::text_map(out, &agent_meta(myself.meta));
    json::raw(out, ",\"xDS\":{}}");
}

/// Status of a service over all its checks, for `agent/health/service/*`.
pub fn aggregated_status<'a>(checks: impl IntoIterator<Item = &'a Arc<Check>>) -> &'static str {
    let mut worst = Status::Passing;
    for check in checks {
        if is_maintenance(&check.check_id) {
            return "maintenance";
        }
        worst = worst.max(check.status);
    }
    worst.as_str()
}
