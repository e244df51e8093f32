//! Tests that commands and logs name the cause when ACLs hide results or a registration is wrong.

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, instances, manage};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{Running, eventually};

/// A token that may read all services and some KV entries, but no nodes.
const PARTIAL: &str = "22222222-2222-4222-8222-222222222222";
const ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";
const RULES: &str = r#"
    service_prefix "" { policy = "read" }
    key_prefix "a" { policy = "read" }
    agent "s1" { policy = "read" }"#;

fn server() -> Machine {
    let acl = format!(
        "acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"
    );
    let server = Machine::agent("s1", &["-server", "-bootstrap", "-hcl", &acl]).started();
    for (path, body) in [
        ("acl/policy", json!({"Name": "part", "Rules": RULES})),
        ("acl/token", json!({"AccessorID": ACCESSOR, "SecretID": PARTIAL, "Policies": [{"Name": "part"}]})),
        ("agent/service/register", json!({"Name": "api", "Port": 80})),
        ("kv/a", json!(1)),
        ("kv/b", json!(1)),
    ] {
        manage(&server, "PUT", &format!("/v1/{path}"), &body);
    }
    eventually(TIMEOUT, "api is in the catalog", || {
        instances(&server, MANAGEMENT, "api").filter(|count| *count == 1)
    });
    server
}

#[test]
fn filtered_results_name_the_missing_permission() {
    let server = server();
    for (line, tokens, wanted_code, permission) in [
        ("kv export", &["", PARTIAL][..], 0, "key:read"),
        ("kv export b", &["", PARTIAL], 0, "key:read"),
        ("kv get -recurse", &["", PARTIAL], 0, "key:read"),
        ("kv get -keys", &["", PARTIAL], 0, "key:read"),
        ("catalog services", &[""], 0, "service:read"),
        ("catalog nodes", &["", PARTIAL], 0, "node:read"),
        ("members", &["", PARTIAL], 2, "node:read"),
        ("explain -docker-host=unix:///nonexistent", &[""], 0, "node:read"),
        ("explain -docker-host=unix:///nonexistent api", &["", PARTIAL], 1, "node:read"),
    ] {
        let run = |token: &str| server.types(&format!("CONSUL_HTTP_TOKEN={token} corediscover {line}"));
        for token in tokens {
            let (code, _, errors) = run(token);
            assert!(code == wanted_code && errors.contains(permission), "{line} {token}: {code} {errors}");
        }
        let (_, _, errors) = run(MANAGEMENT);
        assert!(!errors.contains("ACLs"), "{line}: {errors}");
    }
}

#[test]
fn proxy_and_monitor_report_an_insufficient_token() {
    let server = server();
    let start = |name: &str, flags: &str| {
        let line = format!("exec corediscover {name} -token={PARTIAL} {flags} >{name}.log 2>&1");
        Running::start(name, &mut server.shell(&line))
    };
    let logged = |file: &str, text: &str| {
        std::fs::read_to_string(server.home().join(file)).ok()?.contains(text).then_some(())
    };
    let _proxy = start(
        "proxy",
        &format!("--bind {0} --http-port 8080 --stats {0}:1936 --run-dir $PWD/run", server.address),
    );
    eventually(TIMEOUT, "the proxy warns", || logged("proxy.log", "`node:read`"));

    let mut monitor = start("monitor", "-log-level=debug");
    eventually(TIMEOUT, "the log is streamed", || {
        manage(&server, "GET", "/v1/kv/a", &Value::Null);
        logged("monitor.log", "/v1/kv/a")
    });
    manage(&server, "DELETE", &format!("/v1/acl/token/{ACCESSOR}"), &Value::Null);
    assert_eq!(monitor.exit_code(TIMEOUT), Some(1));
    assert!(logged("monitor.log", "no longer accepts the token").is_some());
}

#[test]
fn mistakes_in_a_registration_are_reported_with_their_fix() {
    let server = server();
    let service = json!({
        "Name": "api", "Port": 80, "Tags": ["urlprefix-noslash.test", "urlprefix-/a allow=10.0.0.0/8"],
        "Check": {"HTTP": format!("{}/h", server.socket(8000)), "Interval": "1s"},
    });
    manage(&server, "PUT", "/v1/agent/service/register", &service);
    for (path, wanted, unwanted) in [
        ("/v1/agent/checks", "begin it with http://", "relative URL"),
        ("/v1/catalog/proxy-routes", "write `ip:10.0.0.0/8`", "api.urlprefix"),
    ] {
        let text = eventually(TIMEOUT, wanted, || {
            let text = manage(&server, "GET", path, &Value::Null);
            text.contains(wanted).then_some(text)
        });
        assert!(!text.contains(unwanted), "{text}");
    }
    eventually(TIMEOUT, "the failure is logged", || {
        server.log().contains("check is now critical").then_some(())
    });
}
