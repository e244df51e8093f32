//! Tests of `/v1/catalog`, `/v1/health` and `/v1/status`.

use std::sync::atomic::Ordering;

use super::TestApi;

const WEB: &str = r#"{"Node":"n1","Address":"10.0.0.1","ID":"40e4a748-2192-161a-0510-9bf59fe950b5",
    "TaggedAddresses":{"lan":"10.0.0.1"},"NodeMeta":{"rack":"7"},
    "Service":{"ID":"w1","Service":"web","Tags":["v1","Prod"],"Port":80,"Meta":{"a":"<b>"}},
    "Check":{"CheckID":"service:w1","Name":"up","Status":"passing","ServiceID":"w1","Output":"ok"}}"#;

const NODE: &str = r#"{"ID":"40e4a748-2192-161a-0510-9bf59fe950b5","Node":"n1","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":{"lan":"10.0.0.1"},"Meta":{"rack":"7"},"CreateIndex":1,"ModifyIndex":1}"#;
const EXTERNAL: &str = r#"{"ID":"","Node":"ext","Address":"db.example","Datacenter":"dc1","TaggedAddresses":null,"Meta":null,"CreateIndex":2,"ModifyIndex":2}"#;
const SERVICE: &str = r#"{"ID":"w1","Service":"web","Tags":["v1","Prod"],"Address":"","Meta":{"a":"\u003cb\u003e"},"Port":80,"Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Proxy":{"Mode":"","MeshGateway":{},"Expose":{}},"Connect":{},"CreateIndex":1,"ModifyIndex":1}"#;
const CHECK: &str = r#"{"Node":"n1","CheckID":"service:w1","Name":"up","Status":"passing","Notes":"","Output":"ok","ServiceID":"w1","ServiceName":"web","ServiceTags":["v1","Prod"],"Type":"","Interval":"","Timeout":"","ExposedPort":0,"Definition":{},"CreateIndex":1,"ModifyIndex":1}"#;

async fn with_web() -> TestApi {
    let subject = TestApi::start().await;
    let reply = subject.expect_put("/v1/catalog/register", WEB, 200, "true").await;
    assert_eq!(reply.header("Content-Type"), Some("application/json"));
    let external = r#"{"Node":"ext","Address":"db.example"}"#;
    subject.expect_put("/v1/catalog/register", external, 200, "true").await;
    subject
}

#[tokio::test]
async fn catalog_responses_match_consul() {
    let subject = with_web().await;
    subject.expect("/v1/catalog/datacenters", 200, r#"["dc1"]"#).await;
    subject.expect("/v1/catalog/nodes", 200, &format!("[{EXTERNAL},{NODE}]")).await;
    subject.expect("/v1/catalog/services", 200, r#"{"web":["Prod","v1"]}"#).await;
    subject
        .expect(
            "/v1/catalog/service/web",
            200,
            r#"[{"ID":"40e4a748-2192-161a-0510-9bf59fe950b5","Node":"n1","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":{"lan":"10.0.0.1"},"NodeMeta":{"rack":"7"},"ServiceKind":"","ServiceID":"w1","ServiceName":"web","ServiceTags":["v1","Prod"],"ServiceAddress":"","ServiceWeights":{"Passing":1,"Warning":1},"ServiceMeta":{"a":"\u003cb\u003e"},"ServicePort":80,"ServiceSocketPath":"","ServiceEnableTagOverride":false,"ServiceProxy":{"Mode":"","MeshGateway":{},"Expose":{}},"ServiceConnect":{},"CreateIndex":1,"ModifyIndex":1}]"#,
        )
        .await;
    let by_name = format!(r#"{{"Node":{NODE},"Services":{{"w1":{SERVICE}}}}}"#);
    subject.expect("/v1/catalog/node/N1", 200, &by_name).await;
    subject.expect("/v1/catalog/node/40e4a748", 200, &by_name).await;
    subject
        .expect("/v1/catalog/node-services/n1", 200, &format!(r#"{{"Node":{NODE},"Services":[{SERVICE}]}}"#))
        .await;
    let capitals = r#"{"Node":"mac","ID":"5B0E1C3A-0000-4000-8000-00000000000A","Address":"10.0.0.9"}"#;
    subject.expect_put("/v1/catalog/register", capitals, 200, "true").await;
    for id in ["5B0E1C3A-0000-4000-8000-00000000000A", "5b0e1c3a"] {
        let found = subject.get(&format!("/v1/catalog/node/{id}")).await.json();
        assert_eq!(found["Node"]["Node"], "mac", "{id}");
    }
    subject.expect("/v1/catalog/node/none", 200, "null").await;
    subject.expect("/v1/catalog/node-services/none", 200, r#"{"Node":null,"Services":null}"#).await;
    subject.expect("/v1/catalog/service/none", 200, "[]").await;
    subject.expect("/v1/catalog/service/", 400, "Missing service name").await;
    subject.expect("/v1/catalog/connect/web", 200, "[]").await;
}

#[tokio::test]
async fn health_responses_match_consul() {
    let subject = with_web().await;
    let row = format!(r#"[{{"Node":{NODE},"Service":{SERVICE},"Checks":[{CHECK}]}}]"#);
    subject.expect("/v1/health/service/web", 200, &row).await;
    subject.expect("/v1/health/service/WEB?passing&tag=prod&tag=V1&node-meta=rack:7", 200, &row).await;
    for none in ["none", "web?tag=v2", "web?node-meta=rack:8", "web?passing=1&tag=x"] {
        subject.expect(&format!("/v1/health/service/{none}"), 200, "[]").await;
    }
    let checks = format!("[{CHECK}]");
    for path in ["node/n1", "checks/web", "state/any", "state/passing", "state/any?node-meta=rack:7"] {
        subject.expect(&format!("/v1/health/{path}"), 200, &checks).await;
    }
    for path in ["node/none", "checks/none", "state/critical", "state/unknown", "connect/web"] {
        subject.expect(&format!("/v1/health/{path}"), 200, "[]").await;
    }
    for (path, text) in [
        ("node/", "Missing node name"),
        ("checks/", "Missing service name"),
        ("service/", "Missing service name"),
        ("state/", "Missing check state"),
        ("service/web?passing=maybe", "Invalid value for ?passing"),
    ] {
        let reply = subject.expect(&format!("/v1/health/{path}"), 400, text).await;
        assert_eq!(reply.header("Content-Type"), Some("text/plain; charset=utf-8"));
    }
}

#[tokio::test]
async fn warning_node_check_excludes_its_services_from_passing_results() {
    let subject = with_web().await;
    let check = r#"{"Node":"n1","SkipNodeUpdate":true,"Check":{"Name":"disk","Status":"warning"}}"#;
    subject.expect_put("/v1/catalog/register", check, 200, "true").await;
    subject.expect("/v1/health/service/web?passing", 200, "[]").await;
    let all = subject.get("/v1/health/service/web?passing=false").await;
    let (node_check, service_check) = (
        all.text().find(r#""CheckID":"disk""#).unwrap(),
        all.text().find(r#""CheckID":"service:w1""#).unwrap(),
    );
    assert!(node_check < service_check, "the node's checks come first: {}", all.text());
    assert_eq!(all.index(), 3, "the service's index moves with the node's checks");
    assert_eq!(
        subject.get("/v1/catalog/services").await.index(),
        1,
        "node checks do not change the service list's index"
    );
}

#[tokio::test]
async fn filters_select_rows_and_invalid_filters_are_rejected() {
    let subject = with_web().await;
    for (path, want) in [
        ("/v1/catalog/services?filter=ServiceName%20matches%20%22%5Ew%22", r#"{"web":["Prod","v1"]}"#),
        ("/v1/catalog/services?filter=ServiceName+==+db", "{}"),
        ("/v1/health/service/web?filter=Checks.Status==critical", "[]"),
        ("/v1/health/state/any?filter=Name==down", "[]"),
        ("/v1/catalog/node-services/none?filter=Port==80", r#"{"Node":null,"Services":null}"#),
    ] {
        subject.expect(path, 200, want).await;
    }
    subject.expect("/v1/catalog/nodes?filter=Node==ext", 200, &format!("[{EXTERNAL}]")).await;
    let text = r#"Failed to create boolean expression evaluator: Selector "Foo" is not valid"#;
    subject.expect("/v1/catalog/nodes?filter=Foo==1", 500, text).await;
}

#[tokio::test]
async fn invalid_registrations_get_the_consul_error_messages() {
    let subject = with_web().await;
    for (body, status, text) in [
        ("", 400, "Request decode failed: EOF"),
        (
            "{bad",
            400,
            "Request decode failed: invalid character 'b' looking for beginning of object key string",
        ),
        (r#"{"Node":"a","Foo":1}"#, 400, r#"Request decode failed: json: unknown field "Foo""#),
        (r#"{"Address":"a"}"#, 500, "Must provide node"),
        (r#"{"Node":"a"}"#, 500, "Must provide address if SkipNodeUpdate is not set"),
        (r#"{"Node":"a","Address":"b","Service":{"ID":"x"}}"#, 500, "Must provide service name with ID"),
        (
            r#"{"Node":"ext","Address":"b","Check":{"Name":"x","ServiceID":"none"}}"#,
            500,
            r#"failed inserting check: Missing service registration on node "ext""#,
        ),
        (
            r#"{"Node":"ext","Address":"b","Check":{"Name":"x","Node":"other"}}"#,
            500,
            r#"check node "other" does not match node "ext""#,
        ),
        (
            r#"{"Node":"ext","Address":"b","Service":{"Service":"x","Address":"0.0.0.0"}}"#,
            500,
            "Invalid service address",
        ),
        (r#"{"Node":"a","Address":"b","Datacenter":"dc9"}"#, 500, "No path to datacenter"),
        (r#"{"Node":"ext","Address":"b","Check":{}}"#, 500, "Must provide CheckID or Name of a check"),
    ] {
        subject.expect_put("/v1/catalog/register", body, status, text).await;
    }
    subject.expect_put("/v1/catalog/deregister", "{}", 500, "Must provide node").await;
    subject.expect_put("/v1/catalog/deregister", r#"{"Node":"none"}"#, 200, "true").await;
    let with_address = r#"{"Node":"none","Address":"10.0.0.9"}"#;
    subject.expect_put("/v1/catalog/deregister", with_address, 200, "true").await;
    let service = r#"{"node":"N1","serviceid":"w1"} and what follows is not read"#;
    subject.expect_put("/v1/catalog/deregister", service, 200, "true").await;
    subject.expect("/v1/catalog/services", 200, "{}").await;
    let node = r#"{"Node":"n1","Address":"10.0.0.1","Datacenter":""}"#;
    subject.expect_put("/v1/catalog/deregister", node, 200, "true").await;
    subject.expect("/v1/catalog/nodes", 200, &format!("[{EXTERNAL}]")).await;
}

#[tokio::test]
async fn catalog_weights_are_defaulted_and_clamped() {
    let subject = with_web().await;
    for (given, stored) in [
        (r#"{"Passing":0,"Warning":0}"#, r#"{"Passing":1,"Warning":1}"#),
        (r#"{"Passing":10,"Warning":0}"#, r#"{"Passing":10,"Warning":0}"#),
        (r#"{"Passing":-1,"Warning":70000}"#, r#"{"Passing":1,"Warning":65535}"#),
        ("null", r#"{"Passing":1,"Warning":1}"#),
    ] {
        let body =
            format!(r#"{{"Node":"ext","Address":"b","Service":{{"Service":"db","Weights":{given}}}}}"#);
        subject.expect_put("/v1/catalog/register", &body, 200, "true").await;
        let shown = subject.get("/v1/catalog/service/db").await;
        assert!(shown.text().contains(&format!(r#""ServiceWeights":{stored}"#)), "{given}: {}", shown.text());
    }
}

#[tokio::test]
async fn empty_metadata_and_check_definitions_are_encoded_as_in_consul() {
    let subject = with_web().await;
    let body = r#"{"Node":"ext","Address":"b","Service":{"Service":"db","Meta":{}},"Check":{"Name":"c","ServiceID":"db",
        "Definition":{"HTTP":"","TCP":"h:1","timeout":"0s","Interval":"90m"}}}"#;
    subject.expect_put("/v1/catalog/register", body, 200, "true").await;
    let shown = subject.get("/v1/health/service/db").await;
    for part in [r#","Meta":{},"Weights":"#, r#","Definition":{"Interval":"1h30m0s","TCP":"h:1"},"#] {
        assert!(shown.text().contains(part), "{part}: {}", shown.text());
    }
}

#[tokio::test]
async fn registration_keeps_its_service_mesh_fields() {
    let subject = with_web().await;
    let proxy = r#"{"Node":"ext","Address":"b","Service":{"Service":"web-proxy","Kind":"connect-proxy",
        "Proxy":{"DestinationServiceName":"web"},"Connect":{},"Locality":{"Region":"r1","Zone":"z1"}}}"#;
    subject.expect_put("/v1/catalog/register", proxy, 200, "true").await;
    let shown = subject.get("/v1/catalog/service/web-proxy").await.json();
    assert_eq!(shown[0]["ServiceKind"], "connect-proxy");
    assert_eq!(shown[0]["ServiceProxy"]["DestinationServiceName"], "web");
    assert_eq!(shown[0]["ServiceProxy"]["Mode"], "");
    assert_eq!(shown[0]["ServiceLocality"]["Zone"], "z1");
}

#[tokio::test]
async fn unknown_peer_returns_empty_results() {
    let subject = with_web().await;
    for (path, nothing) in [
        ("catalog/nodes", "[]"),
        ("catalog/services", "{}"),
        ("catalog/service/web", "[]"),
        ("catalog/node/n1", "null"),
        ("health/service/web", "[]"),
        ("health/state/any", "[]"),
    ] {
        let own = subject.get(&format!("/v1/{path}?peer=")).await;
        assert_ne!(own.text(), nothing, "{path}");
        let theirs = subject.expect(&format!("/v1/{path}?peer=other"), 200, nothing).await;
        assert_eq!(theirs.index(), own.index(), "{path}: a blocking query waits for this index");
    }
}

#[tokio::test]
async fn headers_report_the_freshness_of_a_read() {
    let subject = with_web().await;
    for (query, mode) in [("", "leader"), ("?consistent", "consistent"), ("?stale", "stale")] {
        let reply = subject.get(&format!("/v1/catalog/nodes{query}")).await;
        for (name, value) in [
            ("X-Consul-Index", "2"),
            ("X-Consul-KnownLeader", "true"),
            ("X-Consul-LastContact", "0"),
            ("X-Consul-Effective-Consistency", mode),
            ("X-Consul-Query-Backend", "blocking-query"),
            ("X-Consul-Default-ACL-Policy", "allow"),
            ("Vary", "Accept-Encoding"),
        ] {
            assert_eq!(reply.header(name), Some(value), "{name}");
        }
    }
    assert_eq!(
        subject.consensus.barriers.load(Ordering::Relaxed),
        2,
        "a stale read does not contact the leader"
    );
    let text = "Cannot specify ?stale with ?consistent, conflicting semantics.";
    subject.expect("/v1/catalog/nodes?stale&consistent", 400, text).await;
    *subject.consensus.last_contact.lock() = std::time::Duration::from_secs(9);
    let reply = subject.get("/v1/catalog/nodes?stale&max_stale=5s").await;
    assert_eq!(reply.header("X-Consul-LastContact"), Some("9000"));
    assert_eq!(
        subject.consensus.barriers.load(Ordering::Relaxed),
        3,
        "data older than max_stale triggers a barrier"
    );
}

#[tokio::test]
async fn only_stale_reads_succeed_without_a_leader() {
    let subject = with_web().await;
    subject.consensus.has_leader.store(false, Ordering::Relaxed);
    for path in ["/v1/catalog/nodes", "/v1/health/service/web?consistent", "/v1/kv/a"] {
        let reply = subject.expect(path, 500, "No cluster leader").await;
        assert_eq!(reply.index(), 1);
        assert_eq!(reply.header("X-Consul-KnownLeader"), Some("false"));
        assert_eq!(reply.header("X-Consul-LastContact"), Some("0"));
    }
    subject.expect_put("/v1/catalog/deregister", r#"{"Node":"n1"}"#, 500, "No cluster leader").await;
    let reply = subject.get("/v1/catalog/nodes?stale").await;
    assert_eq!((reply.status, reply.header("X-Consul-KnownLeader")), (200, Some("false")));
    subject.expect("/v1/status/leader", 200, r#""""#).await;
}

#[tokio::test]
async fn rejects_invalid_query_options() {
    let subject = TestApi::start().await;
    for (query, status, text) in [
        ("index=x", 400, "Invalid index"),
        ("index=-1", 400, "Invalid index"),
        ("wait=x", 400, "Invalid wait time"),
        ("dc=dc9", 500, "No path to datacenter"),
        ("dc=dc1&datacenter=dc9", 500, "No path to datacenter"),
        ("ns=x", 400, r#"Invalid query parameter: "ns" - Namespaces are a Consul Enterprise feature"#),
    ] {
        let reply = subject.expect(&format!("/v1/catalog/services?{query}"), status, text).await;
        // The Go client expects the index header on server errors.
        assert_eq!(reply.header("X-Consul-Index"), (status == 500).then_some("1"), "{query}");
    }
    subject.expect("/v1/catalog/services?dc=dc1&token=x&near=_agent&cached", 200, "{}").await;
}

#[tokio::test]
async fn status_returns_the_leader_and_server_addresses() {
    let subject = TestApi::start().await;
    let reply = subject.expect("/v1/status/leader", 200, r#""10.0.0.1:8300""#).await;
    assert_eq!(reply.header("X-Consul-Index"), None);
    subject.expect("/v1/status/peers?dc=dc1", 200, r#"["10.0.0.1:8300"]"#).await;
    subject.expect("/v1/status/peers?dc=dc2", 500, "No path to datacenter").await;
}
