//! Converts the agent's JSON responses into template values.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::health::is_maintenance;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value as Json;

use super::Question;
use super::names::{self, UnusualName};
use super::value::records::{
    CA_ROOTS, CATALOG_NODE, CATALOG_NODE_SERVICE, CATALOG_SNIPPET, EXPORTED_SERVICES, HEALTH_SERVICE,
    IMPORTED_SERVICES, INSTANCES, KEY_PAIR, LEAF_CERT, NODE, NODE_SERVICES, NODES, PAIRS, PARTITIONS,
    PEERINGS, SNIPPETS,
};
use super::value::types::{LIST, MAP};
use super::value::{Key, List, Map, Schema, Text, Type, Value};

/// The result of a query, as a value for template functions.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    value: Value,
    unusual_names: Vec<UnusualName>,
}

/// An error that makes the agent's response unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The agent returned an error status. The message matches that of Consul's Go client.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// The HTTP status.
        status: u16,
        /// The response body.
        body: String,
    },
    /// The body is not JSON, or does not have the structure that the API specifies.
    #[error("cannot parse the agent's response: {0}")]
    Json(String),
}

impl Question {
    /// Converts the agent's response, with any status, into an [`Answer`]. For a file, `body` is its content
    /// and the status is 200.
    ///
    /// # Errors
    /// If the status indicates a failure or the body cannot be parsed.
    pub fn read(&self, status: u16, body: &[u8]) -> Result<Answer, AnswerError> {
        let value = match (self, status) {
            (Self::File { .. }, _) => body.into(),
            (Self::Key { .. }, 404) => Value::Nothing,
            (Self::Keys { .. }, 404) => Value::List(List::new(PAIRS, [])),
            (Self::Reachable { .. }, _) => Value::Bool(status == 200),
            (_, 200) => {
                let json =
                    serde_json::from_slice(body).map_err(|error| AnswerError::Json(error.to_string()))?;
                self.value(&json, body)
            }
            _ => {
                let body = String::from_utf8_lossy(body).trim_end().to_owned();
                return Err(AnswerError::Status { status, body });
            }
        };
        Ok(Answer { unusual_names: names::unusual(self, &value), value })
    }

    fn value(&self, json: &Json, body: &[u8]) -> Value {
        match self {
            Self::AgentName => text(&json["Config"]["NodeName"]).into(),
            Self::Datacenters => Value::texts(items(json).iter().map(text)),
            Self::Nodes { near, .. } => {
                let mut nodes: Vec<Value> =
                    items(json).iter().map(|node| of(node, Type::Pointer(&NODE))).collect();
                sort(&mut nodes, near, ["Node", "Address"]);
                Value::List(List::new(NODES, nodes))
            }
            Self::Node { .. } => node(json),
            Self::Services { .. } => {
                let services = json.as_object().into_iter().flatten();
                let service = |(name, list): (&String, &Json)| {
                    Value::Pointer(CATALOG_SNIPPET.fill(|field| match field {
                        "Name" => name.as_str().into(),
                        _ => tags(list),
                    }))
                };
                Value::List(List::new(SNIPPETS, services.map(service)))
            }
            Self::Service { near, .. } => {
                let mut instances: Vec<Value> = items(json).iter().map(instance).collect();
                sort(&mut instances, near, ["Node", "ID"]);
                Value::List(List::new(INSTANCES, instances))
            }
            Self::Key { .. } => decoded(&json[0]["Value"]).into(),
            Self::Keys { prefix, .. } => {
                Value::List(List::new(PAIRS, items(json).iter().map(|pair| key_pair(pair, prefix))))
            }
            Self::Partitions => sorted(json.get("Partitions").unwrap_or(json), PARTITIONS, "Name"),
            Self::ExportedServices { .. } => sorted(json, EXPORTED_SERVICES, "Service"),
            Self::ImportedServices { .. } => {
                sorted(json.get("ImportedServices").unwrap_or(json), IMPORTED_SERVICES, "Service")
            }
            Self::Peerings { .. } => {
                let mut peerings = json.clone();
                for peering in peerings.as_array_mut().into_iter().flatten() {
                    peering["PeeringState"] = peering["State"].take();
                }
                sorted(&peerings, PEERINGS, "Name")
            }
            Self::CaRoots => sorted(&json["Roots"], CA_ROOTS, ""),
            Self::CaLeaf { .. } => of(json, Type::Pointer(&LEAF_CERT)),
            Self::Vault(query) => query.value(json, body),
            Self::Reachable { .. } | Self::File { .. } => Value::Nothing,
        }
    }
}

impl Answer {
    /// Whether the result is empty: no instances, no KV entries or an empty string. An agent without a leader
    /// may return such a result.
    pub fn is_empty(&self) -> bool {
        !self.value.is_true()
    }

    pub(super) fn unusual_names(&self) -> &[UnusualName] {
        &self.unusual_names
    }

    pub(super) fn value(&self) -> &Value {
        &self.value
    }
}

fn items(json: &Json) -> &[Json] {
    json.as_array().map_or_default(Vec::as_slice)
}

fn text(json: &Json) -> Text {
    json.as_str().unwrap_or_default().into()
}

/// Decodes a KV value, which the API encodes in base64.
fn decoded(json: &Json) -> Vec<u8> {
    STANDARD.decode(json.as_str().unwrap_or_default()).unwrap_or_default()
}

/// Sorts by two fields, unless the agent has sorted by distance.
fn sort(rows: &mut [Value], near: &str, by: [&str; 2]) {
    if near.is_empty() {
        rows.sort_by_cached_key(|row| match row {
            Value::Pointer(record) => by.map(|field| record.text(field)),
            _ => Default::default(),
        });
    }
}

fn sorted(json: &Json, list: Type, by: &str) -> Value {
    let mut rows: Vec<Value> = items(json).iter().map(|row| of(row, list.element())).collect();
    sort(&mut rows, "", [by, ""]);
    Value::List(List::new(list, rows))
}

fn tags(json: &Json) -> Value {
    let mut tags: Vec<Text> = items(json).iter().map(text).collect();
    tags.sort_unstable();
    Value::List(List::new(Type::Tags, tags.into_iter().map(Value::from)))
}

fn node(json: &Json) -> Value {
    let services = json["Services"].as_object().into_iter().flatten().map(|(_, service)| {
        Value::Pointer(CATALOG_NODE_SERVICE.fill(|field| match field {
            "Tags" => tags(&service["Tags"]),
            field => field_of(service, &CATALOG_NODE_SERVICE, field),
        }))
    });
    let mut services: Vec<Value> = services.collect();
    sort(&mut services, "", ["Service", "ID"]);
    Value::Pointer(CATALOG_NODE.fill(|field| match field {
        "Node" => of(&json["Node"], Type::Pointer(&NODE)),
        _ if json.is_null() => Value::List(List::nil(NODE_SERVICES)),
        _ => Value::List(List::new(NODE_SERVICES, std::mem::take(&mut services))),
    }))
}

/// Builds a service instance with its node and checks.
fn instance(entry: &Json) -> Value {
    let (node, service) = (&entry["Node"], &entry["Service"]);
    Value::Pointer(HEALTH_SERVICE.fill(|field| {
        let from = |json: &Json, name| {
            let position = HEALTH_SERVICE.position(field).unwrap_or_default();
            of(&json[name], HEALTH_SERVICE.fields[position].of)
        };
        match field {
            "Node" => from(node, "Node"),
            "NodeID" => from(node, "ID"),
            "NodeAddress" => from(node, "Address"),
            "NodeTaggedAddresses" => from(node, "TaggedAddresses"),
            "NodeMeta" => from(node, "Meta"),
            "ServiceMeta" => from(service, "Meta"),
            "Address" if text(&service["Address"]).is_empty() => from(node, "Address"),
            "ServiceTaggedAddresses" => from(service, "TaggedAddresses"),
            "Name" => from(service, "Service"),
            "Tags" => tags(&service["Tags"]),
            "Checks" => from(entry, "Checks"),
            "Status" => status(items(&entry["Checks"])).into(),
            field => from(service, field),
        }
    }))
}

/// The worst status among `checks`.
fn status(checks: &[Json]) -> &'static str {
    if checks.iter().any(|check| is_maintenance(check["CheckID"].as_str().unwrap_or_default())) {
        return "maintenance";
    }
    let has = |state: &str| checks.iter().any(|check| check["Status"].as_str() == Some(state));
    ["critical", "warning"].into_iter().find(|state| has(state)).unwrap_or("passing")
}

/// Builds a KV pair whose `Key` is relative to the requested prefix.
fn key_pair(pair: &Json, prefix: &str) -> Value {
    let path = pair["Key"].as_str().unwrap_or_default();
    Value::Pointer(KEY_PAIR.fill(|field| match field {
        "Path" => path.into(),
        "Key" => path.strip_prefix(prefix).unwrap_or(path).trim_start_matches('/').into(),
        "Value" => decoded(&pair["Value"]).into(),
        field => field_of(pair, &KEY_PAIR, field),
    }))
}

fn field_of(json: &Json, schema: &'static Schema, name: &str) -> Value {
    let field = schema.fields.iter().find(|field| field.name == name);
    field.map_or_default(|field| of(&json[field.json], field.of))
}

/// Converts `json` to the type `wanted`. Missing data becomes the type's zero value.
pub(super) fn of(json: &Json, wanted: Type) -> Value {
    match (wanted, json) {
        (_, Json::Null) => Value::zero(wanted),
        (Type::Any, Json::Number(number)) => {
            // An integer must not be printed with an exponent.
            let whole = number.as_i64().map(Value::Int).or(number.as_u64().map(Value::Uint64));
            whole.unwrap_or(Value::Float(number.as_f64().unwrap_or_default()))
        }
        (Type::Any, Json::Array(_)) => of(json, LIST),
        (Type::Any, Json::Object(_)) => of(json, MAP),
        (Type::String, _) | (Type::Any, Json::String(_)) => text(json).into(),
        (Type::Bool, _) | (Type::Any, Json::Bool(_)) => Value::Bool(json.as_bool().unwrap_or_default()),
        (Type::Int, _) => Value::Int(json.as_i64().unwrap_or_default()),
        (Type::Uint64, _) => Value::Uint64(json.as_u64().unwrap_or_default()),
        (Type::Time, _) => match json.as_str().unwrap_or_default().parse::<Timestamp>() {
            Ok(time) => Value::Time(time.to_zoned_datetime(TimeZone::UTC).into()),
            Err(_) => Value::zero(wanted),
        },
        (Type::Pointer(schema), _) => Value::Pointer(schema.fill(|field| field_of(json, schema, field))),
        (Type::Struct(schema), _) => Value::Struct(schema.fill(|field| field_of(json, schema, field))),
        (Type::List(_) | Type::Checks | Type::Tags, _) => {
            Value::List(List::new(wanted, items(json).iter().map(|item| of(item, wanted.element()))))
        }
        (Type::Map(..), _) => {
            let entries = json.as_object().into_iter().flatten();
            let entry = |(key, value): (&String, &Json)| {
                (Key::Text(key.as_str().into()), of(value, wanted.element()))
            };
            Value::Map(Map::new(wanted, entries.map(entry)))
        }
        _ => Value::zero(wanted),
    }
}
