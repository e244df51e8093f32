//! Tests of `/v1/event`.

use serde_json::Value;

use super::TestApi;

#[tokio::test]
async fn fired_event_is_listed_with_an_index_derived_from_its_id() {
    let subject = TestApi::start().await;
    let empty = subject.expect("/v1/event/list", 200, "[]").await;
    assert_eq!((empty.index(), empty.header("X-Consul-KnownLeader")), (1, None));
    let fired = subject.put("/v1/event/fire/a%20b?node=^n&service=web&tag=v1", "x").await.json();
    let id = fired["ID"].as_str().unwrap();
    let want = format!(
        r#"{{"ID":"{id}","Name":"a b","Payload":"eA==","NodeFilter":"^n","ServiceFilter":"web","TagFilter":"v1","Version":1,"LTime":0}}"#
    );
    let first = subject.expect("/v1/event/list", 200, &format!("[{want}]")).await;
    let bits = uuid::Uuid::parse_str(id).unwrap().as_u64_pair();
    assert_eq!(first.index(), bits.0 ^ bits.1);
    let second = subject.put("/v1/event/fire/other", "").await.json();
    assert_eq!(second["Payload"], Value::Null);
    let all = subject.get("/v1/event/list").await.json();
    assert_eq!((&all[0]["Name"], &all[1]["Name"]), (&"a b".into(), &"other".into()));
    let named = subject.expect("/v1/event/list?name=a%20b", 200, &format!("[{want}]")).await;
    assert_eq!(named.index(), first.index());
    subject.expect("/v1/event/list?name=none", 200, "[]").await;
}

#[tokio::test]
async fn blocking_query_returns_when_the_latest_event_changes() {
    let subject = TestApi::start().await;
    subject.put("/v1/event/fire/one", "").await;
    let index = subject.get("/v1/event/list").await.index();
    let path = format!("/v1/event/list?index={index}&wait=60s");
    let (woken, _) = tokio::join!(subject.get(&path), subject.put("/v1/event/fire/two", ""));
    assert_eq!(woken.json().as_array().unwrap().len(), 2);
    assert_ne!(woken.index(), index);
    let named = subject.get(&format!("/v1/event/list?name=one&index={index}&wait=10ms")).await;
    assert_eq!(named.index(), index, "an event with another name does not end the wait");
    assert_eq!(subject.get("/v1/event/list?index=1&wait=60s").await.index(), woken.index());
}

#[tokio::test]
async fn invalid_events_get_the_consul_error_messages() {
    let subject = TestApi::start().await;
    let long = "x".repeat(512);
    for (path, body, status, want) in [
        ("/v1/event/fire/", "", 400, "Missing name"),
        ("/v1/event/fire/x?tag=v1", "", 500, "Cannot provide tag filter without service filter"),
        (
            "/v1/event/fire/x?node=[",
            "",
            500,
            "Invalid node filter: error parsing regexp: missing closing ]: `[`",
        ),
        (
            "/v1/event/fire/x?service=(",
            "",
            500,
            "Invalid service filter: error parsing regexp: missing closing ): `(`",
        ),
        (
            "/v1/event/fire/x?service=a&tag=[",
            "",
            500,
            "Invalid tag filter: error parsing regexp: missing closing ]: `[`",
        ),
        ("/v1/event/fire/x?dc=nope", "", 500, "No path to datacenter"),
        (
            "/v1/event/fire/x",
            long.as_str(),
            500,
            "user event exceeds configured limit of 512 bytes before encoding",
        ),
    ] {
        subject.expect_put(path, body, status, want).await;
    }
    subject.expect("/v1/event/list?index=abc", 400, "Invalid index").await;
    subject.expect("/v1/event/list?index=1&wait=abc", 400, "Invalid wait time").await;
    subject.expect("/v1/event/list", 200, "[]").await;
}
