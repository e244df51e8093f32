//! Tests that alias checks, errors and the log stream do not reveal secrets or data that a token may not read.

use std::time::Instant;

use corediscover_base::protocol::CURRENT;
use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::log::follow;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

const TOKEN: &str = "22222222-2222-4222-8222-222222222222";
const ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";
const NODE_ID: &str = "44444444-4444-4444-8444-444444444444";
const RULES: &str = r#"
    service "web" { policy = "write" }
    node "x" { policy = "read" }
    agent "s1" { policy = "read" }"#;

/// Starts a server with [`TOKEN`], and with a failing service that the token may not read. The service has the id
/// `db`, both at the agent and on the node `x`.
fn server() -> Machine {
    let acl = format!(
        "acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"
    );
    let server = Machine::agent("s1", &["-server", "-bootstrap", "-hcl", &acl]).started();
    let service = json!({"ID": "db", "Service": "hidden"});
    let check =
        json!({"CheckID": "c", "Name": "hidden", "ServiceID": "db", "Status": "warning", "Output": "hidden"});
    for (path, body) in [
        ("acl/policy", json!({"Name": "web", "Rules": RULES})),
        ("acl/token", json!({"AccessorID": ACCESSOR, "SecretID": TOKEN, "Policies": [{"Name": "web"}]})),
        ("agent/service/register", json!({"ID": "db", "Name": "hidden", "Check": {"TTL": "1h"}})),
        ("agent/check/warn/service:db?note=hidden", Value::Null),
        (
            "catalog/register",
            json!({"Node": "x", "Address": "127.0.0.9", "Service": service, "Check": check}),
        ),
        ("catalog/register", json!({"Node": "hidden", "ID": NODE_ID, "Address": "127.0.0.9"})),
    ] {
        manage(&server, "PUT", &format!("/v1/{path}"), &body);
    }
    server
}

#[test]
fn alias_check_quotes_only_what_its_token_may_read() {
    let server = server();
    let web =
        json!({"Name": "web", "Checks": [{"AliasService": "db"}, {"AliasService": "db", "AliasNode": "x"}]});
    for (token, statuses, output) in [
        (TOKEN, ["warning", "critical"], "may not read"),
        (MANAGEMENT, ["warning", "warning"], "failing: hidden"),
        (TOKEN, ["warning", "critical"], "may not read"),
    ] {
        assert_eq!(ask(&server, token, "PUT", "/v1/agent/service/register", &web).unwrap().0, 200);
        let text = eventually(TIMEOUT, output, || {
            let (_, text) = ask(&server, TOKEN, "GET", "/v1/agent/checks", &Value::Null)?;
            (text.matches(output).count() == 2).then_some(text)
        });
        let checks: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(["service:web:1", "service:web:2"].map(|id| checks[id]["Status"].clone()), statuses);
        assert_eq!(text.contains("hidden"), token == MANAGEMENT, "{text}");
    }
}

#[test]
fn requests_by_id_do_not_reveal_hidden_names() {
    let server = server();
    let create = |method, path, body| {
        let created: Value = serde_json::from_str(&manage(&server, method, path, &body)).unwrap();
        created["ID"].as_str().unwrap().to_owned()
    };
    let session = create("PUT", "/v1/session/create", json!({"Node": "hidden", "Checks": []}));
    let query = create("POST", "/v1/query", json!({"Name": "hidden", "Service": {"Service": "hidden"}}));
    let web = json!({"ID": "db", "Service": "web"});
    for (method, path, body, wanted) in [
        ("GET", "agent/service/db", Value::Null, 403),
        ("GET", "agent/health/service/id/db", Value::Null, 403),
        ("PUT", "agent/service/deregister/db", Value::Null, 403),
        ("PUT", "agent/check/pass/service:db", Value::Null, 403),
        ("PUT", "agent/service/register", json!({"ID": "db", "Name": "web"}), 403),
        ("PUT", "catalog/register", json!({"Node": "x", "SkipNodeUpdate": true, "Service": web}), 403),
        ("PUT", "catalog/deregister", json!({"Node": "x", "ServiceID": "db"}), 403),
        ("PUT", "catalog/deregister", json!({"Node": "x", "CheckID": "c"}), 403),
        ("PUT", "txn", json!([{"Service": {"Verb": "get", "Node": "x", "Service": {"ID": "db"}}}]), 409),
        ("PUT", "txn", json!([{"Check": {"Verb": "get", "Check": {"Node": "x", "CheckID": "c"}}}]), 409),
        ("PUT", "txn", json!([{"Node": {"Verb": "get", "Node": {"ID": NODE_ID}}}]), 200),
        ("PUT", &format!("session/destroy/{session}"), Value::Null, 403),
        ("GET", &format!("query/{query}"), Value::Null, 403),
        ("DELETE", &format!("query/{query}"), Value::Null, 403),
    ] {
        let (status, text) = ask(&server, TOKEN, method, &format!("/v1/{path}"), &body).unwrap();
        assert!(status == wanted && !text.contains("hidden"), "{path} {body}: {status} {text}");
    }
}

#[test]
fn service_list_of_a_token_follows_a_change_of_spelling() {
    let server = server();
    eventually(TIMEOUT, "the cluster uses the current protocol version", || {
        server
            .log()
            .lines()
            .any(|line| {
                line.contains("raised the cluster's protocol version")
                    && line.contains(&format!("={CURRENT}"))
            })
            .then_some(())
    });
    for name in ["shop", "Shop"] {
        let body = json!({"Node": "x", "SkipNodeUpdate": true, "Service": {"ID": "s", "Service": name}});
        manage(&server, "PUT", "/v1/catalog/register", &body);
        assert!(manage(&server, "GET", "/v1/catalog/services", &Value::Null).contains(name), "{name}");
    }
}

#[test]
fn debug_log_has_no_secrets_and_ends_when_its_token_is_deleted() {
    let server = server();
    let mut lines = follow(&server, &format!("loglevel=debug&token={TOKEN}")).inspect(|line| {
        assert!(!line.contains(TOKEN) && !line.contains(MANAGEMENT), "{line}");
    });
    for path in ["kv/a?token=", "acl/token/", "acl/info/", "/acl/info/", "session/info/", "query/"] {
        ask(&server, TOKEN, "GET", &format!("/v1/{path}{TOKEN}"), &Value::Null).unwrap();
    }
    let url = format!("http://{}/?key={TOKEN}", server.socket(1));
    manage(
        &server,
        "PUT",
        "/v1/agent/check/register",
        &json!({"Name": "down", "HTTP": url, "Interval": "1s"}),
    );
    let mut missing = vec![
        r#"request finished method=GET path="/v1/kv/a" status=403"#,
        r#"path="/v1/acl/*" status=404"#,
        r#"lacks permission 'key:read' on "a""#,
        "synced local changes",
        r#"check failed check="down""#,
    ];
    let deadline = Instant::now() + TIMEOUT;
    while !missing.is_empty() {
        let line = lines.next().unwrap();
        missing.retain(|part| !(line.contains(" [DEBUG] ") && line.contains(part)));
        assert!(Instant::now() < deadline, "these lines are missing: {missing:?}");
    }
    manage(&server, "PUT", "/v1/agent/check/deregister/down", &Value::Null);
    manage(&server, "DELETE", &format!("/v1/acl/token/{ACCESSOR}"), &Value::Null);
    assert!(lines.any(|line| line == "0"), "the stream ends with an empty chunk");
}
