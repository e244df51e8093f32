//! Tests details of Consul 1.21's API that its clients rely on and that the recorded responses do not cover.

use corediscover_base::version::CONSUL_VERSION;
use serde_json::{Value, json};

use crate::acl::ask;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const ID: &str = "0a0a0a0a-1111-4222-8333-444444444444";

fn server(flags: &[&str]) -> Machine {
    let machine =
        Machine::agent("s1", &[&["-server", "-bootstrap", "-node-id", ID], flags].concat()).started();
    formed(&[&machine], 1);
    machine
}

/// Asserts the status of a `PUT`, and a part of its response.
#[track_caller]
fn assert_put(machine: &Machine, path: &str, body: &Value, status: u16, part: &str) {
    let response = ask(machine, "", "PUT", path, body).unwrap();
    assert!(
        response.0 == status && response.1.contains(part),
        "{path}: expected {status} {part}, got {response:?}"
    );
}

#[test]
fn servers_with_configured_node_ids_form_a_cluster() {
    let mut servers: Vec<Machine> = Vec::new();
    for number in 1..=3 {
        let id = format!("{number}{}", &ID[1..]);
        let mut server =
            Machine::agent(&format!("s{number}"), &["-server", "-bootstrap-expect", "3", "-node-id", &id]);
        if let Some(first) = servers.first() {
            server.append_flags(&["-retry-join", &first.address.to_string()]);
        }
        servers.push(server.started());
    }
    formed(&servers.iter().collect::<Vec<_>>(), 3);
}

#[test]
fn responses_have_the_fields_that_clients_read() {
    let server = server(&[]);
    for service in [
        json!({"Service": "plain"}),
        json!({"Service": "native", "Connect": {"Native": true}}),
        json!({"Service": "native", "ID": "second", "Connect": {"Native": true}}),
        json!({"Service": "gateway", "Kind": "api-gateway"}),
    ] {
        let body = json!({"Node": "x", "Address": "127.0.0.9", "Service": service});
        assert_put(&server, "/v1/catalog/register", &body, 200, "true");
    }
    let defaults = json!({"max_connections": 7, "MaxPendingRequests": null});
    assert_put(
        &server,
        "/v1/config",
        &json!({"Kind": "ingress-gateway", "Name": "in", "Defaults": defaults}),
        200,
        "true",
    );
    let dns = server.socket(8600);
    let limits = json!({"MaxConnections": 7, "MaxPendingRequests": 0, "MaxConcurrentRequests": 0});
    for (path, field, wanted) in [
        ("agent/self", "/DebugConfig/ConnectEnabled", json!(true)),
        ("agent/self", "/DebugConfig/EnableDebug", json!(false)),
        ("agent/self", "/DebugConfig/GRPCPort", json!(-1)),
        ("agent/self", "/DebugConfig/GRPCTLSPort", json!(-1)),
        ("agent/self", "/DebugConfig/DNSAddrs", json!([format!("tcp://{dns}"), format!("udp://{dns}")])),
        ("agent/self", "/Meta/consul-version", json!(CONSUL_VERSION)),
        ("catalog/node/s1", "/Node/Meta/consul-version", json!(CONSUL_VERSION)),
        ("operator/usage", "/Usage/dc1/ConnectServiceInstances/api-gateway", json!(1)),
        ("operator/usage", "/Usage/dc1/ConnectServiceInstances/connect-native", json!(2)),
        ("operator/usage", "/Usage/dc1/BillableServiceInstances", json!(3)),
        ("config/ingress-gateway/in", "/Defaults", limits),
    ] {
        assert_eq!(
            server.get(&format!("/v1/{path}")).unwrap().pointer(field),
            Some(&wanted),
            "{path} {field}"
        );
    }
}

#[test]
fn external_check_gets_its_type_from_its_definition() {
    let server = server(&[]);
    for (given, definition, wanted) in [
        ("", json!({"TCP": "localhost:1", "Interval": "1s", "HTTP": "", "TTL": "0s"}), "tcp"),
        ("", json!({"http": "http://localhost", "interval": "1s"}), "http"),
        ("", json!({"TCP": "localhost:1"}), ""),
        ("", json!({"TTL": "5s"}), "ttl"),
        ("", json!({"AliasNode": "s1"}), "alias"),
        ("own", json!({"TTL": "5s"}), "own"),
    ] {
        let check = json!({"Name": "c", "Type": given, "Definition": definition});
        assert_put(
            &server,
            "/v1/catalog/register",
            &json!({"Node": "x", "Address": "127.0.0.9", "Check": check}),
            200,
            "true",
        );
        assert_eq!(server.get("/v1/health/node/x").unwrap()[0]["Type"], wanted, "{definition}");
    }
}

#[test]
fn transactions_and_locks_follow_consuls_rules() {
    let server = server(&["-hcl", "limits { kv_max_value_size = 3000\n txn_max_req_len = 6000 }"]);
    let set = |bytes: usize| json!({"KV": {"Verb": "set", "Key": "k", "Value": "AAAA".repeat(bytes / 3)}});
    let node = |verb: &str, id: &str| json!({"Node": {"Verb": verb, "Node": {"ID": id}}});
    for (ops, status, part) in [
        (json!([set(3000)]), 200, r#""Key":"k""#),
        (json!([set(3003)]), 413, r#"Value for key "k" is too large (3003 > 3000 bytes)"#),
        (json!([set(3000), set(3000)]), 413, "#txn_max_req_len"),
        (json!([{"KV": {"Verb": "lock", "Key": "k"}}]), 409, r#""missing session""#),
        (json!([{"KV": {"Verb": "unlock", "Key": "k"}}]), 409, r#""missing session""#),
        (json!([node("get", ID)]), 200, r#""Node":"s1""#),
        (json!([set(3), node("get", ID)]), 200, r#""Node":"s1""#),
        (json!([node("get", "other")]), 409, "doesn't exist"),
        (json!([node("get", "")]), 409, "Must provide node"),
        (json!([node("delete", ID)]), 409, "Must provide node"),
    ] {
        assert_put(&server, "/v1/txn", &ops, status, part);
    }
    for path in ["/v1/kv/k?acquire=", "/v1/kv/k?release="] {
        assert_put(&server, path, &Value::Null, 500, "missing session");
    }
}

#[test]
fn token_list_reports_a_missing_bootstrap_and_conflicting_filters() {
    let server = server(&["-hcl", "acl { enabled = true }"]);
    let list = |token: &str, query: &str| {
        ask(&server, token, "GET", &format!("/v1/acl/tokens{query}"), &Value::Null).unwrap()
    };
    let early = "ACL system must be bootstrapped before making any requests that require authorization: ACL not found";
    eventually(TIMEOUT, early, || (list("root", "") == (403, early.to_owned())).then_some(()));
    assert_put(&server, "/v1/acl/bootstrap", &json!({"BootstrapSecret": ID}), 200, ID);
    assert_eq!(list("root", ""), (403, "ACL not found".to_owned()));
    let conflict = "can only filter by one of policy, role, serviceName, or methodName at a time";
    assert_eq!(list(ID, "?servicename=a&authmethod=b"), (500, conflict.to_owned()));
}
