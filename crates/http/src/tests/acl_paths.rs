//! Tests of `/v1/acl` behaviour that the recorded Consul responses do not cover.

use std::path::PathBuf;

use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{self, ANONYMOUS, DefaultPolicy};
use corediscover_catalog::state::Command;
use corediscover_catalog::sync::plan_acl;
use serde_json::{Value, json};

use super::blocking::until;
use super::{Settings, TestApi};

/// The secret of a management token.
const MANAGEMENT: &str = "99999999-9999-4999-8999-999999999999";

/// Starts an agent with ACLs enabled and a default policy of deny.
async fn start(management: Option<&str>, data_dir: Option<PathBuf>) -> TestApi {
    let acl =
        acl::Settings { enabled: true, default_policy: DefaultPolicy::Deny, ..acl::Settings::default() };
    let settings = Settings { data_dir, ..Settings::default() };
    let subject = TestApi::start_from(settings, &[], false, acl).await;
    subject.consensus.apply(&Command::Protocol { number: protocol::CURRENT }).unwrap();
    let management = management.map(Secret::from);
    for command in plan_acl(&subject.replica.snapshot(), management.as_ref(), 7, 1) {
        subject.consensus.apply(&command).unwrap();
    }
    subject
}

#[tokio::test]
async fn reset_file_allows_another_acl_bootstrap() {
    let dir = tempfile::tempdir().unwrap();
    let subject = start(None, Some(dir.path().to_owned())).await;
    let secret = "11111111-aaaa-4111-8111-111111111111";
    let wanted = json!({ "BootstrapSecret": secret }).to_string();
    let first = subject.put("/v1/acl/bootstrap", &wanted).await.json();
    assert_eq!((&first["ID"], &first["SecretID"]), (&json!(secret), &json!(secret)));
    let index = &first["CreateIndex"];
    let over = format!("Permission denied: ACL bootstrap no longer allowed (reset index: {index})");
    subject.expect_put("/v1/acl/bootstrap", "", 403, &over).await;
    let file = dir.path().join("acl-bootstrap-reset");
    corediscover_host::files::write_atomic(&file, b"reset\n", 0o600).unwrap();
    let refused = subject.put("/v1/acl/bootstrap", "").await;
    assert!(
        refused.text().starts_with(&format!("{over}\nhint: write only the reset index")),
        "{}",
        refused.text()
    );
    corediscover_host::files::write_atomic(&file, format!("{index}\n").as_bytes(), 0o600).unwrap();
    let second = subject.put("/v1/acl/bootstrap", "").await.json();
    assert!(!file.exists(), "the reset file is removed after use");
    let path = format!("/v1/acl/tokens?token={}", second["SecretID"].as_str().unwrap());
    assert_eq!(subject.get(&path).await.json().as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn new_policy_wakes_a_blocking_query_on_policies() {
    let subject = start(Some(MANAGEMENT), None).await;
    let path = format!("/v1/acl/policies?token={MANAGEMENT}");
    let index = subject.get(&path).await.index();
    let blocking = format!("{path}&index={index}&wait=60s");
    let waiting = subject.get(&blocking);
    let writing = async {
        until("the query waits", || subject.replica.watched_topics() > 0).await;
        let body = json!({ "Name": "p" }).to_string();
        subject.put(&format!("/v1/acl/policy?token={MANAGEMENT}"), &body).await.json()
    };
    let (found, written) = tokio::join!(waiting, writing);
    assert_eq!(found.json().as_array().unwrap().len(), 3);
    assert_eq!(json!(found.index()), written["ModifyIndex"]);
}

#[tokio::test]
async fn translates_legacy_rules_and_has_no_legacy_token_endpoints() {
    let subject = start(Some(MANAGEMENT), None).await;
    let send = async |method: &str, path: &str, body: &str| {
        let path = format!("{path}?token={MANAGEMENT}");
        let reply = subject.connect().await.send(method, &path, body).await;
        (reply.status, reply.text().to_owned())
    };
    let translate = "/v1/acl/rules/translate";
    let new = "key_prefix \"a\" {\n  policy = \"read\"\n}".to_owned();
    assert_eq!(send("POST", translate, "key \"a\" { policy = \"read\" }").await, (200, new));
    let wrong = send("POST", translate, "key \"a\" { policy = \"x\" }").await;
    assert!(wrong.0 == 400 && wrong.1.starts_with("Failed to parse ACL rules: line 1"), "{wrong:?}");
    for (id, status, text) in [
        ("x", 500, "failed acl token lookup: index error: UUID must be 36 characters"),
        (ANONYMOUS, 500, "The specified token does not have any rules to translate"),
        (MANAGEMENT, 403, "ACL not found"),
    ] {
        let response = send("GET", &format!("{translate}/{id}"), "").await;
        assert_eq!(response, (status, text.to_owned()), "{id}");
    }
    for (method, path) in [
        ("PUT", "create"),
        ("PUT", "update"),
        ("PUT", "destroy/x"),
        ("PUT", "clone/x"),
        ("GET", "info/x"),
        ("GET", "list"),
    ] {
        let response = send(method, &format!("/v1/acl/{path}"), "").await;
        assert_eq!(
            response,
            (404, "Invalid URL path: not a recognized HTTP API endpoint\n".to_owned()),
            "{path}"
        );
    }
}

#[tokio::test]
async fn authorize_reports_the_permissions_of_any_token() {
    let subject = start(Some(MANAGEMENT), None).await;
    let path = "/v1/internal/acl/authorize";
    let requested = json!([{ "Resource": "key", "Segment": "a", "Access": "write" }, { "Resource": "acl", "Access": "read" }]);
    for (token, allow) in [(MANAGEMENT, true), ("", false)] {
        let path = format!("{path}?token={token}");
        let response = subject.connect().await.send("POST", &path, &requested.to_string()).await.json();
        let wanted = json!([
            { "Resource": "key", "Segment": "a", "Access": "write", "Allow": allow },
            { "Resource": "acl", "Access": "read", "Allow": allow },
        ]);
        assert_eq!(response, wanted, "{token:?}");
    }
    let many = Value::from(vec![requested[0].clone(); 65]);
    let refused = subject.connect().await.send("POST", path, &many.to_string()).await;
    assert_eq!(
        (refused.status, refused.text()),
        (400, "Refusing to process more than 64 authorizations at once")
    );
}

#[tokio::test]
async fn templated_policy_grants_the_rules_in_its_preview() {
    let subject = start(Some(MANAGEMENT), None).await;
    let with_token = |path: &str| format!("/v1/acl/{path}?token={MANAGEMENT}");
    let all = subject.get(&with_token("templated-policies")).await.json();
    assert_eq!(all["builtin/service"]["TemplateName"], "builtin/service");
    let path = with_token("templated-policy/preview/builtin/service");
    let preview = subject.connect().await.send("POST", &path, r#"{"Name": "web"}"#).await.json();
    assert!(preview["Rules"].as_str().unwrap().contains("service \"web\" {\n\tpolicy = \"write\""));
    let token = json!({
        "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}]
    });
    let token = subject.put(&with_token("token"), &token.to_string()).await.json();
    let secret = token["SecretID"].as_str().unwrap();
    let register = |service: &str| {
        json!({"Node": "n9", "Address": "10.0.0.9", "SkipNodeUpdate": true, "Service": {"Service": service}})
            .to_string()
    };
    let node = json!({"Node": "n9", "Address": "10.0.0.9"}).to_string();
    subject.expect_put(&format!("/v1/catalog/register?token={MANAGEMENT}"), &node, 200, "true").await;
    let path = format!("/v1/catalog/register?token={secret}");
    subject.expect_put(&path, &register("web"), 200, "true").await;
    assert_eq!(subject.put(&path, &register("db")).await.status, 403);
}

#[tokio::test]
async fn repeated_node_registration_without_a_token_appends_nothing_to_the_log() {
    let subject = start(Some(MANAGEMENT), None).await;
    let node = |address: &str| json!({"Node": "n9", "Address": address}).to_string();
    let path = "/v1/catalog/register";
    subject.expect_put(&format!("{path}?token={MANAGEMENT}"), &node("10.0.0.9"), 200, "true").await;
    let index = subject.replica.load().index();
    subject.expect_put(path, &node("10.0.0.9"), 200, "true").await;
    assert_eq!(subject.put(path, &node("10.0.0.10")).await.status, 403);
    assert_eq!(subject.replica.load().index(), index);
}
