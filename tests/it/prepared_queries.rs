//! Tests prepared queries on real agents, including after all servers are lost.

use serde_json::json;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

#[test]
fn client_executes_prepared_queries_while_all_servers_are_down() {
    let mut server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let join = server.address.to_string();
    let mut client = Machine::agent("m2", &["-join", &join]).started();
    formed(&[&server, &client], 2);
    let web = r#"{"Name": "web", "Port": 80, "Address": "10.1.2.3", "Tags": ["blue"]}"#;
    assert!(client.put("/v1/agent/service/register", web));
    for definition in [
        json!({"Name": "shop", "Service": {"Service": "web", "Near": "_agent"}, "DNS": {"TTL": "5s"}}),
        json!({"Name": "tag-", "Template": {"Type": "name_prefix_match"},
            "Service": {"Service": "web", "Tags": ["${name.suffix}"]}}),
    ] {
        let (status, _, body) =
            client.request("POST", "/v1/query", definition.to_string().as_bytes()).unwrap();
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    }
    let answers = |machine: &Machine| {
        let names = ["shop.query.consul", "tag-blue.query.consul", "tag-red.query.consul"];
        let found = names.map(|name| machine.dig(&[name]));
        (found == [vec!["10.1.2.3".to_owned()], vec!["10.1.2.3".to_owned()], Vec::new()]).then_some(())
    };
    eventually(TIMEOUT, "both agents answer the queries", || answers(&server).and(answers(&client)));

    server.kill();
    eventually(TIMEOUT, "the client answers without the server", || answers(&client));
    client.stop();
    client.start();
    eventually(TIMEOUT, "the client answers from its saved replica", || answers(&client));
    let found = client.get("/v1/query/shop/execute?stale").unwrap();
    assert_eq!((&found["Nodes"][0]["Node"]["Node"], &found["DNS"]["TTL"]), (&json!("m2"), &json!("5s")));
}
