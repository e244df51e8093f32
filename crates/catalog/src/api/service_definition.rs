//! Decodes service definitions: the body of `PUT /v1/agent/service/register`.
//!
//! The `services` blocks of configuration files are read by the same functions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use corediscover_base::meta_limits::{
    META_KEY_BYTES_MAX, META_PAIRS_MAX, META_RESERVED_PREFIX, META_VALUE_BYTES_MAX,
};
use serde_json::Value;

use super::ApiError;
use super::check_definition::decode_service_checks;
use super::mesh::decode_agent_mesh;
use super::ports::decode_ports;
use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::state::{Service, ServiceAddress, Weights};
use crate::sync::ServiceRegistration;

/// The fields of a service.
pub const SERVICE: Table = Table {
    type_name: "structs.ServiceDefinition",
    names: &[
        "ID",
        "Name",
        "Tags",
        "Address",
        "TaggedAddresses",
        "Meta",
        "Port",
        "Ports",
        "SocketPath",
        "Check",
        "Checks",
        "Weights",
        "Token",
        "EnableTagOverride",
        "Kind",
        "Proxy",
        "Connect",
        "Locality",
    ],
    aliases: &[],
};

/// The fields of a tagged address.
pub const ADDRESS: Table =
    Table { type_name: "structs.ServiceAddress", names: &["Address", "Port"], aliases: &[] };

/// The fields of the DNS weights.
pub const WEIGHTS: Table =
    Table { type_name: "structs.Weights", names: &["Passing", "Warning"], aliases: &[] };

/// Decodes a service with its checks. `replace_existing_checks` is false; the caller may set it.
///
/// # Errors
/// Returns Consul's error messages, validating in the same order as Consul.
pub fn decode_service(value: &Value) -> Result<ServiceRegistration, ApiError> {
    let fields = SERVICE.take(value)?;
    let name = fields.text("Name")?;
    if name.is_empty() {
        return Err(ApiError::Invalid("Missing service name".to_owned()));
    }
    let id = Some(fields.text("ID")?).filter(|id| !id.is_empty()).unwrap_or_else(|| name.clone());
    let address = fields.text("Address")?;
    if is_any_address(&address) {
        return Err(ApiError::Invalid("Invalid service address".to_owned()));
    }
    let meta = fields.text_map("Meta")?.unwrap_or_default();
    validate_meta(&meta).map_err(|text| ApiError::Invalid(format!("Invalid Service Meta: {text}")))?;
    let weights = decode_weights(&fields)?;
    let (port, mut tagged_addresses) = decode_ports(&fields)?;
    let socket_path = fields.text("SocketPath")?;
    let kind = fields.text("Kind")?;
    let mesh = decode_agent_mesh(&fields, &kind, port != 0 || !socket_path.is_empty())?;
    tag_own_address(&mut tagged_addresses, &address, port);
    let checks = decode_service_checks(
        fields.get("Check"),
        fields.list("Checks", "[]*structs.CheckType")?,
        &id,
        &name,
    )?;
    let service = Service {
        id,
        name,
        tags: fields.texts("Tags")?,
        address,
        tagged_addresses,
        meta,
        port,
        socket_path,
        weights,
        enable_tag_override: fields.boolean("EnableTagOverride")?,
        kind,
        mesh,
        ..Service::default()
    };
    let token = fields.text("Token")?.into();
    Ok(ServiceRegistration { service, checks, replace_existing_checks: false, token })
}

/// Whether `address` is a wildcard listen address, which clients cannot connect to.
pub(super) fn is_any_address(address: &str) -> bool {
    ["0.0.0.0", "::", "[::]"].contains(&address)
}

/// Converts a JSON number to a port.
pub(super) fn port(number: i64) -> Result<u16, ApiError> {
    u16::try_from(number)
        .map_err(|_| ApiError::Invalid(format!("Invalid service port {number}: must be between 0 and 65535")))
}

/// Decodes `TaggedAddresses`: addresses by network name.
pub(super) fn decode_tagged_addresses(
    fields: &Fields<'_>,
) -> Result<BTreeMap<String, ServiceAddress>, ApiError> {
    let read = |value: &Value| {
        let fields = ADDRESS.take(value)?;
        Ok::<_, DecodeError>((fields.text("Address")?, fields.integer("Port")?))
    };
    let addresses =
        fields.map("TaggedAddresses", "map[string]structs.ServiceAddress", read)?.unwrap_or_default();
    addresses
        .into_iter()
        .map(|(name, (address, number))| Ok((name, ServiceAddress { address, port: port(number)? })))
        .collect()
}

/// Decodes the DNS weights; both are 1 by default.
pub(super) fn decode_weights(fields: &Fields<'_>) -> Result<Weights, ApiError> {
    let Some(value) = fields.get("Weights") else { return Ok(Weights::default()) };
    let fields = WEIGHTS.take(value)?;
    let (passing, warning) = (fields.integer("Passing")?, fields.integer("Warning")?);
    let refuse = |text: &str| ApiError::Invalid(format!("Invalid Weights: {text}"));
    if passing < 1 {
        return Err(refuse("Passing must be greater than 0"));
    }
    if warning < 0 {
        return Err(refuse("Warning must be greater or equal than 0"));
    }
    match (u16::try_from(passing), u16::try_from(warning)) {
        (Ok(passing), Ok(warning)) => Ok(Weights { passing, warning }),
        _ => Err(refuse("DNS Weight must be between 0 and 65535")),
    }
}

/// As in Consul, a service with a literal IP address gets tagged addresses for its LAN and WAN.
fn tag_own_address(tagged: &mut BTreeMap<String, ServiceAddress>, address: &str, port: u16) {
    let names = match address.parse() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return,
    };
    for name in names {
        tagged.entry(name.to_owned()).or_insert_with(|| ServiceAddress { address: address.to_owned(), port });
    }
}

/// Checks metadata by Consul's rules.
///
/// # Errors
/// Returns Consul's error message.
pub fn validate_meta(meta: &BTreeMap<String, String>) -> Result<(), String> {
    check_pairs(meta, true)
}

/// Validates a metadata filter, in which reserved keys are allowed.
///
/// # Errors
/// Returns Consul's error message.
pub fn validate_meta_filter(meta: &BTreeMap<String, String>) -> Result<(), String> {
    check_pairs(meta, false)
}

fn check_pairs(meta: &BTreeMap<String, String>, refuse_reserved: bool) -> Result<(), String> {
    if meta.len() > META_PAIRS_MAX {
        return Err(format!("Node metadata cannot contain more than {META_PAIRS_MAX} key/value pairs"));
    }
    for (key, value) in meta {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        let reason = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !key.bytes().all(allowed) {
            "Key contains invalid characters".to_owned()
        } else if key.len() > META_KEY_BYTES_MAX {
            format!("Key is too long (limit: {META_KEY_BYTES_MAX} characters)")
        } else if refuse_reserved && key.starts_with(META_RESERVED_PREFIX) {
            format!("Key prefix '{META_RESERVED_PREFIX}' is reserved for internal use")
        } else if value.len() > META_VALUE_BYTES_MAX {
            format!("Value is too long (limit: {META_VALUE_BYTES_MAX} characters)")
        } else {
            continue;
        };
        return Err(format!("Couldn't load metadata pair ('{key}', '{value}'): {reason}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::decode_service;
    use crate::state::{ServiceAddress, Weights};

    #[test]
    fn a_registration_sent_by_registrator_is_decoded() {
        let registration = decode_service(&json!({
            "ID": "host:web:80", "Name": "web", "Port": 80, "Tags": ["v1"], "Address": "10.0.0.1", "Meta": {"a": "b"},
            "EnableTagOverride": false, "Weights": null, "Proxy": null, "Connect": null,
            "Check": {"HTTP": "http://10.0.0.1:80/health", "Interval": "15s", "Timeout": "1s"}, "Checks": null
        }))
        .unwrap();
        let service = &registration.service;
        assert_eq!((service.id.as_str(), service.name.as_str(), service.port), ("host:web:80", "web", 80));
        assert_eq!(service.weights, Weights::default());
        let own = ServiceAddress { address: "10.0.0.1".into(), port: 80 };
        assert_eq!(
            service.tagged_addresses,
            [("lan_ipv4".into(), own.clone()), ("wan_ipv4".into(), own)].into()
        );
        assert_eq!(registration.checks[0].check_id, "service:host:web:80");
        assert_eq!(registration.checks[0].name, "Service 'web' check");
        assert_eq!(registration.checks[0].service_id, "host:web:80");
    }

    #[test]
    fn several_checks_are_numbered_and_an_empty_check_is_ignored() {
        let registration = decode_service(&json!({
            "name": "web", "check": {"ttl": "1s"},
            "checks": [{"ttl": "2s"}, {"CheckID": "own", "ID": "x", "ttl": "3s"}, {"ID": "up", "ttl": "3s"}]
        }))
        .unwrap();
        let ids: Vec<_> = registration.checks.iter().map(|check| check.check_id.as_str()).collect();
        assert_eq!(ids, ["service:web:1", "service:web:2", "own", "up"]);
        std::assert_matches!(
            decode_service(&json!({"Name": "web", "Check": {"TTL": ""}})).unwrap().checks[..],
            []
        );
    }

    #[test]
    fn invalid_services_get_consuls_error_messages() {
        for (body, want) in [
            (json!({}), "Missing service name"),
            (json!(null), "Missing service name"),
            (json!({"Name": "a", "Address": "0.0.0.0"}), "Invalid service address"),
            (
                json!({"Name": "a", "Meta": {"a b": "x"}}),
                "Invalid Service Meta: Couldn't load metadata pair ('a b', 'x'): Key contains invalid characters",
            ),
            (
                json!({"Name": "a", "Meta": {"consul-x": "x"}}),
                "Invalid Service Meta: Couldn't load metadata pair ('consul-x', 'x'): Key prefix 'consul-' is reserved for internal use",
            ),
            (
                json!({"Name": "a", "Weights": {"Passing": 0}}),
                "Invalid Weights: Passing must be greater than 0",
            ),
            (json!({"Name": "a", "Port": 70000}), "Invalid service port 70000: must be between 0 and 65535"),
            (
                json!({"Name": "a", "Port": "80"}),
                "Request decode failed: json: cannot unmarshal string into Go struct field .Port of type int",
            ),
            (
                json!({"Name": "a", "Check": {"Status": "zz", "TTL": "1s"}}),
                "Status for checks must 'passing', 'warning', 'critical'",
            ),
            (json!({"Name": "a", "Checks": [{}]}), "Invalid check: TTL must be > 0 for TTL checks"),
            (json!({"Name": "a", "bar": 1}), "Request decode failed: json: unknown field \"bar\""),
        ] {
            assert_eq!(decode_service(&body).unwrap_err().to_string(), want);
        }
    }
}
