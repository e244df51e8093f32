//! Tests that ACLs cannot be bypassed through a blocking query, another spelling of a name, or an id.

use std::sync::atomic::Ordering;

use corediscover_catalog::state::tables::acl::{AclPolicyCommand, AclTokenCommand};
use corediscover_catalog::state::{Command, TableCommand};
use serde_json::Value;

use super::blocking::until;
use super::permissions::{FILTERED, MANAGEMENT, READER, policy};
use super::{Reply, TestApi};

const REGISTER: &str = "/v1/catalog/register";
/// The id of the node `db1`.
const ID: &str = "ffffffff-1111-4111-8111-111111111111";

impl TestApi {
    /// Returns the response to a blocking query by [`READER`] when `change` is applied during the wait.
    async fn response_after(&self, path: &str, change: TableCommand) -> (u16, String) {
        let index = self.send_as(READER.0, "GET", path, "").await.index();
        let blocked = format!("{path}?index={index}&wait=60s");
        let changing = async {
            until("the query waits", || self.replica.watched_topics() > 0).await;
            self.consensus.apply(&Command::Table(change)).unwrap();
            self.manage("PUT", "/v1/kv/web", "new").await;
        };
        let (reply, ()) = tokio::join!(self.send_as(READER.0, "GET", &blocked, ""), changing);
        (reply.status, reply.text().to_owned())
    }

    pub(super) async fn ask_to_reboot(&self, token: &str, id: &str) -> Reply {
        let body = format!(r#"{{"client_params":{{"group":"default","id":"{id}"}}}}"#);
        let head = format!(
            "POST /v1/pre-reboot?token={token} HTTP/1.1\r\nHost: test\r\nfleet-lock-protocol: true\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let mut client = self.connect().await;
        client.write(&(head + &body)).await;
        client.read(false).await
    }
}

#[tokio::test]
async fn token_revoked_during_a_blocking_query_gets_403() {
    for path in ["/v1/acl/tokens", "/v1/kv/web"] {
        let subject = TestApi::guarded().await;
        subject.manage("PUT", "/v1/kv/web", "old").await;
        subject.grant("acl = \"write\"\nkey \"web\" { policy = \"read\" }");
        let revoke = AclTokenCommand::Delete { accessor_id: READER.1.to_owned() };
        let response = subject.response_after(path, TableCommand::AclTokens(revoke)).await;
        assert_eq!(response, (403, "ACL not found".to_owned()), "{path}");
    }
}

#[tokio::test]
async fn blocking_query_applies_policy_changes_made_during_the_wait() {
    let subject = TestApi::guarded().await;
    subject.manage("PUT", "/v1/kv/web", "old").await;
    subject.grant("key \"web\" { policy = \"read\" }");
    let less = AclPolicyCommand::Update(Box::new(policy("key \"web\" { policy = \"deny\" }")));
    let (status, text) = subject.response_after("/v1/kv/web", TableCommand::AclPolicies(less)).await;
    assert!(status == 403 && text.contains("lacks permission 'key:read' on \"web\""), "{status} {text}");
}

#[tokio::test]
async fn node_acl_is_not_bypassed_by_case_or_node_id() {
    let subject = TestApi::guarded().await;
    let node = format!(r#"{{"Node":"db1","ID":"{ID}","Address":"10.0.0.1","Service":{{"Service":"db"}}}}"#);
    subject.manage("PUT", REGISTER, &node).await;
    subject.grant(
        "node_prefix \"\" { policy = \"write\" }\nnode \"db1\" { policy = \"read\" }\n\
         session_prefix \"\" { policy = \"write\" }\nsession \"db1\" { policy = \"read\" }",
    );
    let same_id = format!(r#"{{"Node":"mine","ID":"{ID}","Address":"10.0.0.2"}}"#);
    let same_id_in_txn = format!(r#"[{{"Node":{{"Verb":"set","Node":{same_id}}}}}]"#);
    let before = subject.state();
    for (path, body) in [
        (REGISTER, r#"{"Node":"DB1","Address":"10.0.0.2"}"#),
        (REGISTER, r#"{"Node":"DB1","SkipNodeUpdate":true,"Check":{"Name":"up","Status":"critical"}}"#),
        (REGISTER, same_id.as_str()),
        ("/v1/catalog/deregister", r#"{"Node":"DB1"}"#),
        ("/v1/session/create", r#"{"Node":"DB1"}"#),
        ("/v1/txn", r#"[{"Node":{"Verb":"delete","Node":{"Node":"DB1"}}}]"#),
        ("/v1/txn", same_id_in_txn.as_str()),
    ] {
        let reply = subject.send_as(READER.0, "PUT", path, body).await;
        assert!(
            reply.text().contains("lacks permission"),
            "{path} {body}: {} {}",
            reply.status,
            reply.text()
        );
        assert!(subject.state() == before, "{path} {body}");
    }
    // Writes to the caller's own node still work.
    let own = r#"{"Node":"mine","Address":"10.0.0.2"}"#;
    assert_eq!(subject.send_as(READER.0, "PUT", REGISTER, own).await.status, 200);
}

#[tokio::test]
async fn acls_protect_objects_missing_from_a_lagging_replica() {
    let subject = TestApi::guarded().await;
    let alive = r#"{"CheckID":"serfHealth","Name":"alive","Status":"passing"}"#;
    let node = |service: &str| {
        let service = format!(r#"{{"ID":"1","Service":"{service}"}}"#);
        format!(r#"{{"Node":"db1","Address":"10.0.0.1","Check":{alive},"Service":{service}}}"#)
    };
    let machine = format!(r#"{{"Node":"db1","Address":"10.0.0.1","Check":{alive}}}"#);
    subject.manage("PUT", REGISTER, &machine).await;
    subject.grant(
        "service \"other\" { policy = \"write\" }\nsession \"other\" { policy = \"write\" }\n\
         query \"other\" { policy = \"write\" }",
    );
    // Put the token into the agent's cache.
    subject.send_as(READER.0, "GET", "/v1/session/list", "").await;
    for (method, create, body, change) in [
        ("PUT", "/v1/session/create", r#"{"Node":"db1"}"#, "/v1/session/destroy/"),
        ("POST", "/v1/query", r#"{"Name":"db","Service":{"Service":"db"}}"#, "/v1/query/"),
    ] {
        subject.consensus.lags.store(true, Ordering::Relaxed);
        let created = subject.manage(method, create, body).await;
        let created: Value = serde_json::from_slice(&created.body).unwrap();
        let path = format!("{change}{}", created["ID"].as_str().unwrap());
        let other = r#"{"Name":"other","Service":{"Service":"db"}}"#;
        let reply = subject.send_as(READER.0, "PUT", &path, other).await;
        assert!(reply.status == 403 && reply.text().contains("lacks permission"), "{path}: {}", reply.text());
        subject.consensus.lags.store(false, Ordering::Relaxed);
    }
    subject.consensus.lags.store(true, Ordering::Relaxed);
    subject.manage("PUT", REGISTER, &node("db")).await;
    let reply = subject.send_as(READER.0, "PUT", REGISTER, &node("other")).await;
    assert!(reply.text().ends_with("lacks permission 'service:write'"), "{}", reply.text());
}

#[tokio::test]
async fn anonymous_caller_does_not_learn_which_machine_is_rebooting() {
    let subject = TestApi::guarded().await;
    subject.manage("PUT", REGISTER, r#"{"Node":"db1","Address":"10.0.0.1"}"#).await;
    assert_eq!(subject.ask_to_reboot(MANAGEMENT, "db1").await.status, 200);
    let response = subject.ask_to_reboot("", "unknown").await;
    assert!(
        response.status == 403 && !response.text().contains("db1"),
        "{} {}",
        response.status,
        response.text()
    );
}

#[tokio::test]
async fn check_list_is_marked_filtered_only_if_a_check_is_hidden() {
    let subject = TestApi::guarded().await;
    subject.grant("node \"a\" { policy = \"read\" }");
    for (node, status) in [("a", "passing"), ("b", "critical")] {
        let body = format!(
            r#"{{"Node":"{node}","Address":"10.0.0.1","Check":{{"Name":"up","Status":"{status}"}}}}"#
        );
        subject.manage("PUT", REGISTER, &body).await;
    }
    for (path, filtered) in [
        ("/v1/health/node/a", None),
        ("/v1/health/node/b", Some("true")),
        ("/v1/health/state/passing", None),
        ("/v1/health/state/critical", Some("true")),
        ("/v1/health/state/any", Some("true")),
    ] {
        let reply = subject.send_as(READER.0, "GET", path, "").await;
        assert_eq!((reply.status, reply.header(FILTERED)), (200, filtered), "{path}");
    }
}
