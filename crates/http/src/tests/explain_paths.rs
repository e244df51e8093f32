//! Tests of `/v1/agent/explain`.

use std::sync::atomic::Ordering;

use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{self, DefaultPolicy};
use corediscover_catalog::state::Command;
use corediscover_catalog::sync::plan_acl;
use serde_json::{Value, json};

use super::{Settings, TestApi};

async fn explained(subject: &TestApi, path: &str) -> Value {
    let reply = subject.get(path).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    serde_json::from_slice(&reply.body).unwrap()
}

#[tokio::test]
async fn explains_a_name_with_and_without_a_leader() {
    let subject = TestApi::start().await;
    let web = r#"{"Node":"n2","Address":"10.0.0.2","Service":{"Service":"web","Port":80},
        "Check":{"Name":"up","Status":"critical","ServiceID":"web","Output":"refused"}}"#;
    subject.expect_put("/v1/catalog/register", web, 200, "true").await;
    let found = explained(&subject, "/v1/agent/explain/web.service.consul?type=A").await;
    assert_eq!(found["Summary"], "`web`: 0 of 1 instance in DNS");
    assert_eq!((&found["DNS"]["Type"], &found["DNS"]["Code"]), (&"A".into(), &"NXDOMAIN".into()));
    let chain = &found["Chains"][0];
    assert_eq!((&chain["Node"], &chain["InDNS"]), (&"n2".into(), &false.into()));
    let check = &chain["Links"][1];
    assert_eq!((&check["Step"], &check["State"]), (&"check".into(), &"missing".into()));
    assert_eq!(check["Output"], "refused");

    subject.consensus.has_leader.store(false, Ordering::Relaxed);
    let found = explained(&subject, "/v1/agent/explain/").await;
    assert_eq!(found["Summary"], "not in DNS: 1 of 1 instance");
    let replica = &found["Chains"][0]["Links"][3];
    assert_eq!((&replica["Step"], &replica["State"]), (&"replica".into(), &"doubtful".into()));
}

#[tokio::test]
async fn rejects_an_unknown_record_type_and_another_datacenter() {
    let subject = TestApi::start().await;
    let reply = subject.get("/v1/agent/explain/web?type=%3Cb%3E").await;
    assert_eq!((reply.status, reply.header("Content-Type")), (400, Some("text/plain; charset=utf-8")));
    subject.expect("/v1/agent/explain/web?dc=dc9", 500, "No path to datacenter").await;
}

#[tokio::test]
async fn reports_when_acls_filter_the_explanation() {
    const MANAGEMENT: &str = "99999999-9999-4999-8999-999999999999";
    const READER: &str = "aaaaaaaa-2222-4222-8222-222222222222";
    let acls =
        acl::Settings { enabled: true, default_policy: DefaultPolicy::Deny, ..acl::Settings::default() };
    let subject = TestApi::start_from(Settings::default(), &[], false, acls).await;
    subject.consensus.apply(&Command::Protocol { number: protocol::CURRENT }).unwrap();
    for command in plan_acl(&subject.replica.snapshot(), Some(&Secret::from(MANAGEMENT)), 7, 1) {
        subject.consensus.apply(&command).unwrap();
    }
    let rules = r#"node_prefix "" { policy = "read" }"#;
    for (path, body) in [
        ("acl/policy", json!({ "Name": "nodes", "Rules": rules })),
        ("acl/token", json!({ "SecretID": READER, "Policies": [{ "Name": "nodes" }] })),
        ("catalog/register", json!({ "Node": "n2", "Address": "10.0.0.2", "Service": { "Service": "db" } })),
    ] {
        let reply = subject.put(&format!("/v1/{path}?token={MANAGEMENT}"), &body.to_string()).await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    }
    for (token, kind, is_filtered) in [(MANAGEMENT, "service", None), (READER, "nothing", Some("true"))] {
        let reply = subject.get(&format!("/v1/agent/explain/db?token={token}")).await;
        assert_eq!(reply.header("X-Consul-Results-Filtered-By-ACLs"), is_filtered, "{kind}");
        let found: Value = serde_json::from_slice(&reply.body).unwrap();
        assert_eq!(found["Kind"], kind);
    }
}
