//! Decodes and renders configuration entries.

use corediscover_base::meta_limits::{META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX};
use serde_json::{Map, Value};

use crate::encoding::fields::{DecodeError, Table, is_zero};
use crate::encoding::json;
use crate::state::tables::config_entries::ConfigEntry;

const SERVICE_DEFAULTS: &str = "service-defaults";
const PROXY_DEFAULTS: &str = "proxy-defaults";
const INGRESS_GATEWAY: &str = "ingress-gateway";
/// The only valid name for a `proxy-defaults` entry.
const GLOBAL: &str = "global";

/// Consul's entry kinds. Fields are validated only for the first two; the others matter only to a service mesh.
const KINDS: [&str; 19] = [
    SERVICE_DEFAULTS,
    PROXY_DEFAULTS,
    "api-gateway",
    "bound-api-gateway",
    "control-plane-request-limit",
    "exported-services",
    "file-system-certificate",
    "http-route",
    INGRESS_GATEWAY,
    "inline-certificate",
    "jwt-provider",
    "mesh",
    "sameness-group",
    "service-intentions",
    "service-resolver",
    "service-router",
    "service-splitter",
    "tcp-route",
    "terminating-gateway",
];

/// Fields that the catalog adds to an entry. Clients may send them back.
const CATALOG_FIELDS: [&str; 3] = ["CreateIndex", "ModifyIndex", "Hash"];

const SERVICE_FIELDS: Table = Table {
    type_name: "structs.ServiceConfigEntry",
    names: &[
        "Kind",
        "Name",
        "Namespace",
        "Partition",
        "Protocol",
        "Mode",
        "TransparentProxy",
        "MutualTLSMode",
        "MeshGateway",
        "Expose",
        "ExternalSNI",
        "UpstreamConfig",
        "Destination",
        "MaxInboundConnections",
        "MaxRequestHeadersKB",
        "LocalConnectTimeoutMs",
        "LocalRequestTimeoutMs",
        "BalanceInboundConnections",
        "RateLimits",
        "EnvoyExtensions",
        "Meta",
        "CreateIndex",
        "ModifyIndex",
        "Hash",
    ],
    aliases: &[],
};

const PROXY_FIELDS: Table = Table {
    type_name: "structs.ProxyConfigEntry",
    names: &[
        "Kind",
        "Name",
        "Namespace",
        "Partition",
        "Config",
        "Mode",
        "TransparentProxy",
        "MutualTLSMode",
        "MeshGateway",
        "Expose",
        "AccessLogs",
        "EnvoyExtensions",
        "FailoverPolicy",
        "PrioritizeByLocality",
        "Meta",
        "CreateIndex",
        "ModifyIndex",
        "Hash",
    ],
    aliases: &[],
};

/// The limits in the `Defaults` of an ingress gateway.
const INGRESS_LIMITS: Table = Table {
    type_name: "structs.IngressServiceConfig",
    names: &["MaxConnections", "MaxPendingRequests", "MaxConcurrentRequests"],
    aliases: &[],
};

/// Fields that hold an object. The first three are always shown.
const OBJECTS: [&str; 8] = [
    "TransparentProxy",
    "MeshGateway",
    "Expose",
    "Config",
    "UpstreamConfig",
    "Destination",
    "RateLimits",
    "AccessLogs",
];

/// Why an entry was rejected. The messages are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigEntryError {
    /// The body could not be decoded as an entry.
    #[error("Request decoding failed: {0}")]
    Decode(String),
    /// The entry is not valid.
    #[error("{0}")]
    Invalid(String),
}

impl From<DecodeError> for ConfigEntryError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error.to_string())
    }
}

/// An entry as it will be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewConfigEntry {
    pub kind: String,
    pub name: String,
    /// See [`ConfigEntry::content`].
    pub content: String,
}

/// Checks that `kind` is a known entry kind.
///
/// # Errors
/// Returns Consul's error message, which names the kind.
pub fn check_kind(kind: &str) -> Result<(), String> {
    if KINDS.contains(&kind) { Ok(()) } else { Err(format!("invalid config entry kind: {kind}")) }
}

/// Decodes an entry. As in Consul, field names are case-insensitive and numbers are accepted as strings.
///
/// # Errors
/// Fails if the body is not an entry, has an unknown field, or lacks a name.
pub fn decode_config_entry(body: &Value) -> Result<NewConfigEntry, ConfigEntryError> {
    let decode = |text: &str| ConfigEntryError::Decode(text.to_owned());
    let empty = Map::new();
    let object = match body {
        Value::Null => &empty,
        Value::Object(object) => object,
        other => return Err(decode(&format!("'' expected a map, got '{}'", go_type(other)))),
    };
    let kind = match object.get("Kind").or_else(|| object.get("kind")) {
        None => return Err(decode("Payload does not contain a kind/Kind key at the top level")),
        Some(Value::String(kind)) => kind.clone(),
        Some(_) => return Err(decode("Kind value in payload is not a string")),
    };
    check_kind(&kind).map_err(ConfigEntryError::Decode)?;
    let (mut fields, order) = match kind.as_str() {
        SERVICE_DEFAULTS => (documented(&SERVICE_FIELDS, object)?, SERVICE_FIELDS.names),
        PROXY_DEFAULTS => (documented(&PROXY_FIELDS, object)?, PROXY_FIELDS.names),
        INGRESS_GATEWAY => (with_ingress_limits(object.clone()), &[][..]),
        _ => (object.clone(), &[][..]),
    };
    fields.retain(|field, _| !CATALOG_FIELDS.contains(&field.as_str()));
    let name = match kind.as_str() {
        PROXY_DEFAULTS => GLOBAL.to_owned(),
        // A `mesh` entry is always named `mesh`.
        "mesh" => kind.clone(),
        _ => fields.get("Name").or_else(|| fields.get("name")).and_then(text_of).unwrap_or_default(),
    };
    if name.is_empty() {
        return Err(ConfigEntryError::Invalid("Name is required".to_owned()));
    }
    check_meta(fields.get("Meta"))?;
    for field in ["Kind", "kind", "Name", "name"] {
        fields.remove(field);
    }
    let mut content = Vec::with_capacity(256);
    json::field(&mut content, "{\"Kind\":", &kind);
    json::field(&mut content, ",\"Name\":", &name);
    // Keep Consul's field order, because people read this output.
    let mut fields: Vec<(&String, &Value)> = fields.iter().collect();
    fields.sort_by_key(|(field, _)| order.iter().position(|name| name == field));
    for (field, value) in fields {
        content.push(b',');
        json::text(&mut content, field);
        content.push(b':');
        json::value(&mut content, value);
    }
    content.push(b'}');
    let content = String::from_utf8(content).expect("JSON is UTF-8");
    Ok(NewConfigEntry { kind, name, content })
}

/// Normalizes the fields of `service-defaults` or `proxy-defaults`: uses the documented names, converts the
/// types, and drops empty fields.
fn documented(table: &Table, object: &Map<String, Value>) -> Result<Map<String, Value>, ConfigEntryError> {
    let unknown: Vec<&String> = object.keys().filter(|written| table.name_of(written).is_none()).collect();
    if !unknown.is_empty() {
        let lines = unknown.iter().map(|name| format!("invalid config key {name:?}"));
        return Err(ConfigEntryError::Decode(several(lines.collect())));
    }
    let mut found = Map::new();
    for (written, value) in object {
        let Some(name) = table.name_of(written).filter(|_| !value.is_null()) else { continue };
        let wrong = |wanted: &str| {
            let found = go_type(value);
            ConfigEntryError::Decode(format!(
                "1 error(s) decoding:\n\n* '{name}' expected {wanted}, got '{found}'"
            ))
        };
        let value: Value = match name {
            "Protocol" => text_of(value).ok_or_else(|| wrong("a string"))?.to_lowercase().into(),
            "ExternalSNI" | "Mode" | "MutualTLSMode" => {
                text_of(value).ok_or_else(|| wrong("a string"))?.into()
            }
            "Meta" => {
                let pairs = value.as_object().ok_or_else(|| wrong("a map"))?;
                let pair = |(key, value): (&String, &Value)| -> Result<(String, Value), ConfigEntryError> {
                    Ok((key.clone(), Value::from(text_of(value).ok_or_else(|| wrong("a map of strings"))?)))
                };
                pairs.iter().map(pair).collect::<Result<Map<String, Value>, _>>()?.into()
            }
            name if OBJECTS.contains(&name) && !value.is_object() => return Err(wrong("a map")),
            _ => value.clone(),
        };
        found.insert(name.to_owned(), value);
    }
    let is_shown = |name: &str, value: &Value| ["Kind", "Name", "Config"].contains(&name) || !is_zero(value);
    found.retain(|name, value| is_shown(name, value));
    for name in &OBJECTS[..3] {
        found.entry(*name).or_insert_with(|| Value::Object(Map::new()));
    }
    let (always, otherwise) = if table.names.contains(&"Protocol") {
        ("Protocol", Value::from(""))
    } else {
        ("Config", Value::Null)
    };
    found.entry(always).or_insert(otherwise);
    Ok(found)
}

/// Sets the limits that `Defaults` omits to zero. Consul always returns them, so programs dereference the Go
/// client's pointers to them without a check.
fn with_ingress_limits(mut entry: Map<String, Value>) -> Map<String, Value> {
    let defaults = entry.iter_mut().find(|(field, _)| field.eq_ignore_ascii_case("Defaults"));
    if let Some((_, Value::Object(defaults))) = defaults {
        let given = std::mem::take(defaults).into_iter().filter(|(_, value)| !value.is_null());
        defaults.extend(INGRESS_LIMITS.names.iter().map(|&name| (name.to_owned(), Value::from(0))));
        defaults.extend(
            given.map(|(field, value)| (INGRESS_LIMITS.name_of(&field).map_or(field, str::to_owned), value)),
        );
    }
    entry
}

fn check_meta(meta: Option<&Value>) -> Result<(), ConfigEntryError> {
    let Some(pairs) = meta.and_then(Value::as_object) else { return Ok(()) };
    let mut wrong = Vec::new();
    if pairs.len() > META_PAIRS_MAX {
        wrong.push(format!("Meta exceeds maximum element count {META_PAIRS_MAX}"));
    }
    for (key, value) in pairs {
        if key.len() > META_KEY_BYTES_MAX {
            wrong.push(format!("Meta key {key:?} exceeds maximum length {META_KEY_BYTES_MAX}"));
        }
        if value.as_str().is_some_and(|value| value.len() > META_VALUE_BYTES_MAX) {
            wrong.push(format!("Meta value for key {key:?} exceeds maximum length {META_VALUE_BYTES_MAX}"));
        }
    }
    if wrong.is_empty() { Ok(()) } else { Err(ConfigEntryError::Invalid(several(wrong))) }
}

/// Formats a list of errors as Consul does.
fn several(errors: Vec<String>) -> String {
    let heading = if errors.len() == 1 { "1 error".to_owned() } else { format!("{} errors", errors.len()) };
    let lines: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    format!("{heading} occurred:\n{lines}\n")
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(value) => Some(if *value { "1" } else { "0" }.to_owned()),
        _ => None,
    }
}

/// The Go type name for a JSON value.
fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

/// Appends an entry with its indexes.
pub fn config_entry(out: &mut Vec<u8>, entry: &ConfigEntry) {
    json::raw(out, entry.content.strip_suffix('}').unwrap_or(&entry.content));
    json::number_field(out, ",\"CreateIndex\":", entry.create_index);
    json::number_field(out, ",\"ModifyIndex\":", entry.modify_index);
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::decode_config_entry;

    #[test]
    fn entries_are_stored_with_documented_names_and_default_fields() {
        let rest = json!({"TransparentProxy": {}, "MeshGateway": {}, "Expose": {}});
        for (body, wanted) in [
            (
                json!({"kind": "service-defaults", "name": "low", "protocol": "HTTP", "meta": {"k": 1}}),
                json!({"Kind": "service-defaults", "Name": "low", "Protocol": "http", "Meta": {"k": "1"}}),
            ),
            (
                json!({"Kind": "service-defaults", "Name": "web", "external_sni": "x", "Meta": {}, "ModifyIndex": 7}),
                json!({"Kind": "service-defaults", "Name": "web", "ExternalSNI": "x", "Protocol": ""}),
            ),
            (
                json!({"Kind": "proxy-defaults", "Name": "other", "Config": {"n": 5, "deep": [1.5]}}),
                json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"n": 5, "deep": [1.5]}}),
            ),
        ] {
            let entry = decode_config_entry(&body).unwrap();
            let mut wanted = wanted;
            wanted.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
            assert_eq!(serde_json::from_str::<Value>(&entry.content).unwrap(), wanted, "{body}");
        }
        let mesh =
            json!({"Kind": "service-resolver", "Name": "web", "Failover": {"*": {"Datacenters": ["b"]}}});
        let entry = decode_config_entry(&mesh).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&entry.content).unwrap(), mesh);
    }

    #[test]
    fn invalid_entries_get_consuls_error_messages() {
        for (body, words) in [
            (json!([]), "Request decoding failed: '' expected a map, got 'slice'"),
            (json!({"Kind": "nope"}), "Request decoding failed: invalid config entry kind: nope"),
            (json!({"Kind": "service-defaults"}), "Name is required"),
            (
                json!({"Kind": "service-defaults", "Name": "a", "Foo": 1}),
                "Request decoding failed: 1 error occurred:\n\t* invalid config key \"Foo\"\n\n",
            ),
            (
                json!({"Kind": "proxy-defaults", "Config": "x"}),
                "Request decoding failed: 1 error(s) decoding:\n\n* 'Config' expected a map, got 'string'",
            ),
        ] {
            assert_eq!(decode_config_entry(&body).unwrap_err().to_string(), words);
        }
    }
}
