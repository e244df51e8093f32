//! Tests of `/v1/txn`.

use super::TestApi;

/// The fields that Consul adds to the response of a read-only transaction.
const READ: &str =
    r#","Index":1,"LastContact":0,"KnownLeader":true,"ConsistencyLevel":"","NotModified":false,"Backend":0}"#;

fn set(key: &str, value: &str) -> String {
    format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":"{value}"}}}}"#)
}

fn failed(op: usize, what: &str) -> String {
    format!(r#"{{"Results":null,"Errors":[{{"OpIndex":{op},"What":{what:?}}}]}}"#)
}

#[tokio::test]
async fn operations_see_earlier_operations_and_commit_atomically() {
    let subject = TestApi::start().await;
    let body = format!(r#"[{},{{"KV":{{"Verb":"get","Key":"a"}}}}]"#, set("a", "MQ=="));
    let row = |value| {
        format!(
            r#"{{"KV":{{"LockIndex":0,"Key":"a","Flags":0,"Value":{value},"CreateIndex":2,"ModifyIndex":2}}}}"#
        )
    };
    let both = format!(r#"{{"Results":[{},{}],"Errors":null}}"#, row("null"), row(r#""MQ==""#));
    subject.expect_put("/v1/txn", &body, 200, &both).await;
    let read = subject
        .expect_put(
            "/v1/txn",
            r#"[{"KV":{"Verb":"get-tree","Key":"a"}}]"#,
            200,
            &format!(r#"{{"Results":[{}],"Errors":null{READ}"#, row(r#""MQ==""#)),
        )
        .await;
    assert_eq!((read.header("X-Consul-KnownLeader"), read.header("X-Consul-Index")), (Some("true"), None));
    let index = subject.replica.load().index();
    for (last, what) in [
        (r#"{"KV":{"Verb":"cas","Key":"a","Index":1}}"#, r#"failed to set key "a", index is stale"#),
        (r#"{"KV":{"Verb":"check-not-exists","Key":"a"}}"#, r#"key "a" exists"#),
        (
            r#"{"KV":{"Verb":"delete-cas","Key":"a","Index":1}}"#,
            r#"failed to delete key "a", index is stale"#,
        ),
        (r#"{"KV":{"Verb":"bogus","Key":"a"}}"#, r#"unknown KV verb "bogus""#),
        (r#"{"Service":{"Verb":"set","Node":"m","Service":{"Service":"x"}}}"#, "Missing node registration"),
        (
            r#"{"Service":{"Verb":"set","Node":"m","Service":{"ID":"x"}}}"#,
            "Must provide service name with ID",
        ),
        (r#"{"Node":{"Verb":"get","Node":{"Node":"m"}}}"#, r#"node "m" doesn't exist"#),
    ] {
        let body = format!("[{},{last}]", set("b", "MQ=="));
        subject.expect_put("/v1/txn", &body, 409, &failed(1, what)).await;
        subject.expect("/v1/kv/b", 404, "").await;
    }
    assert_eq!(subject.get("/v1/kv/?recurse").await.index(), index, "nothing was changed");
}

#[tokio::test]
async fn nodes_services_and_checks_are_registered_in_one_transaction() {
    let subject = TestApi::start().await;
    let body = r#"[{"Node":{"Verb":"set","Node":{"Node":"n","Address":"10.0.0.1"}}},
        {"Service":{"Verb":"cas","Node":"n","Service":{"Service":"web","Port":80,"ModifyIndex":0}}},
        {"Check":{"Verb":"set","Check":{"Node":"n","CheckID":"c","ServiceID":"web","Status":"passing"}}}]"#;
    let reply = subject.put("/v1/txn", body).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert!(
        reply.text().contains(r#"{"Service":{"ID":"web","Service":"web","Tags":null,"#),
        "{}",
        reply.text()
    );
    assert!(reply.text().contains(r#""ServiceName":"web","ServiceTags":null,"#), "{}", reply.text());
    assert_eq!(subject.replica.load().instances("web").count(), 1);
    let delete = r#"[{"Service":{"Verb":"delete","Node":"n","Service":{"ID":"web","Service":"web"}}}]"#;
    subject.expect_put("/v1/txn", delete, 200, r#"{"Results":[],"Errors":null}"#).await;
    assert_eq!(subject.replica.load().instances("web").count(), 0);
}

#[tokio::test]
async fn accepts_a_service_in_the_agent_api_format() {
    let subject = TestApi::start().await;
    let body = r#"[{"Node":{"Verb":"set","Node":{"Node":"n","Address":"10.0.0.1"}}},
        {"Service":{"Verb":"set","Node":"n","Service":{"Service":"web","ContentHash":"1f","Datacenter":"dc1"}}}]"#;
    let reply = subject.put("/v1/txn", body).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(subject.replica.load().instances("web").count(), 1);
}

#[tokio::test]
async fn rejects_oversized_and_malformed_transactions() {
    let subject = TestApi::start().await;
    let many = |count| format!("[{}]", vec![set("a", ""); count].join(","));
    assert_eq!(subject.put("/v1/txn", &many(128)).await.status, 200);
    let too_many = "Transaction contains too many operations (129 > 128)";
    subject.expect_put("/v1/txn", &many(129), 413, too_many).await;
    for (body, text) in [
        ("", "Failed to parse body: EOF"),
        (r#"[{"Foo":{}}]"#, r#"Failed to parse body: json: unknown field "Foo""#),
        (
            r#"[{"Session":{"Verb":"delete","Session":{"ID":"11111111-1111-4111-8111-111111111111"}}}]"#,
            r#"Failed to parse body: json: unknown field "Session""#,
        ),
        (
            format!("[{}]", set("a", "M?==")).as_str(),
            "Failed to parse body: illegal base64 data at input byte 1",
        ),
    ] {
        subject.expect_put("/v1/txn", body, 400, text).await;
    }
    subject.expect_put("/v1/txn", "[]", 200, &format!(r#"{{"Results":[],"Errors":null{READ}"#)).await;
}
