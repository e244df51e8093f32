//! Tests of `?near=`.

use serde_json::Value;

use super::TestApi;

/// The node name of each row in the response.
async fn nodes(subject: &TestApi, path: &str) -> Vec<String> {
    let reply = subject.get(path).await;
    let rows: Vec<Value> = serde_json::from_slice(&reply.body).unwrap();
    let name = |row: &Value| row["Node"].as_str().or(row["Node"]["Node"].as_str()).unwrap().to_owned();
    rows.iter().map(name).collect()
}

#[tokio::test]
async fn near_sorts_the_rows_of_the_named_node_first() {
    let subject = TestApi::start().await;
    for node in ["a", "n1", "z"] {
        let body = format!(
            r#"{{"Node":"{node}","Address":"10.0.0.1","Service":{{"Service":"web"}},
                "Check":{{"Name":"up","Status":"passing","ServiceID":"web"}}}}"#
        );
        subject.expect_put("/v1/catalog/register", &body, 200, "true").await;
    }
    for path in [
        "catalog/nodes",
        "catalog/service/web",
        "health/service/web",
        "health/checks/web",
        "health/state/any",
    ] {
        for (near, want) in [
            ("", ["a", "n1", "z"]),
            ("?near=", ["a", "n1", "z"]),
            ("?near=Z", ["z", "a", "n1"]),
            ("?near=_agent", ["n1", "a", "z"]),
            ("?near=unknown", ["a", "n1", "z"]),
        ] {
            assert_eq!(nodes(&subject, &format!("/v1/{path}{near}")).await, want, "{path}{near}");
        }
    }
}
