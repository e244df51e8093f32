//! Tests of `/v1/query`.

use corediscover_base::protocol;
use corediscover_catalog::state::Command;
use serde_json::{Value, json};

use super::{Reply, TestApi};

async fn start() -> TestApi {
    let subject = TestApi::start().await;
    subject.consensus.apply(&Command::Protocol { number: protocol::CURRENT }).unwrap();
    for (node, tag, status) in [
        ("a", "blue", "passing"),
        ("b", "blue", "warning"),
        ("n1", "red", "passing"),
        ("z", "red", "critical"),
    ] {
        let body = json!({"Node": node, "Address": "10.0.0.1", "NodeMeta": {"is": node},
            "Service": {"Service": "web", "Tags": [tag], "Meta": {"tag": tag}},
            "Check": {"CheckID": format!("up-{node}"), "Name": "up", "Status": status, "ServiceID": "web"}});
        subject.expect_put("/v1/catalog/register", &body.to_string(), 200, "true").await;
    }
    subject
}

async fn post(subject: &TestApi, body: &str) -> Reply {
    subject.connect().await.send("POST", "/v1/query", body).await
}

async fn create(subject: &TestApi, body: &Value) -> String {
    let created = post(subject, &body.to_string()).await.json();
    created["ID"].as_str().unwrap().to_owned()
}

/// Executes a query and returns the node names, sorted if `sorted` is set.
async fn execute(subject: &TestApi, path: &str, sorted: bool) -> Vec<String> {
    let reply = subject.get(&format!("/v1/query/{path}")).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    let response: Value = serde_json::from_slice(&reply.body).unwrap();
    let nodes = response["Nodes"].as_array().unwrap().iter();
    let mut nodes: Vec<String> = nodes.map(|row| row["Node"]["Node"].as_str().unwrap().to_owned()).collect();
    if sorted {
        nodes.sort();
    }
    nodes
}

#[tokio::test]
async fn executing_a_query_returns_the_matching_instances() {
    let subject = start().await;
    for (number, (service, want)) in [
        (json!({}), vec!["a", "b", "n1"]),
        (json!({"OnlyPassing": true}), vec!["a", "n1"]),
        (json!({"IgnoreCheckIDs": ["up-z"]}), vec!["a", "b", "n1", "z"]),
        (json!({"Tags": ["BLUE"]}), vec!["a", "b"]),
        (json!({"Tags": ["!blue"]}), vec!["n1"]),
        (json!({"ServiceMeta": {"tag": "blue"}, "NodeMeta": {"is": "b"}}), vec!["b"]),
        (json!({"Connect": true}), vec![]),
    ]
    .into_iter()
    .enumerate()
    {
        let mut service = service;
        service["Service"] = "web".into();
        let name = format!("q{number}");
        let id = create(&subject, &json!({"Name": name, "Service": service})).await;
        for named in [name, id] {
            assert_eq!(execute(&subject, &format!("{named}/execute"), true).await, want, "{service}");
        }
    }
    assert_eq!(execute(&subject, "q0/execute?near=b", false).await[0], "b");
    assert_eq!(execute(&subject, "q0/execute?near=_agent&limit=1", false).await, ["n1"]);
    assert_eq!(execute(&subject, "q0/execute?connect=true", false).await, [""; 0]);
}

#[tokio::test]
async fn near_ip_sorts_by_the_x_forwarded_for_address() {
    let subject = start().await;
    let node = json!({"Node": "m", "Address": "10.0.0.9", "Service": {"Service": "web"}});
    subject.expect_put("/v1/catalog/register", &node.to_string(), 200, "true").await;
    create(&subject, &json!({"Name": "near", "Service": {"Service": "web", "Near": "_ip"}})).await;
    let mut client = subject.connect().await;
    for _ in 0..8 {
        let head = "Host: test\r\nX-Forwarded-For: 10.0.0.9, 192.0.2.1";
        client.write(&format!("GET /v1/query/near/execute HTTP/1.1\r\n{head}\r\n\r\n")).await;
        assert_eq!(client.read(false).await.json()["Nodes"][0]["Node"]["Node"], "m");
    }
}

#[tokio::test]
async fn responses_have_the_consul_format() {
    let subject = start().await;
    let id =
        create(&subject, &json!({"Name": "No", "Service": {"Service": "none"}, "DNS": {"TTL": "7s"}})).await;
    let meta = r#""Index":1,"LastContact":0,"KnownLeader":true,"ConsistencyLevel":"leader","NotModified":false,"Backend":0}"#;
    let found = r#"{"Service":"none","Nodes":[],"DNS":{"TTL":"7s"},"Datacenter":"dc1","Failovers":0,"#;
    let reply = subject.expect("/v1/query/no/execute", 200, &format!("{found}{meta}")).await;
    assert_eq!(reply.header("X-Consul-Effective-Consistency"), Some("leader"));
    assert_eq!(subject.get("/v1/query/no/execute?cached").await.header("X-Cache"), Some("MISS"));
    let reply = subject.get("/v1/query").await;
    let rows = reply.text().to_owned();
    let row = rows.strip_prefix('[').and_then(|rows| rows.strip_suffix(']')).unwrap();
    assert!(row.starts_with(&format!(r#"{{"ID":"{id}","Name":"No","Session":"","#)), "{row}");
    subject.expect(&format!("/v1/query/{id}"), 200, &rows).await;
    subject.expect("/v1/query/NO/explain", 200, &format!(r#"{{"Query":{row},{meta}"#)).await;

    let changed = r#"{"Name":"Yes","Service":{"Service":"web"}}"#;
    subject.expect_put(&format!("/v1/query/{id}"), changed, 200, "").await;
    assert_eq!(execute(&subject, "yes/execute", true).await, ["a", "b", "n1"]);
    let deleted = subject.connect().await.send("DELETE", &format!("/v1/query/{id}"), "").await;
    assert_eq!((deleted.status, deleted.text()), (200, ""));
    subject.expect("/v1/query", 200, "[]").await;
    subject.expect(&format!("/v1/query/{id}"), 404, "Query not found").await;
}

#[tokio::test]
async fn invalid_requests_get_the_consul_error_messages() {
    let subject = start().await;
    let unknown = "cccccccc-1111-4111-8111-111111111111";
    create(&subject, &json!({"Name": "a", "Service": {"Service": "web"}})).await;
    for (body, status, want) in [
        ("", 400, "Request decode failed: EOF".to_owned()),
        ("{}", 500, "Invalid prepared query: Must be bound to a session".to_owned()),
        (
            r#"{"Name":"A","Service":{"Service":"w"}}"#,
            500,
            "raft apply failed: name 'A' aliases an existing query name".to_owned(),
        ),
        (
            r#"{"Name":"b","Session":"x","Service":{"Service":"w"}}"#,
            500,
            "raft apply failed: invalid session: index error: UUID must be 36 characters".to_owned(),
        ),
        (
            &*format!(r#"{{"Name":"b","Session":"{unknown}","Service":{{"Service":"w"}}}}"#),
            500,
            format!("raft apply failed: invalid session \"{unknown}\""),
        ),
        (
            &*format!(r#"{{"ID":"{unknown}","Name":"b","Service":{{"Service":"w"}}}}"#),
            500,
            "ID must be empty when creating a new prepared query".to_owned(),
        ),
        (
            r#"{"Name":"b","Template":{"Type":"x"},"Service":{"Service":"w"}}"#,
            500,
            "raft apply failed: failed compiling template: Bad Template.Type 'x'".to_owned(),
        ),
    ] {
        let reply = post(&subject, body).await;
        assert_eq!((reply.status, reply.text()), (status, want.as_str()), "{body}");
    }
    for (path, status, want) in [
        ("none/execute", 404, "Query not found"),
        ("none/explain", 404, "Query not found"),
        ("none", 500, "failed prepared query lookup: index error: UUID must be 36 characters"),
        ("a/execute?limit=abc", 500, "Bad limit: strconv.Atoi: parsing \"abc\": invalid syntax"),
        ("a/execute?dc=nope", 500, "No path to datacenter"),
    ] {
        subject.expect(&format!("/v1/query/{path}"), status, want).await;
    }
    let missing = format!("Cannot modify non-existent prepared query: '{unknown}'");
    let body = r#"{"Name":"b","Service":{"Service":"w"}}"#;
    subject.expect_put(&format!("/v1/query/{unknown}"), body, 500, &missing).await;
}
