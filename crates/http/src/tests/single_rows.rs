//! The index of a single session, query, coordinate or configuration entry, for a token that may read only some of them.

use serde_json::json;

use super::TestApi;
use super::permissions::READER;

const RULES: &str = r#"node "open" { policy = "read" } service "open" { policy = "read" }
    session "open" { policy = "read" } query "open" { policy = "read" }"#;

/// Creates a row of each kind with this name. Returns the paths that read them, and the requests that change them.
async fn create(api: &TestApi, name: &str) -> (Vec<String>, Vec<(&'static str, String, String)>) {
    let node =
        json!({"Node": name, "Address": "10.0.0.1", "Check": {"Name": "serfHealth", "Status": "passing"}});
    api.manage("PUT", "/v1/catalog/register", &node.to_string()).await;
    let coordinate =
        json!({"Node": name, "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Height": 0.001}});
    api.manage("PUT", "/v1/coordinate/update", &coordinate.to_string()).await;
    api.manage("PUT", "/v1/config", &json!({"Kind": "service-defaults", "Name": name}).to_string()).await;
    let only_node = json!({"Node": name}).to_string();
    let session = api.manage("PUT", "/v1/session/create", &only_node).await.json();
    let query = json!({"Name": name, "Service": {"Service": name}});
    let query = api.manage("POST", "/v1/query", &query.to_string()).await.json();
    let query = format!("/v1/query/{}", query["ID"].as_str().unwrap());
    let entry = format!("/v1/config/service-defaults/{name}");
    let paths = vec![
        format!("/v1/session/info/{}", session["ID"].as_str().unwrap()),
        format!("/v1/session/node/{name}"),
        format!("/v1/coordinate/node/{name}"),
        entry.clone(),
        query.clone(),
    ];
    let changes = vec![
        ("PUT", "/v1/catalog/deregister".to_owned(), only_node),
        ("DELETE", entry, String::new()),
        ("PUT", query, json!({"Name": name, "Service": {"Service": "other"}}).to_string()),
    ];
    (paths, changes)
}

async fn indexes(api: &TestApi, paths: &[String]) -> Vec<u64> {
    let mut indexes = Vec::new();
    for path in paths {
        indexes.push(api.send_as(READER.0, "GET", path, "").await.index());
    }
    indexes
}

#[tokio::test]
async fn only_a_change_of_a_readable_row_raises_its_index() {
    let api = TestApi::guarded().await;
    api.grant(RULES);
    let (open, open_changes) = create(&api, "open").await;
    let (mut hidden, hidden_changes) = create(&api, "secret").await;
    // Reads of the hidden entry and query are refused, and have no index.
    hidden.truncate(3);
    let all = [open.clone(), hidden].concat();
    let before = indexes(&api, &all).await;
    for (method, path, body) in hidden_changes {
        api.manage(method, &path, &body).await;
    }
    assert_eq!(indexes(&api, &all).await, before);
    for (method, path, body) in open_changes {
        api.manage(method, &path, &body).await;
    }
    for ((path, after), before) in open.iter().zip(indexes(&api, &open).await).zip(before) {
        assert!(after > before, "{path}");
    }
}
