//! Tests that a service's token cannot take over the ids and names of its node, the servers or other services.

use std::io::Write as _;

use serde_json::{Value, json};

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, exchange};

const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
const PUB: &str = "22222222-2222-4222-8222-222222222222";
/// The token may write the service `pub`, and services whose names begin with a capital C or W.
const RULES: &str = r#"
    service "pub" { policy = "write" }
    service_prefix "C" { policy = "write" }
    service_prefix "W" { policy = "write" }
    key_prefix "open/" { policy = "read" }"#;
const SERVICE: &str = "/v1/agent/service/register";
const CHECK: &str = "/v1/agent/check/register";
const CATALOG: &str = "/v1/catalog/register";

fn send(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> Option<(u16, String)> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let header = format!("X-Consul-Token: {token}\r\n");
    let (status, _, body) = exchange(machine.socket(8500), method, path, &header, body.as_bytes(), TIMEOUT)?;
    Some((status, String::from_utf8(body).unwrap()))
}

#[track_caller]
fn expect(machine: &Machine, token: &str, path: &str, body: &Value, status: u16, message: &str) {
    let (found, text) = send(machine, token, "PUT", path, body).unwrap();
    assert!(found == status && text.contains(message), "{path} {body}: {found} {text:.500}");
}

/// Waits until a read with the management token contains `wanted`.
fn wait_for(machine: &Machine, path: &str, wanted: &str) {
    eventually(TIMEOUT, &format!("{path} has {wanted}"), || {
        send(machine, MANAGEMENT, "GET", path, &Value::Null).filter(|(_, text)| text.contains(wanted))
    });
}

/// Starts a server with a default-deny ACL policy and the services `pub` and `web`.
fn server() -> Machine {
    let mut machine = Machine::agent("m1", &["-server", "-bootstrap"]);
    let file = machine.home().join("acl.json");
    let acl =
        json!({ "enabled": true, "default_policy": "deny", "tokens": { "initial_management": MANAGEMENT } });
    write!(std::fs::File::create(&file).unwrap(), "{}", json!({ "acl": acl })).unwrap();
    machine.append_flags(&["-config-file", &file.display().to_string()]);
    machine.start();
    wait_for(&machine, "/v1/health/service/consul", "serfHealth");
    expect(&machine, MANAGEMENT, "/v1/acl/policy", &json!({ "Name": "pub", "Rules": RULES }), 200, "");
    let token = json!({ "SecretID": PUB, "Policies": [{ "Name": "pub" }] });
    expect(&machine, MANAGEMENT, "/v1/acl/token", &token, 200, "");
    expect(&machine, MANAGEMENT, SERVICE, &json!({ "Name": "web", "Check": { "TTL": "1h" } }), 200, "");
    expect(&machine, PUB, SERVICE, &json!({ "Name": "pub" }), 200, "");
    wait_for(&machine, "/v1/health/service/web", "service:web");
    wait_for(&machine, "/v1/catalog/services", "pub");
    machine
}

#[test]
fn a_service_token_cannot_take_over_reserved_or_foreign_ids() {
    let machine = server();
    expect(&machine, MANAGEMENT, "/v1/session/create", &json!({ "Name": "holder" }), 200, "");
    let node = "'node:write' on";
    // The error does not name the owner of an id if the token may not read that service.
    let hidden = "lacks permission 'service:write'";
    let denied = |path: &str, body: Value, permission: &str| {
        expect(&machine, PUB, path, &body, if path == "/v1/txn" { 409 } else { 403 }, permission);
    };
    for (id, permission) in [
        ("serfHealth", node),
        ("SERFHEALTH", node),
        ("gossipPort", node),
        ("_node_maintenance", node),
        ("_service_maintenance:web", node),
        ("serverStorage", "consul"),
        ("service:web", hidden),
    ] {
        denied(CHECK, json!({ "ID": id, "Name": "x", "ServiceID": "pub", "TTL": "1h" }), permission);
        denied(SERVICE, json!({ "Name": "pub", "Check": { "CheckID": id, "TTL": "1h" } }), permission);
        let row = json!({ "Node": "m1", "CheckID": id, "ServiceID": "pub" });
        denied(CATALOG, json!({ "Node": "m1", "SkipNodeUpdate": true, "Check": row }), permission);
        denied("/v1/txn", json!([{ "Check": { "Verb": "set", "Check": row } }]), permission);
    }
    for (id, name, owner) in [
        ("consul", "pub", "consul"),
        ("Consul", "pub", "consul"),
        ("x", "CONSUL", "consul"),
        ("web", "pub", hidden),
        ("x", "WEB", "web"),
    ] {
        denied(SERVICE, json!({ "ID": id, "Name": name }), owner);
        let row = json!({ "ID": id, "Service": name });
        denied(CATALOG, json!({ "Node": "m1", "SkipNodeUpdate": true, "Service": row }), owner);
        denied("/v1/txn", json!([{ "Service": { "Verb": "set", "Node": "m1", "Service": row } }]), owner);
    }
    denied("/v1/catalog/deregister", json!({ "Node": "m1", "CheckID": "serfHealth" }), node);
    denied("/v1/catalog/deregister", json!({ "Node": "m1", "ServiceID": "consul" }), hidden);
    denied("/v1/agent/check/fail/service:web", Value::Null, hidden);
    denied("/v1/agent/check/deregister/service:web", Value::Null, hidden);
    for action in ["fail", "deregister"] {
        expect(
            &machine,
            PUB,
            &format!("/v1/agent/check/{action}/serfHealth"),
            &Value::Null,
            404,
            "Unknown check",
        );
    }
    let built_in = json!({ "ID": "serfHealth", "Name": "x", "TTL": "1h" });
    expect(&machine, MANAGEMENT, CHECK, &built_in, 400, "is reserved");
    wait_for(&machine, "/v1/session/list", "holder");

    // Tokens with the right permissions can still do everything that Consul allows.
    expect(&machine, PUB, "/v1/agent/service/maintenance/pub?enable=true", &Value::Null, 200, "");
    expect(&machine, PUB, "/v1/agent/check/deregister/_service_maintenance:pub", &Value::Null, 200, "");
    expect(&machine, MANAGEMENT, SERVICE, &json!({ "ID": "consul-ui", "Name": "consul" }), 200, "");
    let external = json!({ "Node": "ext", "Address": "10.0.0.1", "Check": { "CheckID": "serfHealth" } });
    expect(&machine, MANAGEMENT, CATALOG, &external, 200, "true");
}

#[test]
fn transaction_skips_kv_trees_that_the_token_cannot_read() {
    let machine = server();
    for key in ["closed/a", "open/a"] {
        expect(&machine, MANAGEMENT, &format!("/v1/kv/{key}"), &json!("v".repeat(500_000)), 200, "true");
    }
    let trees = |prefix, count| json!(vec![json!({ "KV": { "Verb": "get-tree", "Key": prefix } }); count]);
    expect(&machine, MANAGEMENT, "/v1/txn", &trees("closed/", 128), 413, "limit of 48 MiB");
    for token in ["", PUB] {
        expect(&machine, token, "/v1/txn", &trees("closed/", 128), 200, r#"{"Results":[],"Errors":null"#);
    }
    for prefix in ["o", "open/", "open/a"] {
        expect(&machine, PUB, "/v1/txn", &trees(prefix, 1), 200, r#""Key":"open/a""#);
    }
}
