//! The audit lists exactly the requests whose responses change in security mode `on`.

use corediscover_catalog::acl::{DefaultPolicy, SecurityMode};

use super::blocking::until;
use super::permissions::{Ids, MANAGEMENT, READER, body, target};
use super::{Reply, TestApi};
use crate::{Permission, routes};

const NOT_COMPARED: [&str; 6] = [
    // They stop the agent, or change its role.
    "/v1/agent/leave",
    "/v1/agent/leave/prepare",
    // They are refused and listed in both modes.
    "/v1/snapshot",
    "/v1/operator/import",
    // They only describe the caller's permissions.
    "/v1/internal/acl/authorize",
    "/v1/acl/explain/self",
];
/// Requests that need other permissions than the usual request to their route.
const VARIANTS: [(&str, &str, &str); 13] = [
    ("GET", "/v1/kv/?recurse", ""),
    ("GET", "/v1/kv/?keys&separator=/", ""),
    ("GET", "/v1/kv/kept/?recurse", ""),
    ("GET", "/v1/event/list?name=kept", ""),
    ("GET", "/v1/config/service-defaults", ""),
    ("DELETE", "/v1/kv/?recurse", ""),
    ("POST", "/v1/query", r#"{"Service":{"Service":"kept"}}"#),
    ("PUT", "/v1/txn", r#"[{"KV":{"Verb":"get-tree","Key":""}}]"#),
    ("PUT", "/v1/txn", r#"[{"KV":{"Verb":"get","Key":"kept/key"}}]"#),
    ("PUT", "/v1/catalog/register", r#"{"Node":"kept","Address":"10.9.9.9"}"#),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"kept","ServiceID":"kept"}"#),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"kept","CheckID":"kept"}"#),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"kept","CheckID":"serfHealth"}"#),
];
const NAMED_KINDS: [&str; 6] = ["event", "key", "node", "query", "service", "session"];

async fn seeded(rules: &str) -> (TestApi, Ids) {
    let subject = TestApi::with_acls(DefaultPolicy::Allow).await;
    subject.grant(rules);
    let ids = subject.seed().await;
    (subject, ids)
}

fn writes(kinds: &[&str], prefix: &str) -> String {
    kinds.iter().map(|kind| format!("{kind}_prefix {prefix:?} {{ policy = \"write\" }}\n")).collect()
}

fn needs(subject: &TestApi) -> Vec<String> {
    let requests = subject.acl.audit_report().requests;
    requests.iter().map(|request| format!("{} {}", request.count, request.needs())).collect()
}

fn is_refused(reply: &Reply) -> bool {
    reply.status == 403 || String::from_utf8_lossy(&reply.body).contains("lacks permission")
}

async fn assert_audit_predicts_mode_on(token: &str, rules: &str) {
    let usual = routes().filter(|route| !NOT_COMPARED.contains(&route.path)).map(|route| {
        let is_read = route.method == "GET";
        let filters = is_read && matches!(route.permission, Permission::Visible | Permission::PerItem);
        (route.method, route.path, if is_read { "" } else { body(route.path) }, filters)
    });
    let variants =
        VARIANTS.map(|(method, path, sent)| (method, path, sent, method == "GET" || path == "/v1/txn"));
    let mut wrong = Vec::new();
    let (mut subject, mut ids) = seeded(rules).await;
    for (method, path, sent, filters) in usual.chain(variants) {
        let (mut replies, mut listed) = (Vec::new(), Vec::new());
        for mode in [SecurityMode::On, SecurityMode::Audit] {
            let before = subject.state();
            subject.acl.force_mode(mode);
            replies.push(subject.send_as(token, method, &target(path, &ids), sent).await);
            listed = needs(&subject);
            if subject.state() != before {
                subject.stop.cancel();
                (subject, ids) = seeded(rules).await;
            }
        }
        let (on, audit) = (&replies[0], &replies[1]);
        let changes = !is_refused(audit) && (is_refused(on) || (filters && on.body != audit.body));
        if changes == listed.is_empty() {
            wrong.push(format!(
                "{method} {path} {sent}: {} in audit, {} in on, {listed:?}",
                audit.status, on.status
            ));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn audit_predicts_mode_on_without_a_token() {
    assert_audit_predicts_mode_on("", "").await;
}

#[tokio::test]
async fn audit_predicts_mode_on_for_a_token_without_rules() {
    assert_audit_predicts_mode_on(READER.0, "").await;
}

#[tokio::test]
async fn audit_predicts_mode_on_for_rules_that_match_the_data() {
    assert_audit_predicts_mode_on(READER.0, &(writes(&NAMED_KINDS, "kept") + "keyring = \"write\"")).await;
}

#[tokio::test]
async fn audit_predicts_mode_on_for_rules_that_match_other_names() {
    assert_audit_predicts_mode_on(READER.0, &writes(&NAMED_KINDS, "other")).await;
}

#[tokio::test]
async fn audit_predicts_mode_on_for_a_token_without_node_rules() {
    assert_audit_predicts_mode_on(READER.0, &writes(&["service"], "")).await;
}

#[tokio::test]
async fn reboot_lock_is_listed_only_without_a_token() {
    for (token, listed) in [("", &[r#"1 node:write on "n1""#][..]), (MANAGEMENT, &[])] {
        let subject = TestApi::with_acls(DefaultPolicy::Allow).await;
        subject.manage("PUT", "/v1/catalog/register", r#"{"Node":"n1","Address":"10.0.0.1"}"#).await;
        subject.acl.force_mode(SecurityMode::Audit);
        assert_eq!(subject.ask_to_reboot(token, "n1").await.status, 200);
        assert_eq!(needs(&subject), listed);
    }
}

#[tokio::test]
async fn watch_on_an_empty_prefix_is_listed_when_the_audit_begins_and_after_it_is_cleared() {
    let subject = TestApi::with_acls(DefaultPolicy::Allow).await;
    let watching = async {
        let mut index = 1;
        loop {
            index = subject.get(&format!("/v1/kv/app/?recurse&index={index}&wait=10m")).await.index();
        }
    };
    let auditing = async {
        let is_listed = || needs(&subject).concat().ends_with(r#"key:read on "app/*""#);
        until("the query waits", || subject.replica.watched_topics() > 0).await;
        std::assert_matches!(needs(&subject)[..], []);
        subject.acl.force_mode(SecurityMode::Audit);
        until("the query is listed", is_listed).await;
        subject.manage("DELETE", "/v1/agent/audit", "").await;
        until("the query is listed again", is_listed).await;
    };
    tokio::select! {
        () = watching => {}
        () = auditing => {}
    }
}
