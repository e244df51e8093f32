//! Security mode `audit` keeps the programs of a cluster without ACLs working, and names them.

use serde_json::{Value, json};

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const STALE_TOKEN: &str = "left-over-from-another-cluster";

#[test]
fn audit_serves_and_lists_the_programs_that_need_tokens() {
    let mut server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    assert!(server.put("/v1/operator/security", r#"{"Mode":"audit"}"#));
    let machine_token = |name: &str| {
        let path = client.data().join("tokens").join(name);
        eventually(TIMEOUT, "the machine token exists", || std::fs::read_to_string(&path).ok())
            .trim()
            .to_owned()
    };
    let (root, registrator) = (machine_token("root"), machine_token("registrator"));
    let audit = |flags: &str| {
        let (code, stdout, stderr) =
            client.types(&format!("CONSUL_HTTP_TOKEN={root} corediscover acl audit {flags}"));
        assert_eq!(code, 0, "{stderr}");
        stdout
    };

    assert!(client.put(&format!("/v1/agent/service/register?token={registrator}"), r#"{"Name":"web"}"#));
    assert_eq!(client.read("/v1/health/service/web").0, 200);
    assert_eq!(audit(""), "");

    for key in ["a", "b"] {
        let curl = format!(
            "setpriv --reuid=65534 curl -qsf -A 'billing\u{9b}2J' -X PUT \"$CONSUL_HTTP_ADDR/v1/kv/app%1B/{key}\""
        );
        assert_eq!(client.types(&curl).1.trim(), "true");
    }
    assert!(client.put(&format!("/v1/kv/old?token={STALE_TOKEN}"), "x"));
    assert_eq!(client.read(&format!("/v1/acl/tokens?token={STALE_TOKEN}")).0, 403);
    assert_eq!(client.read("/v1/snapshot").0, 403);
    for method in ["GET", "DELETE"] {
        assert_eq!(client.request(method, "/v1/agent/audit", b"").unwrap().0, 403);
    }

    let report: Value = serde_json::from_str(&audit("-json")).unwrap();
    let fields =
        |row: &Value| json!(["User", "Route", "Permission", "Name", "Count"].map(|field| &row[field]));
    assert_eq!(
        report["Requests"].as_array().unwrap().iter().map(fields).collect::<Value>(),
        json!([
            ["root", "/v1/snapshot", "acl:write", "", 1],
            ["root", "/v1/kv/*", "key:write", "old", 1],
            ["nobody", "/v1/kv/*", "key:write", "app\u{1b}/*", 2],
        ])
    );
    let log = eventually(TIMEOUT, "the last entry is logged", || {
        Some(client.log()).filter(|log| log.contains("/v1/snapshot"))
    });
    for text in [audit(""), log] {
        assert_eq!(text.matches("billing").count(), 1, "{text}");
        assert!(!text.contains(STALE_TOKEN) && !text.contains(['\u{1b}', '\u{9b}']), "{text}");
    }
    audit("-clear");
    assert_eq!(audit(""), "");

    server.kill();
    assert_eq!(client.read(&format!("/v1/catalog/nodes?stale&token={STALE_TOKEN}")).0, 200);
}
