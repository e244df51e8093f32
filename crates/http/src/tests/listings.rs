//! Cached listings follow every change, and never give one caller the rows of another.

use serde_json::json;

use super::TestApi;
use super::blocking::until;
use super::permissions::READER;

const PATHS: [&str; 9] = [
    "catalog/nodes",
    "catalog/service/web",
    "catalog/service/web?tag=blue",
    "health/service/web",
    "health/service/web?passing",
    "health/service/web?filter=Service.Port==80",
    "health/checks/web",
    "health/state/any",
    "health/state/passing?node-meta=rack:blue",
];

async fn register(api: &TestApi, node: &str, colour: &str, status: &str) {
    let body = json!({
        "Node": node, "Address": "10.0.0.1", "NodeMeta": {"rack": colour},
        "Service": {"Service": "web", "Port": 80, "Tags": [colour]},
        "Check": {"Name": "up", "ServiceID": "web", "Status": status},
    });
    api.manage("PUT", "/v1/catalog/register", &body.to_string()).await;
}

#[tokio::test]
async fn a_repeated_listing_shows_each_change() {
    let api = TestApi::guarded().await;
    for (colour, status, counts) in [
        ("blue", "passing", [1, 1, 1, 1, 1, 1, 1, 1, 1]),
        ("green", "passing", [1, 1, 0, 1, 1, 1, 1, 1, 0]),
        ("green", "critical", [1, 1, 0, 1, 0, 1, 1, 1, 0]),
    ] {
        register(&api, "open", colour, status).await;
        for (path, count) in PATHS.into_iter().zip(counts).cycle().take(2 * PATHS.len()) {
            let reply = api.manage("GET", &format!("/v1/{path}"), "").await;
            assert_eq!(reply.json().as_array().unwrap().len(), count, "{path} when {colour} and {status}");
            assert!(count == 0 || reply.text().contains(colour), "{path}: {}", reply.text());
        }
    }
}

#[tokio::test]
async fn a_hidden_node_changes_neither_the_body_nor_the_index_of_a_listing() {
    for nodes in [
        r#"node "open" { policy = "read" }"#,
        r#"node_prefix "" { policy = "read" } node "secret" { policy = "deny" }"#,
    ] {
        let api = TestApi::guarded().await;
        api.grant(&format!(r#"service_prefix "" {{ policy = "read" }} {nodes}"#));
        register(&api, "open", "blue", "passing").await;
        for path in PATHS.map(|path| format!("/v1/{path}")) {
            let before = api.send_as(READER.0, "GET", &path, "").await;
            assert!(before.text().contains("open"), "{path}");
            register(&api, "secret", "blue", "passing").await;
            for _ in 0..2 {
                let after = api.send_as(READER.0, "GET", &path, "").await;
                assert_eq!((after.index(), after.text()), (before.index(), before.text()), "{path}");
                assert!(api.manage("GET", &path, "").await.text().contains("secret"), "{path}");
            }
            api.manage("PUT", "/v1/catalog/deregister", r#"{"Node":"secret"}"#).await;
        }
    }
}

const READS_WEB: &str = r#"service "web" { policy = "read" } node_prefix "open" { policy = "read" }"#;

#[tokio::test]
async fn failing_checks_of_hidden_nodes_and_services_are_not_listed() {
    let api = TestApi::guarded().await;
    api.grant(READS_WEB);
    register(&api, "open", "blue", "critical").await;
    register(&api, "secret", "blue", "critical").await;
    let other = r#"{"Node":"open","SkipNodeUpdate":true,"Service":{"Service":"secret"},"Check":{"Name":"down","ServiceID":"secret"}}"#;
    api.manage("PUT", "/v1/catalog/register", other).await;
    let reply = api.send_as(READER.0, "GET", "/v1/health/state/critical", "").await;
    assert!(reply.text().contains("open") && !reply.text().contains("secret"), "{}", reply.text());
    for path in ["/v1/health/service/web", "/v1/health/service/unknown", "/v1/coordinate/nodes"] {
        assert_eq!(api.get(path).await.index(), 1, "{path} without a token");
    }
}

#[tokio::test]
async fn an_index_from_another_agent_does_not_hide_a_removal() {
    let (api, path) = (TestApi::guarded().await, "/v1/health/service/web");
    api.grant(READS_WEB);
    register(&api, "open", "blue", "passing").await;
    api.send_as(READER.0, "GET", path, "").await;
    register(&api, "open-2", "blue", "passing").await;
    let index = api.manage("GET", path, "").await.index();
    api.manage("PUT", "/v1/catalog/deregister", r#"{"Node":"open-2"}"#).await;
    assert!(api.send_as(READER.0, "GET", &format!("{path}?index={index}&wait=1s"), "").await.index() > index);
}

#[tokio::test]
async fn a_blocking_query_by_node_id_follows_a_rename() {
    let (api, id) = (TestApi::guarded().await, "40000000-0000-4000-8000-000000000001");
    api.grant(READS_WEB);
    let node = |name: &str| json!({"Node": name, "ID": id, "Address": "10.0.0.1"}).to_string();
    api.manage("PUT", "/v1/catalog/register", &node("open-1")).await;
    let path = format!("/v1/catalog/node/{id}?index={}", api.replica.load().index());
    let watched = api.replica.watched_topics();
    let rename = async {
        until("the query blocks", || api.replica.watched_topics() > watched).await;
        api.manage("PUT", "/v1/catalog/register", &node("open-2")).await
    };
    let (reply, _) = tokio::join!(api.send_as(READER.0, "GET", &path, ""), rename);
    assert_eq!(reply.json()["Node"]["Node"], "open-2");
}
