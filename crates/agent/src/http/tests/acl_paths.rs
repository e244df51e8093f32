//! `/v1/acl`, beside what the recorded answers of Consul check.

use std::path::PathBuf;

use corediscover_model::acl::{self, ANONYMOUS, DefaultPolicy, Secret};
use corediscover_model::catalog::Command;
use corediscover_model::protocol;
use corediscover_model::sync::plan_acl;
use serde_json::{Value, json};

use super::blocking::until;
use super::{Settings, Subject};

/// The secret of a management token.
const MANAGEMENT: &str = "99999999-9999-4999-8999-999999999999";

/// An agent of a cluster with ACLs, which denies what no rule allows.
async fn start(management: Option<&str>, data_dir: Option<PathBuf>) -> Subject {
    let acl =
        acl::Settings { enabled: true, default_policy: DefaultPolicy::Deny, ..acl::Settings::default() };
    let settings = Settings { data_dir, ..Settings::default() };
    let subject = Subject::start_from(settings, &[], false, acl).await;
    subject.consensus.apply(&Command::Protocol { number: protocol::CURRENT }).unwrap();
    let management = management.map(Secret::from);
    for command in plan_acl(&subject.replica.snapshot(), management.as_ref(), 7, 1) {
        subject.consensus.apply(&command).unwrap();
    }
    subject
}

#[tokio::test]
async fn an_operator_confirms_in_a_file_that_there_is_to_be_another_first_token() {
    let folder = tempfile::tempdir().unwrap();
    let subject = start(None, Some(folder.path().to_owned())).await;
    let secret = "11111111-aaaa-4111-8111-111111111111";
    let wanted = json!({ "BootstrapSecret": secret }).to_string();
    let first = subject.put("/v1/acl/bootstrap", &wanted).await.json();
    assert_eq!((&first["ID"], &first["SecretID"]), (&json!(secret), &json!(secret)));
    let index = &first["CreateIndex"];
    let over = format!("Permission denied: ACL bootstrap no longer allowed (reset index: {index})");
    subject.expect_put("/v1/acl/bootstrap", "", 403, &over).await;
    let file = folder.path().join("acl-bootstrap-reset");
    corediscover_host::files::write_atomic(&file, b"reset\n", 0o600).unwrap();
    let refused = subject.put("/v1/acl/bootstrap", "").await;
    assert!(refused.text().starts_with(&format!("{over}\nhint: write that index")), "{}", refused.text());
    corediscover_host::files::write_atomic(&file, format!("{index}\n").as_bytes(), 0o600).unwrap();
    let second = subject.put("/v1/acl/bootstrap", "").await.json();
    assert!(!file.exists(), "it confirms one index once");
    let path = format!("/v1/acl/tokens?token={}", second["SecretID"].as_str().unwrap());
    assert_eq!(subject.get(&path).await.json().as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn a_blocking_query_of_policies_is_woken_by_a_new_one() {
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
async fn rules_of_early_releases_are_translated_and_what_came_with_them_is_gone() {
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
        let told = send("GET", &format!("{translate}/{id}"), "").await;
        assert_eq!(told, (status, text.to_owned()), "{id}");
    }
    for (method, path) in [
        ("PUT", "create"),
        ("PUT", "update"),
        ("PUT", "destroy/x"),
        ("PUT", "clone/x"),
        ("GET", "info/x"),
        ("GET", "list"),
    ] {
        let told = send(method, &format!("/v1/acl/{path}"), "").await;
        assert_eq!(
            told,
            (404, "Invalid URL path: not a recognized HTTP API endpoint\n".to_owned()),
            "{path}"
        );
    }
}

#[tokio::test]
async fn whoever_has_a_token_can_ask_what_it_may_do() {
    let subject = start(Some(MANAGEMENT), None).await;
    let path = "/v1/internal/acl/authorize";
    let asked = json!([{ "Resource": "key", "Segment": "a", "Access": "write" }, { "Resource": "acl", "Access": "read" }]);
    for (token, allow) in [(MANAGEMENT, true), ("", false)] {
        let path = format!("{path}?token={token}");
        let answer = subject.connect().await.send("POST", &path, &asked.to_string()).await.json();
        let wanted = json!([
            { "Resource": "key", "Segment": "a", "Access": "write", "Allow": allow },
            { "Resource": "acl", "Access": "read", "Allow": allow },
        ]);
        assert_eq!(answer, wanted, "{token:?}");
    }
    let many = Value::from(vec![asked[0].clone(); 65]);
    let refused = subject.connect().await.send("POST", path, &many.to_string()).await;
    assert_eq!(
        (refused.status, refused.text()),
        (400, "Refusing to process more than 64 authorizations at once")
    );
}

#[tokio::test]
async fn a_templated_policy_gives_what_its_preview_shows() {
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
async fn repeating_a_node_without_a_token_adds_nothing_to_the_log() {
    let subject = start(Some(MANAGEMENT), None).await;
    let node = |address: &str| json!({"Node": "n9", "Address": address}).to_string();
    let path = "/v1/catalog/register";
    subject.expect_put(&format!("{path}?token={MANAGEMENT}"), &node("10.0.0.9"), 200, "true").await;
    let index = subject.replica.load().index();
    subject.expect_put(path, &node("10.0.0.9"), 200, "true").await;
    assert_eq!(subject.put(path, &node("10.0.0.10")).await.status, 403);
    assert_eq!(subject.replica.load().index(), index);
}
