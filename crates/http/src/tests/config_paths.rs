//! Tests of configuration entries, the endpoints of disabled features, and `http_config`.

use serde_json::{Value, json};

use super::TestApi;
use crate::{Access, ResponseHeaders, Settings};
use corediscover_agent_core::telemetry;

#[tokio::test]
async fn configuration_entries_support_put_list_cas_and_delete() {
    let subject = TestApi::start().await;
    subject.expect("/v1/config/service-defaults", 200, "[]").await;
    let entry = r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#;
    subject.expect_put("/v1/config", entry, 200, "true").await;
    let other = entry.replace("http", "tcp");
    subject.expect_put("/v1/config?cas=0", &other, 200, "false").await;
    subject.expect_put("/v1/config?cas=0", entry, 200, "true").await;
    let reply = subject.get("/v1/config/service-defaults/web").await;
    let found: Value = serde_json::from_str(reply.text()).unwrap();
    assert_eq!((&found["Protocol"], found["ModifyIndex"].as_u64()), (&"http".into(), Some(reply.index())));
    let other = r#"{"Kind": "proxy-defaults", "Config": {"a": 1}}"#;
    subject.expect_put("/v1/config", other, 200, "true").await;
    let all: Value = serde_json::from_str(subject.get("/v1/config/").await.text()).unwrap();
    let names: Vec<&Value> = all.as_array().unwrap().iter().map(|entry| &entry["Name"]).collect();
    assert_eq!(names, ["global", "web"]);

    let mut client = subject.connect().await;
    let path = "/v1/config/service-defaults/web";
    assert_eq!(client.send("DELETE", &format!("{path}?cas=1"), "").await.text(), "false");
    assert_eq!(client.send("DELETE", path, "").await.text(), "{}");
    let text = "Config entry not found for \"service-defaults\" / \"web\"";
    subject.expect(path, 404, text).await;
    subject.expect("/v1/config/nope", 500, "invalid config entry kind: nope").await;
    let text = "Request decoding failed: Payload does not contain a kind/Kind key at the top level";
    subject.expect_put("/v1/config", "{}", 400, text).await;
}

#[tokio::test]
async fn mesh_and_keyring_endpoints_respond_as_disabled() {
    let subject = TestApi::start().await;
    let text = "Connect must be enabled in order to use this endpoint";
    for path in ["/v1/connect/ca/roots", "/v1/agent/connect/ca/leaf/web"] {
        subject.expect(path, 500, text).await;
    }
    subject.expect("/v1/connect/intentions", 200, "[]").await;
    // This agent has no members, so the error has no per-member lines.
    let text = "2 errors occurred:\n\t* WAN error: 0/0 nodes reported failure\n\t* dc1 (LAN) error: 0/0 nodes reported failure\n\n";
    subject.expect("/v1/operator/keyring", 500, text).await;
    let text = "Invalid relay-factor: Relay factor must be in range: [0, 5]";
    subject.expect("/v1/operator/keyring?relay-factor=6", 400, text).await;
}

#[tokio::test]
async fn internal_ui_endpoints_list_nodes_and_services_with_checks() {
    let subject = TestApi::start().await;
    let body = json!({
        "Node": "m1", "Address": "10.0.0.1", "Service": {"Service": "web", "Tags": ["a"]},
        "Checks": [{"Name": "up", "Status": "passing"}, {"Name": "web", "ServiceID": "web", "Status": "critical"}]
    });
    subject.expect_put("/v1/catalog/register", &body.to_string(), 200, "true").await;
    let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let node = read(subject.get("/v1/internal/ui/node/m1").await.text());
    assert_eq!((&node["Node"], &node["Services"][0]["ID"]), (&"m1".into(), &"web".into()));
    assert_eq!(node["Checks"].as_array().unwrap().len(), 2);
    let services = read(subject.get("/v1/internal/ui/services").await.text());
    let counts = ["InstanceCount", "ChecksPassing", "ChecksCritical"].map(|name| services[0][name].as_u64());
    assert_eq!((&services[0]["Nodes"], counts), (&json!(["m1"]), [Some(1); 3]));
    let usage = read(subject.get("/v1/operator/usage?global=true&stale=true").await.text());
    let counts = &usage["Usage"]["dc1"];
    assert_eq!((&counts["ServiceInstances"], &counts["BillableServiceInstances"]), (&1.into(), &1.into()));
}

#[tokio::test]
async fn applies_http_config_and_prometheus_settings() {
    let access =
        Access { blocked: vec!["/v1/agent/leave".to_owned()], writers: vec!["10.0.0.0/8".parse().unwrap()] };
    let headers = ResponseHeaders::new(&[("X-Team".to_owned(), "a".to_owned())].into()).unwrap();
    let telemetry = telemetry::Settings { prometheus: true, ..telemetry::Settings::default() };
    let settings = Settings { access, headers, telemetry, ..Settings::default() };
    let subject = TestApi::start_with(settings, &[], false).await;
    let reply = subject.expect_put("/v1/kv/a", "x", 403, "Access is restricted").await;
    assert_eq!(reply.header("X-Team"), Some("a"));
    subject.expect_put("/v1/agent/leave", "", 403, "Endpoint is blocked by agent configuration").await;
    subject.expect("/v1/status/leader", 200, "\"10.0.0.1:8300\"").await;
    let page = subject.get("/v1/agent/metrics?format=prometheus").await;
    let counted = "consul_api_http_count{method=\"GET\",path=\"v1_status_leader\"}";
    assert!(
        page.text().contains(counted) && page.text().contains("\nconsul_server_isLeader 1\n"),
        "{}",
        page.text()
    );
    subject.expect("/v1/agent/monitor?loglevel=zz", 400, "Unknown log level: zz").await;
}
