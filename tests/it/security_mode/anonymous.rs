//! Calls every route of a secured agent without a token.

use corediscover_http::routes;
use serde_json::{Value, json};

use super::{REGISTER, await_dns, await_mode, call, client, may_reboot, server, token};
use crate::acl::ask;

/// A word in all data that a caller without a token must not see.
const MARKER: &str = "classified";
/// Prefixes of the routes that may serve data: discovery, and constant or public facts.
const READABLE: [&str; 18] = [
    "connect/ca/roots",
    "agent/connect/ca/roots",
    "catalog/",
    "health/",
    "coordinate/",
    "network/routes",
    "internal/ui/",
    "status/",
    "agent/service",
    "agent/checks",
    "agent/health/",
    "agent/members",
    "agent/explain/",
    "query/*/execute",
    "operator/security",
    "acl/replication",
    "acl/token/self",
    "acl/explain/",
];
/// Routes other than `GET` that need not respond with 403, and their statuses. None of them changes anything.
const NOT_FORBIDDEN: [(&str, u16); 6] = [
    ("/v1/txn", 409),
    ("/v1/discovery-chain/*", 500),
    ("/v1/acl/logout", 401),
    ("/v1/internal/acl/authorize", 200),
    // These two need a header, which `may_reboot` sends.
    ("/v1/pre-reboot", 400),
    ("/v1/steady-state", 400),
];

/// A valid body, so that only the missing token can be the reason for a refusal.
fn body(path: &str, session: &str) -> Value {
    match path {
        "/v1/catalog/register" => json!({"Node": "c1", "Address": "127.0.0.1"}),
        "/v1/catalog/deregister" => json!({"Node": "c1"}),
        "/v1/session/create" => json!({"Name": MARKER}),
        "/v1/coordinate/update" => {
            json!({"Node": "c1", "Coord": {"Vec": vec![0; 8], "Error": 1.5, "Height": 0.001}})
        }
        "/v1/txn" => json!([{"KV": {"Verb": "delete", "Key": "web"}}]),
        "/v1/query" | "/v1/query/*" => {
            json!({"Session": session, "Service": {"Service": "web", "Tags": [MARKER]}})
        }
        REGISTER => json!({"Name": "web"}),
        "/v1/agent/check/register" => json!({"Name": "web", "TTL": "1h", "Status": "passing"}),
        "/v1/agent/connect/authorize" => {
            json!({"Target": "web", "ClientCertURI": "spiffe://a/ns/default/dc/dc1/svc/b"})
        }
        "/v1/agent/check/update/*" => json!({"Status": "critical"}),
        "/v1/config" => json!({"Kind": "service-defaults", "Name": "web", "Meta": {"note": MARKER}}),
        "/v1/internal/acl/authorize" => json!([]),
        "/v1/acl/login" => json!({"AuthMethod": "web", "BearerToken": "a.b.c"}),
        _ => json!(MARKER),
    }
}

#[test]
fn caller_without_a_token_changes_nothing_and_reads_only_services_and_nodes() {
    let server = server(&["-secure"]).started();
    let client = client(&server, &[]).started();
    await_mode(&client, "on");
    let root = token(&client, "root");
    let create = |method, path, session: &str| {
        call(&client, &root, method, path, &body(path, session))["ID"].as_str().unwrap_or_default().to_owned()
    };
    let session = create("PUT", "/v1/session/create", "");
    let query = create("POST", "/v1/query", &session);
    let lock = format!("/v1/kv/web?acquire={session}");
    for path in [REGISTER, "/v1/agent/check/register", "/v1/config", "/v1/event/fire/web", &lock] {
        create("PUT", path, "");
    }
    await_dns(&client, "web.service", true);

    let address = server.address.to_string();
    let mut violations = Vec::new();
    for route in routes() {
        let parameter: &str = match route.path {
            "/v1/session/destroy/*" | "/v1/session/renew/*" | "/v1/session/info/*" => &session,
            "/v1/config/*" => "service-defaults/web",
            "/v1/health/state/*" => "any",
            "/v1/agent/join/*" => &address,
            path if path.starts_with("/v1/query/") => &query,
            path if path.contains("/node") => "c1",
            _ => "web",
        };
        let path = route.path.replace('*', parameter);
        let (status, text) = ask(&client, "", route.method, &path, &body(route.path, &session)).unwrap();
        let is_expected = if route.method == "GET" {
            status >= 400
                || ["[]", "null"].contains(&text.trim())
                || READABLE.iter().any(|prefix| route.path["/v1/".len()..].starts_with(prefix))
        } else {
            status == 403 || NOT_FORBIDDEN.contains(&(route.path, status))
        };
        if !is_expected || text.contains(MARKER) || text.contains(&root) {
            violations.push(format!("{} {path}: {status} {text}", route.method));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
    assert!(!may_reboot(&client, "", "c1"));
    assert_eq!(call(&client, &root, "GET", "/v1/kv/web", &Value::Null)[0]["Session"], session);
}
