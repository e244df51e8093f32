//! Tests of `/v1/agent`.

use corediscover_agent_core::codec::encode;
use corediscover_agent_core::handle::Local as _;
use corediscover_base::url::escape;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_gossip::{Member, MemberStatus, Note};

use super::{Settings, TestApi};

#[tokio::test]
async fn a_service_is_registered_shown_and_removed() {
    let subject = TestApi::start().await;
    subject.expect("/v1/agent/services", 200, "{}").await;
    subject.expect("/v1/agent/checks", 200, "{}").await;
    let body = r#"{"id":"w1","NAME":"web","enable_tag_override":true,"check":{"ttl":"10s","name":"up"}}"#;
    let reply = subject.expect_put("/v1/agent/service/register", body, 200, "").await;
    assert_eq!(reply.header("Content-Type"), None);
    let service = r#""ID":"w1","Service":"web","Tags":[],"Meta":{},"Port":0,"Address":"","Weights":{"Passing":1,"Warning":1},"EnableTagOverride":true"#;
    let shown = format!(r#"{{"w1":{{{service},"Datacenter":"dc1"}}}}"#);
    let reply = subject.expect("/v1/agent/services", 200, &shown).await;
    assert_eq!(reply.header("X-Consul-Index"), None);
    subject.expect("/v1/agent/services?filter=Service==db", 200, "{}").await;
    let check = r#"{"Node":"n1","CheckID":"service:w1","Name":"up","Status":"critical","Notes":"","Output":"","ServiceID":"w1","ServiceName":"web","ServiceTags":[],"Type":"ttl","Interval":"","Timeout":"","ExposedPort":0,"Definition":{},"CreateIndex":0,"ModifyIndex":0}"#;
    subject.expect("/v1/agent/checks", 200, &format!(r#"{{"service:w1":{check}}}"#)).await;

    let one = subject.get("/v1/agent/service/w1").await;
    let hash = one.header("X-Consul-ContentHash").unwrap();
    assert_eq!(one.text(), format!(r#"{{{service},"ContentHash":"{hash}","Datacenter":"dc1"}}"#));
    let again = subject.get(&format!("/v1/agent/service/w1?hash={hash}&wait=10ms")).await;
    assert_eq!(again.header("X-Consul-ContentHash"), Some(hash));
    subject.expect("/v1/agent/service/none", 404, "unknown service ID: none").await;

    subject.expect_put("/v1/agent/service/deregister/w1", "", 200, "").await;
    let text = r#"Unknown service ID "w1". Ensure that the service ID is passed, not the service name."#;
    subject.expect_put("/v1/agent/service/deregister/w1", "", 404, text).await;
    subject.expect("/v1/agent/services", 200, "{}").await;
}

#[tokio::test]
async fn blocking_query_on_a_local_service_sees_changes_without_a_leader() {
    let subject = TestApi::start().await;
    let path = "/v1/agent/service/register";
    subject.expect_put(path, r#"{"Name":"web","Port":80}"#, 200, "").await;
    let known = subject.get("/v1/agent/service/web").await;
    let hash = known.header("X-Consul-ContentHash").unwrap();
    let mut waiting = subject.connect().await;
    let head = format!("GET /v1/agent/service/web?hash={hash}&wait=60s HTTP/1.1");
    waiting.write(&format!("{head}\r\nHost: test\r\n\r\n")).await;
    // Requests are started in order, so this response shows that the other request is blocking.
    subject.get("/v1/agent/services").await;
    // The fake catalog does not receive this change.
    subject.expect_put(path, r#"{"Name":"web","Port":81}"#, 200, "").await;
    assert_eq!(waiting.read(false).await.json()["Port"], 81);
}

#[tokio::test]
async fn registers_proxies_as_plain_services_and_rejects_sidecars() {
    let subject = TestApi::start().await;
    let proxy = r#"{"Name":"web-proxy","Kind":"connect-proxy","Port":20000,"Connect":{},
        "Proxy":{"DestinationServiceName":"web","Upstreams":null}}"#;
    subject.expect_put("/v1/agent/service/register", proxy, 200, "").await;
    let shown = subject.get("/v1/agent/service/web-proxy").await.json();
    assert_eq!((&shown["Kind"], &shown["Port"]), (&"connect-proxy".into(), &20000.into()));
    assert_eq!(shown["Proxy"]["DestinationServiceName"], "web");
    let sidecar = r#"{"Name":"web","Connect":{"SidecarService":{}}}"#;
    let text = "Invalid service: remove Connect.SidecarService, because there are no sidecar proxies; only Connect-native services are supported";
    subject.expect_put("/v1/agent/service/register", sidecar, 400, text).await;
}

#[tokio::test]
async fn names_with_special_characters_can_be_read_and_removed() {
    let subject = TestApi::start().await;
    // A no-break space, a line separator, a tab, a newline, NUL, a slash, dots, a percent sign.
    for name in ["a\u{a0}b", "a\u{2028}b", "a\tb", "a\nb", "a\0b", "a/../b", "..", "100%2F", "größe+1"] {
        // `..` is allowed as a name and as a key, but not as an ID.
        let id = if name == ".." { "..." } else { name };
        let service =
            serde_json::json!({"ID": id, "Name": name, "Check": {"CheckID": id, "TTL": "10s"}}).to_string();
        let (path, id_path) = (escape(name), escape(id));
        subject.expect_put("/v1/agent/service/register", &service, 200, "").await;
        let shown = subject.get(&format!("/v1/agent/service/{id_path}")).await.json();
        assert_eq!((&shown["ID"], &shown["Service"]), (&id.into(), &name.into()));
        subject.expect(&format!("/v1/agent/health/service/name/{path}?format=text"), 503, "critical").await;
        subject.expect_put(&format!("/v1/agent/check/pass/{id_path}"), "", 200, "").await;
        subject.expect_put(&format!("/v1/agent/check/deregister/{id_path}"), "", 200, "").await;
        subject.expect_put(&format!("/v1/agent/service/deregister/{id_path}"), "", 200, "").await;
        subject.expect_put(&format!("/v1/kv/{path}"), "x", 200, "true").await;
        subject.expect(&format!("/v1/kv/{path}?raw"), 200, "x").await;
        subject.connect().await.send("DELETE", &format!("/v1/kv/{path}"), "").await;
    }
    subject.expect("/v1/agent/services", 200, "{}").await;
    subject.expect("/v1/kv/?keys", 200, "[]").await;
}

#[tokio::test]
async fn replace_existing_checks_parameter_is_passed_to_the_registration() {
    let subject = TestApi::start().await;
    for query in ["", "?replace-existing-checks", "?replace-existing-checks=false"] {
        let path = format!("/v1/agent/service/register{query}");
        subject.expect_put(&path, r#"{"Name":"web"}"#, 200, "").await;
    }
    let seen: Vec<_> =
        subject.local.registrations.lock().iter().map(|seen| seen.replace_existing_checks).collect();
    assert_eq!(seen, [false, true, false]);
}

#[tokio::test]
async fn only_ttl_checks_can_be_updated() {
    let subject = TestApi::start().await;
    subject.expect_put("/v1/agent/check/register", r#"{"Name":"up","TTL":"10s"}"#, 200, "").await;
    for (path, status) in [("pass", "passing"), ("warn", "warning"), ("fail", "critical")] {
        subject.expect_put(&format!("/v1/agent/check/{path}/up?note=a%20b"), "", 200, "").await;
        let check = subject.local.checks()["up"].clone();
        assert_eq!((check.status.as_str(), check.output.as_str()), (status, "a b"));
    }
    let site = r#"{"Name":"site","TCP":"127.0.0.1:1","Interval":"10s"}"#;
    subject.expect_put("/v1/agent/check/register", site, 200, "").await;
    subject.expect_put("/v1/agent/check/update/up", r#"{"Output":"fine"}"#, 200, "").await;
    assert_eq!(subject.local.checks()["up"].output, "fine");
    for (path, body, status, text) in [
        ("update/up", r#"{"Status":"zz"}"#, 400, "Invalid check status: 'zz'"),
        ("pass/site", "", 500, r#"CheckID "site" does not have associated TTL"#),
        (
            "pass/none",
            "",
            404,
            r#"Unknown check ID "none". Ensure that the check ID is passed, not the check name."#,
        ),
        ("register", r#"{"Name":"c","TTL":"1s","ServiceID":"x"}"#, 404, r#"ServiceID "x" does not exist"#),
        ("register", r#"{"TTL":"1s"}"#, 400, "Missing check name"),
        (
            "register",
            r#"{"Name":"c","Args":["true"],"Interval":"1s"}"#,
            500,
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
        ),
        (
            "deregister/none",
            "",
            404,
            r#"Unknown check ID "none". Ensure that the check ID is passed, not the check name."#,
        ),
        ("deregister/up", "", 200, ""),
    ] {
        subject.expect_put(&format!("/v1/agent/check/{path}"), body, status, text).await;
    }
}

#[tokio::test]
async fn maintenance_mode_is_enabled_and_disabled() {
    let subject = TestApi::start().await;
    subject.expect_put("/v1/agent/service/register", r#"{"Name":"web"}"#, 200, "").await;
    for (path, status, text) in [
        ("maintenance", 400, "Missing value for enable"),
        ("maintenance?enable=zz", 400, r#"Invalid value for enable: "zz""#),
        ("service/maintenance/", 400, "Missing service ID"),
        ("service/maintenance/web", 400, "Missing value for enable"),
        (
            "service/maintenance/x?enable=true",
            404,
            r#"Unknown service ID "x". Ensure that the service ID is passed, not the service name."#,
        ),
        ("maintenance?enable=true&reason=new%20disk", 200, ""),
    ] {
        subject.expect_put(&format!("/v1/agent/{path}"), "", status, text).await;
    }
    assert_eq!(subject.local.checks()["_node_maintenance"].notes, "new disk");
    subject.expect("/v1/agent/health/service/id/web?format=text", 503, "maintenance").await;
    subject.expect_put("/v1/agent/maintenance?enable=false", "", 200, "").await;
    assert!(subject.local.checks().is_empty());
}

#[tokio::test]
async fn status_code_reflects_the_health_of_a_local_service() {
    let subject = TestApi::start().await;
    let body = r#"{"Name":"web","Check":{"TTL":"1s","Status":"warning"}}"#;
    subject.expect_put("/v1/agent/service/register", body, 200, "").await;
    let reply = subject.expect("/v1/agent/health/service/name/web?format=text", 429, "warning").await;
    assert_eq!(reply.header("X-Consul-Reason"), Some("warning"));
    let reply = subject.get("/v1/agent/health/service/id/web").await;
    assert!(
        reply.text().starts_with(r#"{"AggregatedStatus":"warning","Service":{"ID":"web""#),
        "{}",
        reply.text()
    );
    let unknown = r#"{"AggregatedStatus":"critical","Service":null,"Checks":null}"#;
    let reply = subject.expect("/v1/agent/health/service/id/none", 404, unknown).await;
    assert_eq!(reply.header("X-Consul-Reason"), Some("ServiceId none not found"));
    let reply = subject.expect("/v1/agent/health/service/name/none", 404, "[]").await;
    assert_eq!(reply.header("X-Consul-Reason"), Some("ServiceName none Not Found"));
}

#[tokio::test]
async fn members_are_listed_joined_and_removed() {
    let subject = TestApi::start().await;
    subject.members.set(vec![Member {
        name: "n1".into(),
        address: "10.0.0.1".parse().unwrap(),
        port: 8301,
        tags: [("role".to_owned(), "consul".to_owned()), ("dc".to_owned(), "dc1".to_owned())].into(),
        status: MemberStatus::Alive,
        incarnation: 1,
    }]);
    let member = r#"{"Name":"n1","Addr":"10.0.0.1","Port":8301,"Tags":{"dc":"dc1","role":"consul"},"Status":1,"ProtocolMin":1,"ProtocolMax":5,"ProtocolCur":2,"DelegateMin":2,"DelegateMax":5,"DelegateCur":4}"#;
    subject.expect("/v1/agent/members", 200, &format!("[{member}]")).await;
    subject.expect("/v1/agent/members?wan=1", 200, "[]").await;
    subject.expect("/v1/agent/members?segment=_all", 200, &format!("[{member}]")).await;
    let text = "Network segments are not supported in this version of Consul";
    subject.expect("/v1/agent/members?segment=foo", 500, text).await;
    subject.expect("/v1/agent/members?filter=Tags.role==node", 200, "[]").await;
    subject.expect_put("/v1/agent/join/10.0.0.2", "", 200, "").await;
    let text = "1 error occurred:\n\t* Failed to join 10.0.0.2: No path to datacenter";
    subject.expect_put("/v1/agent/join/10.0.0.2?wan=1", "", 500, text).await;
    let text = "1 error occurred:\n\t* Failed to join 10.0.0.9: connection refused\n\n";
    subject.expect_put("/v1/agent/join/10.0.0.9", "", 500, text).await;
    subject.expect_put("/v1/agent/force-leave/n1", "", 200, "").await;
    subject.expect_put("/v1/agent/force-leave/X", "", 500, "agent: No node found with name 'X'").await;

    let myself = subject.get("/v1/agent/self").await.json();
    let keys: Vec<_> = myself.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys, ["Config", "Coord", "DebugConfig", "Member", "Meta", "Stats", "xDS"]);
    assert_eq!(myself["Config"]["Datacenter"], "dc1");
    assert_eq!(myself["Config"]["Version"], corediscover_base::version::CONSUL_VERSION);
    assert_eq!(myself["Meta"]["consul-network-segment"], "");
    assert_eq!(myself["Member"]["Name"], "n1");
    assert_eq!(myself["Stats"]["raft"]["state"], "Leader");
}

#[tokio::test]
async fn agent_self_reports_the_network_coordinate() {
    let subject = TestApi::start().await;
    let reported = async || {
        let myself = subject.get("/v1/agent/self").await.json();
        serde_json::from_value::<Coordinate>(myself["Coord"].clone()).unwrap()
    };
    assert_eq!(reported().await, Coordinate::default());
    let moved = Coordinate { vec: [0.25; 8], error: 0.5, ..Coordinate::default() };
    subject.members.measured.set_note(Note::try_from(&encode(&moved).unwrap()[..]).unwrap());
    assert_eq!(reported().await, moved);
}

#[tokio::test]
async fn leave_responds_after_the_agent_has_left() {
    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    client.write("PUT /v1/agent/leave HTTP/1.1\r\nHost: t\r\n\r\n").await;
    subject.leaving.next_request().await;
    // As in the real agent, everything stops as soon as it has left.
    subject.leaving.finish();
    subject.stop.cancel();
    assert_eq!(client.read(false).await.status, 200);

    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    client.write("PUT /v1/agent/leave HTTP/1.1\r\nHost: t\r\n\r\n").await;
    subject.leaving.next_request().await;
    subject.stop.cancel();
    assert_eq!(client.read(false).await.status, 503, "the agent stopped before it had left");
}

#[tokio::test]
async fn reload_responds_with_the_result_of_the_reload() {
    let (sender, mut requests) = tokio::sync::mpsc::channel(1);
    let settings = Settings { reload: Some(sender), ..Settings::default() };
    let subject = TestApi::start_with(settings, &[], false).await;
    let perform_reloads = async {
        for done in [Ok(()), Err("failed to parse a.json: x\nhint: y".to_owned())] {
            requests.recv().await.unwrap().send(done).unwrap();
        }
        // The agent stops before the reload is done.
        requests.recv().await.unwrap()
    };
    let ask = async {
        subject.expect_put("/v1/agent/reload", "", 200, "").await;
        subject.expect_put("/v1/agent/reload", "", 500, "failed to parse a.json: x\nhint: y").await;
        let text = "The agent is shutting down";
        subject.expect_put("/v1/agent/reload", "", 503, text).await;
    };
    tokio::join!(async { drop(perform_reloads.await) }, ask);
    let without = TestApi::start().await;
    let text = "this agent cannot reload its configuration";
    without.expect_put("/v1/agent/reload", "", 500, text).await;
}

#[tokio::test]
async fn metrics_are_valid_json_and_prometheus_is_disabled_by_default() {
    let subject = TestApi::start().await;
    let reply = subject.get("/v1/agent/metrics").await;
    let report: serde_json::Value = serde_json::from_str(reply.text()).unwrap();
    let gauges = report["Gauges"].as_array().unwrap();
    let leads = gauges.iter().find(|gauge| gauge["Name"] == "consul.server.isLeader").unwrap();
    assert_eq!((leads["Value"].as_f64(), report["Points"].as_array().map(Vec::len)), (Some(1.0), Some(0)));
    let text = "Prometheus is not enabled since its retention time is not positive";
    subject.expect("/v1/agent/metrics?format=prometheus", 415, text).await;
    assert_eq!(subject.get("/v1/agent/host").await.status, 200);
    assert_eq!(subject.get("/v1/agent/version").await.status, 200);
}
