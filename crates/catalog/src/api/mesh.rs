//! Decodes the service mesh fields of registrations. Connect-native services are supported. Proxies are
//! registered, discovered and listed like other services, and their settings are only stored.

use serde_json::{Map, Value};

use super::ApiError;
use crate::encoding::fields::{DecodeError, Fields, Table, is_zero};
use crate::encoding::json;
use crate::state::Mesh;

/// The service kind of a sidecar proxy.
const CONNECT_PROXY: &str = "connect-proxy";

/// The reason why a request for a sidecar has no effect, and the alternative.
pub const NO_SIDECARS: &str = "there are no sidecar proxies; only Connect-native services are supported";

/// The warning for the registration of a sidecar proxy or a gateway.
pub const KIND_HAS_NO_EFFECT: &str = "the service is registered, but it will receive no proxy configuration: sidecar \
    proxies and gateways are not supported, only Connect-native services";

/// Whether a service's `Kind` is that of a sidecar proxy or a gateway.
pub fn is_proxy_kind(kind: &str) -> bool {
    kind == CONNECT_PROXY || kind.ends_with("-gateway")
}

/// How a service uses Connect. `Proxy` requested a managed proxy before Consul 1.6.
pub const CONNECT: Table = Table {
    type_name: "structs.ServiceConnect",
    names: &["Native", "SidecarService", "Proxy"],
    aliases: &[],
};

/// The settings of a proxy.
pub const PROXY: Table = Table {
    type_name: "api.AgentServiceConnectProxyConfig",
    names: &[
        "DestinationServiceName",
        "DestinationServiceID",
        "LocalServiceAddress",
        "LocalServicePort",
        "LocalServiceSocketPath",
        "Mode",
        "Config",
        "Upstreams",
        "MeshGateway",
        "Expose",
        "TransparentProxy",
        "EnvoyExtensions",
        "AccessLogs",
    ],
    aliases: &[],
};

/// A service that a proxy connects to.
pub const UPSTREAM: Table = Table {
    type_name: "api.Upstream",
    names: &[
        "DestinationType",
        "DestinationNamespace",
        "DestinationPartition",
        "DestinationPeer",
        "DestinationName",
        "Datacenter",
        "LocalBindAddress",
        "LocalBindPort",
        "LocalBindSocketPath",
        "LocalBindSocketMode",
        "Config",
        "MeshGateway",
        "IngressHosts",
        "CentrallyConfigured",
    ],
    aliases: &[],
};

/// Where a service runs.
pub const LOCALITY: Table = Table { type_name: "api.Locality", names: &["Region", "Zone"], aliases: &[] };

/// Whether a service's `Connect` field requests any mesh feature. Even an empty `SidecarService` requests a
/// proxy.
pub fn asks_for_mesh(connect: &Value) -> bool {
    let members = connect.as_object().into_iter().flat_map(|object| object.values());
    members.into_iter().any(|member| member.is_object() || !is_zero(member))
}

/// Decodes the mesh fields of a catalog registration without validating them.
pub(super) fn decode_mesh(fields: &Fields<'_>) -> Mesh {
    let given = |name| fields.get(name).filter(|_| fields.is_set(name));
    let connect = given("Connect")
        .map(|value| documented(&CONNECT, value).map_or_else(|_| value.clone(), Value::Object));
    mesh(given("Proxy").cloned(), connect.as_ref(), given("Locality"))
}

/// Decodes the `Connect` field of an agent registration; `None` unless the service is Connect-native.
fn decode_connect(service: &Fields<'_>, kind: &str) -> Result<Option<Value>, ApiError> {
    let Some(value) = service.get("Connect").filter(|value| !is_zero(value) || asks_for_mesh(value)) else {
        return Ok(None);
    };
    let fields = CONNECT.take(value)?;
    if let Some(name) = ["SidecarService", "Proxy"].into_iter().find(|name| fields.get(name).is_some()) {
        return Err(ApiError::Invalid(format!(
            "Invalid service: remove Connect.{name}, because {NO_SIDECARS}"
        )));
    }
    let is_native = fields.boolean("Native")?;
    if is_native && kind == CONNECT_PROXY {
        let text = "Validation failed: A Proxy cannot also be Connect Native, only typical services";
        return Err(ApiError::Invalid(text.to_owned()));
    }
    Ok(is_native.then(|| serde_json::json!({ "Native": true })))
}

/// Decodes the mesh fields of an agent registration and validates the proxy settings. `has_place` is true if
/// the service has a port or a socket path to listen on.
pub(super) fn decode_agent_mesh(fields: &Fields<'_>, kind: &str, has_place: bool) -> Result<Mesh, ApiError> {
    let connect = decode_connect(fields, kind)?;
    let given = |name, table| {
        let value = fields.get(name).filter(|_| fields.is_set(name));
        value.map(|value| documented(table, value)).transpose()
    };
    let mut proxy = given("Proxy", &PROXY)?;
    if let Some(Value::Array(upstreams)) = proxy.as_mut().and_then(|proxy| proxy.get_mut("Upstreams")) {
        for upstream in upstreams {
            let named = documented(&UPSTREAM, upstream)?;
            *upstream = Value::Object(named);
        }
    }
    if kind == CONNECT_PROXY {
        check_proxy(proxy.as_ref(), has_place)
            .map_err(|text| ApiError::Invalid(format!("Validation failed: {text}")))?;
    }
    let locality = given("Locality", &LOCALITY)?.map(Value::Object);
    Ok(mesh(proxy.map(Value::Object), connect.as_ref(), locality.as_ref()))
}

fn check_proxy(proxy: Option<&Map<String, Value>>, has_place: bool) -> Result<(), &'static str> {
    let destination = proxy.and_then(|proxy| proxy.get("DestinationServiceName")).and_then(Value::as_str);
    if destination.is_none_or(|name| name.trim().is_empty()) {
        return Err("Proxy.DestinationServiceName must be non-empty for Connect proxy services");
    }
    if has_place { Ok(()) } else { Err("Port or SocketPath must be set for a Connect proxy") }
}

/// Returns the object with its fields renamed to their documented names.
fn documented(table: &Table, value: &Value) -> Result<Map<String, Value>, DecodeError> {
    let fields = table.take(value)?;
    let given = table.names.iter().filter_map(|name| Some(((*name).to_owned(), fields.get(name)?.clone())));
    Ok(given.collect())
}

fn mesh(mut proxy: Option<Value>, connect: Option<&Value>, locality: Option<&Value>) -> Mesh {
    let text = |value: &Value| {
        let mut out = Vec::new();
        json::value(&mut out, value);
        String::from_utf8(out).expect("JSON is UTF-8")
    };
    if let Some(Value::Object(proxy)) = &mut proxy {
        // Consul always includes `Mode`, `MeshGateway` and `Expose`.
        for (name, otherwise) in [("Mode", Value::from("")), ("MeshGateway", Value::Object(Map::new()))] {
            proxy.entry(name).or_insert(otherwise);
        }
        proxy.entry("Expose").or_insert(Value::Object(Map::new()));
    }
    Mesh {
        proxy: proxy.as_ref().map_or_default(text),
        connect: connect.map_or_default(text),
        locality: locality.map_or_default(text),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::api::decode_service;
    use crate::state::Mesh;

    #[test]
    fn empty_mesh_fields_are_ignored() {
        for body in [
            json!({"Name": "a", "Kind": "", "Proxy": {}, "Connect": {}}),
            json!({"Name": "a", "Kind": null, "Proxy": null, "Connect": null, "Locality": null}),
            json!({"Name": "a", "Connect": {"Native": false, "SidecarService": null}, "Proxy": {"Mode": ""}}),
            json!({"Name": "a", "Proxy": {"Upstreams": [], "Config": {}, "MeshGateway": {}, "Expose": {}}}),
        ] {
            let service = decode_service(&body).unwrap().service;
            assert_eq!((service.kind.as_str(), &service.mesh), ("", &Mesh::default()), "{body}");
        }
    }

    #[test]
    fn proxy_settings_are_stored_with_documented_names() {
        let service = decode_service(&json!({
            "name": "web-proxy", "kind": "connect-proxy", "port": 20000,
            "proxy": {"destination_service_name": "web", "local_service_port": 80,
                "upstreams": [{"destination_name": "db", "local_bind_port": 5432}]},
            "locality": {"region": "r1"}
        }))
        .unwrap()
        .service;
        assert_eq!(service.kind, "connect-proxy");
        let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(
            read(&service.mesh.proxy),
            json!({
                "DestinationServiceName": "web", "LocalServicePort": 80,
                "Upstreams": [{"DestinationName": "db", "LocalBindPort": 5432}],
                "Mode": "", "MeshGateway": {}, "Expose": {}
            })
        );
        assert_eq!(read(&service.mesh.locality), json!({"Region": "r1"}));
    }

    #[test]
    fn rejects_incomplete_proxies_and_sidecars() {
        for (body, want) in [
            (
                json!({"Name": "p", "Kind": "connect-proxy", "Port": 1}),
                "Validation failed: Proxy.DestinationServiceName must be non-empty for Connect proxy services",
            ),
            (
                json!({"Name": "p", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "a"}}),
                "Validation failed: Port or SocketPath must be set for a Connect proxy",
            ),
            (
                json!({"Name": "a", "Proxy": {"Destination": "a"}}),
                "Request decode failed: json: unknown field \"Destination\"",
            ),
            (
                json!({"Name": "a", "Connect": {"SidecarService": {}}}),
                "Invalid service: remove Connect.SidecarService, because there are no sidecar proxies; only Connect-native services are supported",
            ),
            (
                json!({"Name": "a", "Kind": "connect-proxy", "Connect": {"Native": true}}),
                "Validation failed: A Proxy cannot also be Connect Native, only typical services",
            ),
        ] {
            assert_eq!(decode_service(&body).unwrap_err().to_string(), want);
        }
    }
}
