//! Tests of `/v1/session` and of locks in `/v1/kv`.

use super::TestApi;

const UNKNOWN: &str = "cccccccc-1111-4111-8111-111111111111";
/// Not a UUID, but Consul still looks it up.
const WITHOUT_HYPHENS: &str = "111111111111111111111111111111111111";

impl TestApi {
    /// Starts an API with this agent's node in the catalog, which sessions require.
    async fn with_node() -> Self {
        let subject = Self::start().await;
        let node =
            r#"{"Node":"n1","Address":"10.0.0.1","Check":{"CheckID":"serfHealth","Status":"passing"}}"#;
        subject.expect_put("/v1/catalog/register", node, 200, "true").await;
        subject
    }

    /// Creates a session and returns its id.
    async fn session(&self, body: &str) -> String {
        let reply = self.put("/v1/session/create", body).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.text().strip_prefix(r#"{"ID":""#).unwrap().strip_suffix(r#""}"#).unwrap().to_owned()
    }
}

#[tokio::test]
async fn a_session_is_shown_renewed_and_destroyed() {
    let subject = TestApi::with_node().await;
    subject.expect("/v1/session/list", 200, "[]").await;
    let id = subject.session(r#"{"Name":"x","TTL":"10s"}"#).await;
    let row = format!(
        r#"[{{"ID":"{id}","Name":"x","Node":"n1","LockDelay":15000000000,"Behavior":"release","TTL":"10s","NodeChecks":["serfHealth"],"ServiceChecks":null,"CreateIndex":3,"ModifyIndex":3}}]"#
    );
    for path in ["list", "node/N1", &format!("info/{id}")] {
        assert_eq!(subject.expect(&format!("/v1/session/{path}"), 200, &row).await.index(), 3);
    }
    subject.expect("/v1/session/node/other", 200, "[]").await;
    subject.expect_put(&format!("/v1/session/renew/{id}"), "", 200, &row).await;
    subject.expect_put(&format!("/v1/session/destroy/{id}"), "", 200, "true").await;
    subject.expect_put(&format!("/v1/session/destroy/{id}"), "", 200, "true").await;
    subject.expect(&format!("/v1/session/info/{id}"), 200, "[]").await;
    let gone = format!("Session id '{id}' not found");
    subject.expect_put(&format!("/v1/session/renew/{id}"), "", 404, &gone).await;
}

#[tokio::test]
async fn a_lock_has_one_holder() {
    let subject = TestApi::with_node().await;
    let (one, two) = (subject.session("").await, subject.session(r#"{"LockDelay":"0s"}"#).await);
    for (request, response) in [
        (format!("acquire={one}"), "true"),
        (format!("acquire={two}"), "false"),
        (format!("release={two}"), "false"),
        ("release=nobody".to_owned(), "false"),
        (format!("release={one}"), "true"),
        (format!("acquire={two}"), "true"),
    ] {
        subject.expect_put(&format!("/v1/kv/k?{request}"), "v", 200, response).await;
    }
    let held = subject.get("/v1/kv/k").await;
    assert!(
        held.text()
            .contains(&format!(r#""LockIndex":2,"Key":"k","Flags":0,"Value":"dg==","Session":"{two}""#))
    );
    subject.expect_put(&format!("/v1/session/destroy/{two}"), "", 200, "true").await;
    assert!(!subject.get("/v1/kv/k").await.text().contains("Session"));
}

#[tokio::test]
async fn invalid_requests_get_the_consul_error_messages() {
    let subject = TestApi::with_node().await;
    let no_uuid = "failed session lookup: index error: UUID must be 36 characters";
    let body = r#"{"TTL":"5s"}"#;
    for (path, body, status, text) in [
        ("session/create", body, 500, "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]"),
        ("session/create", r#"{"Node":"none"}"#, 500, "apply failed: Missing node registration"),
        ("session/create", r#"{"Checks":["nope"]}"#, 500, "apply failed: Missing check 'nope' registration"),
        (
            "session/create",
            r#"{"Name":5}"#,
            400,
            "Request decode failed: json: cannot unmarshal number into Go struct field .Name of type string",
        ),
        ("session/destroy/", "", 400, "Missing session"),
        ("session/destroy/x", "", 500, format!("apply failed: {no_uuid}").as_str()),
        ("session/renew/x", "", 500, no_uuid),
        (
            format!("session/renew/{UNKNOWN}").as_str(),
            "",
            404,
            format!("Session id '{UNKNOWN}' not found").as_str(),
        ),
        (
            format!("session/renew/{WITHOUT_HYPHENS}").as_str(),
            "",
            404,
            format!("Session id '{WITHOUT_HYPHENS}' not found").as_str(),
        ),
        ("kv/k?acquire=x", "", 500, format!("raft apply failed: {no_uuid}").as_str()),
        (
            format!("kv/k?acquire={UNKNOWN}").as_str(),
            "",
            500,
            format!("raft apply failed: invalid session \"{UNKNOWN}\"").as_str(),
        ),
    ] {
        subject.expect_put(&format!("/v1/{path}"), body, status, text).await;
    }
    assert_eq!(subject.expect("/v1/session/info/x", 500, no_uuid).await.index(), 1);
    subject.expect(&format!("/v1/session/info/{WITHOUT_HYPHENS}"), 200, "[]").await;
}
