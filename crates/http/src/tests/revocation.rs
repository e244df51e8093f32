//! Tests of requests whose token changes, mostly at an agent whose replica has not received the change yet.

use std::sync::atomic::Ordering;

use corediscover_catalog::state::tables::acl::{AclPolicies, AclPolicyCommand, AclTokenCommand, Policy};
use corediscover_catalog::state::{Command, TableCommand};

use super::TestApi;
use super::blocking::until;
use super::permissions::READER;

const RULES: &str = r#"
    key_prefix "" { policy = "write" }
    node_prefix "" { policy = "write" }
    service_prefix "" { policy = "write" }
    event_prefix "" { policy = "write" }
    agent_prefix "" { policy = "read" }"#;
const NODE: &str = r#"{"Node": "kept", "Address": "10.0.0.9"}"#;
/// One request of each kind: forwarded or local, write or read.
const REQUESTS: [(&str, &str, &str); 7] = [
    ("PUT", "/v1/kv/kept", "new"),
    ("DELETE", "/v1/kv/kept", ""),
    ("PUT", "/v1/catalog/register", r#"{"Node": "kept", "Address": "10.0.0.8"}"#),
    ("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#),
    ("PUT", "/v1/event/fire/deploy", ""),
    ("GET", "/v1/kv/kept", ""),
    ("GET", "/v1/agent/version", ""),
];

/// Starts an API that has cached the token [`READER`] with these rules.
async fn start(rules: &str) -> TestApi {
    let subject = TestApi::guarded().await;
    subject.manage("PUT", "/v1/kv/kept", "old").await;
    subject.manage("PUT", "/v1/catalog/register", NODE).await;
    subject.grant(rules);
    assert_eq!(subject.send_as(READER.0, "GET", "/v1/catalog/nodes", "").await.status, 200);
    subject
}

async fn lagging(rules: &str) -> TestApi {
    let subject = start(rules).await;
    subject.consensus.lags.store(true, Ordering::Relaxed);
    subject
}

fn set_rules(subject: &TestApi, rules: &str) {
    let policy = subject.replica.load().table::<AclPolicies>().named("reader").unwrap().clone();
    let update = AclPolicyCommand::Update(Box::new(Policy { rules: rules.to_owned(), ..policy }));
    subject.consensus.apply(&Command::Table(TableCommand::AclPolicies(update))).unwrap();
}

#[tokio::test]
async fn lagging_agent_refuses_a_deleted_token() {
    for (method, path, body) in REQUESTS.into_iter().chain([("GET", "/v1/catalog/nodes", "")]) {
        let subject = lagging(RULES).await;
        let delete = AclTokenCommand::Delete { accessor_id: READER.1.to_owned() };
        subject.consensus.apply(&Command::Table(TableCommand::AclTokens(delete))).unwrap();
        let reply = subject.send_as(READER.0, method, path, body).await;
        assert_eq!((reply.status, reply.text()), (403, "ACL not found"), "{method} {path}");
        assert_eq!(subject.manage("GET", "/v1/kv/kept?raw", "").await.text(), "old");
        assert_eq!(subject.manage("GET", "/v1/agent/services", "").await.text(), "{}");
    }
}

#[tokio::test]
async fn lagging_agent_applies_the_current_rules() {
    let (same, more) = (format!("{RULES}\n"), format!("{RULES}\noperator = \"read\""));
    for (before, after, status) in
        [(RULES, "", 403), ("", RULES, 200), (RULES, &*same, 200), (RULES, &*more, 200)]
    {
        for (method, path, body) in REQUESTS {
            let subject = lagging(before).await;
            set_rules(&subject, after);
            let reply = subject.send_as(READER.0, method, path, body).await;
            assert_eq!(reply.status, status, "{method} {path} with {after:?}: {}", reply.text());
        }
    }
}

#[tokio::test]
async fn token_check_adds_no_round_trip_to_forwarded_requests() {
    let subject = start(RULES).await;
    for (method, path, barriers) in [
        ("PUT", "/v1/kv/kept", 0),
        ("GET", "/v1/kv/kept", 1),
        ("GET", "/v1/catalog/nodes", 1),
        ("GET", "/v1/catalog/nodes?stale", 0),
    ] {
        subject.consensus.barriers.store(0, Ordering::Relaxed);
        assert_eq!(subject.send_as(READER.0, method, path, "").await.status, 200);
        assert_eq!(subject.consensus.barriers.load(Ordering::Relaxed), barriers, "{method} {path}");
    }
}

#[tokio::test]
async fn blocking_query_returns_a_higher_index_when_its_permissions_change() {
    for path in ["/v1/catalog/nodes?stale", "/v1/kv/?keys", "/v1/config/service-defaults?stale"] {
        let subject = start("").await;
        subject.manage("PUT", "/v1/config", r#"{"Kind": "service-defaults", "Name": "kept"}"#).await;
        let mut index = subject.send_as(READER.0, "GET", path, "").await.index();
        for rules in [RULES, ""] {
            let path = format!("{path}&index={index}");
            let change = async {
                until("the query waits", || subject.replica.watched_topics() > 0).await;
                set_rules(&subject, rules);
            };
            let (woken, ()) = tokio::join!(subject.send_as(READER.0, "GET", &path, ""), change);
            assert!(woken.index() > index, "{path}");
            assert_eq!(woken.text().contains("kept"), rules == RULES, "{path}");
            index = woken.index();
            let late = subject.send_as(READER.0, "GET", &path, "").await;
            assert_eq!((late.index(), late.text()), (index, woken.text()), "a query after the change");
        }
    }
}
