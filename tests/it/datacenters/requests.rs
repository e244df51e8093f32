//! Tests requests, DNS names and prepared queries that a client agent sends to other datacenters.

use serde_json::json;

use super::{
    assert_contains, await_dns, await_route, client, joined, register_web, response_code, run, send, server,
    until, web,
};
use crate::support::TIMEOUT;
use crate::support::client::Client;
use crate::support::machine::Machine;

/// A client of `dc1` with these flags, and the servers of `dc1` and `dc2`.
fn two_datacenters(flags: &[&str]) -> [Machine; 3] {
    let first = server("dc1", &[]);
    let client = client("dc1", &first, flags);
    let second = joined("dc2", &first, &["-hcl", "disable_remote_exec = false"]);
    await_route(&client, "dc2");
    [client, first, second]
}

#[test]
fn reads_writes_and_blocking_queries_reach_only_the_named_datacenter() {
    let [client, _first, second] = two_datacenters(&[]);
    let large = "x".repeat(300_000);
    assert_eq!(send(&client, "PUT", "/v1/kv/a%20b%3F?dc=dc2&flags=7", &large).1, "true");
    assert_eq!(second.get("/v1/kv/a%20b%3F").unwrap()[0]["Flags"], 7);
    assert_eq!(send(&client, "GET", "/v1/kv/a%20b%3F?dc=dc2&raw&consistent", "").1, large);
    assert_eq!(send(&client, "GET", "/v1/kv/a%20b%3F", "").0, 404);
    assert_eq!(send(&client, "GET", "/v1/kv/a?dc=mars", ""), (500, "No path to datacenter".to_owned()));
    assert_eq!(send(&client, "DELETE", "/v1/operator/federation?dc=dc2", "").0, 400);

    let mut connection = Client::new(client.socket(8500), TIMEOUT);
    let index = connection.call("GET", "/v1/kv/later?dc=dc2", b"").unwrap().index.unwrap();
    let blocked = std::thread::spawn(move || {
        connection.call("GET", &format!("/v1/kv/later?dc=dc2&raw&index={index}"), b"")
    });
    until("the query blocks in dc2", || {
        let metrics = second.get("/v1/agent/metrics").unwrap();
        metrics["Gauges"].as_array().unwrap().iter().any(|gauge| {
            gauge["Name"].as_str().unwrap().ends_with("queries_blocking")
                && gauge["Value"].as_f64() == Some(1.0)
        })
    });
    assert!(second.put("/v1/kv/later", "now"));
    assert_eq!(blocked.join().unwrap().unwrap().text(), "now");

    let mut registration = web("10.2.0.1");
    registration["Datacenter"] = "dc2".into();
    assert!(client.put("/v1/catalog/register", &registration.to_string()));
    assert_eq!(client.get("/v1/catalog/service/web?dc=dc2").unwrap()[0]["Datacenter"], "dc2");
    assert_eq!(client.get("/v1/catalog/service/web"), Some(json!([])));
    assert_contains(&send(&client, "PUT", "/v1/session/create?dc=dc2", "").1, "Missing node registration");
}

#[test]
fn commands_templates_events_and_watches_use_another_datacenter() {
    let seen = tempfile::NamedTempFile::new().unwrap();
    let watch = format!(
        r#"watches = [{{type = "service", service = "web", datacenter = "dc2", args = ["tee", "{}"]}}]"#,
        seen.path().display()
    );
    let [client, first, second] = two_datacenters(&["-hcl", &watch]);
    register_web(&second, "10.2.0.1");
    std::fs::write(
        client.home().join("in"),
        r#"{{ datacenters }} {{ key "a@dc2" }} {{ range service "web@dc2" }}{{ .Address }}{{ end }}"#,
    )
    .unwrap();
    await_dns(&client, "consul.service.dc2.consul", &[&second.address.to_string()]);
    for (line, expected) in [
        ("kv put -datacenter dc2 a remote", "Success"),
        ("template -once -dry -template in:out", "[dc1 dc2] remote 10.2.0.1"),
        ("watch -datacenter dc2 -type service -service web", "10.2.0.1"),
        ("event -datacenter dc2 -name deploy", "Event ID"),
        ("lock -datacenter dc2 job echo locked", "locked"),
        ("operator raft list-peers -datacenter dc2", "server-dc2"),
        ("operator autopilot state -datacenter dc2", "server-dc2"),
        ("snapshot save -datacenter dc2 remote.snap", "Saved"),
        ("explain web.service.dc2.consul", "1 of 1"),
        ("rtt -wan server-dc1.dc1 server-dc2.dc2", "WAN coordinates"),
        ("members --wan", &format!("{}:8302", second.address)),
        ("status", "dc2"),
        ("snapshot restore -datacenter dc2 remote.snap", "Restored"),
        ("kv get -datacenter dc2 a", "remote"),
    ] {
        assert_contains(&run(&client, &format!("corediscover {line}"), 0), expected);
    }
    for (line, expected) in [
        ("leave -datacenter dc2", "own datacenter"),
        ("explain webb.service.dc2.consul", "`web.service.dc2.consul`"),
    ] {
        assert_contains(&run(&client, &format!("corediscover {line}"), 1), expected);
    }
    until("exec runs in dc2", || {
        client.types("corediscover exec -datacenter dc2 true").1.contains("server-dc2")
    });
    until("the configured watch runs", || std::fs::read_to_string(seen.path()).unwrap().contains("10.2.0.1"));
    assert_eq!(second.get("/v1/event/list?name=deploy").unwrap()[0]["Name"], "deploy");
    assert_eq!(first.get("/v1/event/list?name=deploy"), Some(json!([])));
    assert_contains(&first.get("/v1/agent/metrics").unwrap().to_string(), "wan.rtt");
}

#[test]
fn remote_dns_names_follow_changes_and_use_wan_addresses_where_configured() {
    let [translating, first, second] =
        two_datacenters(&["-hcl", "translate_wan_addrs = true", "-advertise-wan", "192.0.2.9"]);
    register_web(&second, "10.2.0.1");
    register_web(&first, "10.1.0.1");
    for name in [
        "web.service.dc2",
        "blue.WEB.service.DC2",
        "web.service.dc2.dc",
        "external.node.dc2",
        "0a020001.addr.dc2",
    ] {
        await_dns(&first, &format!("{name}.consul"), &["10.2.0.1"]);
    }
    assert_eq!(first.dig(&["+tcp", "_web._tcp.dc2.consul", "SRV"]), ["1 1 80 external.node.dc2.consul."]);
    for (name, code) in
        [("red.web.service.dc2", "NXDOMAIN"), ("web.service.mars", "NXDOMAIN"), ("service.dc2", "NOERROR")]
    {
        assert_eq!(response_code(&first, &format!("{name}.consul")), code, "{name}");
    }
    register_web(&second, "10.2.0.2");
    await_dns(&first, "web.service.dc2.consul", &["10.2.0.2"]);

    await_dns(&translating, "web.service.dc2.consul", &["192.0.2.1"]);
    await_dns(&translating, "web.service.dc1.consul", &["10.1.0.1"]);
    assert_eq!(translating.get("/v1/health/service/web?dc=dc2").unwrap()[0]["Node"]["Address"], "192.0.2.1");
    assert_contains(
        &translating.request("GET", "/v1/catalog/nodes", b"").unwrap().1,
        "x-consul-translate-addresses: true",
    );
    until("the node has its WAN address", || {
        first.get("/v1/catalog/node/client-dc1").unwrap()["Node"]["TaggedAddresses"]["wan"] == "192.0.2.9"
    });
}

#[test]
fn prepared_query_fails_over_past_empty_and_dead_datacenters_and_returns() {
    let [client, first, mut second] = two_datacenters(&[]);
    let third = joined("dc3", &first, &[]);
    // These two have only the address of dc1.
    await_route(&second, "dc3");
    await_route(&client, "dc3");
    let query = json!({"Name": "shop", "Service": {"Service": "web", "Failover": {"Datacenters": ["mars", "dc2", "dc3"]}}});
    assert_eq!(send(&client, "POST", "/v1/query", &query.to_string()).0, 200);
    let expect = |datacenter: &str, failovers: u32, address: &str| {
        let found = client.get("/v1/query/shop/execute").unwrap();
        assert_eq!(
            json!([found["Datacenter"], found["Failovers"], found["Nodes"][0]["Node"]["Address"]]),
            json!([datacenter, failovers, address])
        );
        await_dns(&client, "shop.query.consul", &[address]);
        await_dns(&third, "shop.query.dc1.consul", &[address]);
    };
    register_web(&third, "10.3.0.1");
    expect("dc3", 2, "10.3.0.1");
    register_web(&second, "10.2.0.1");
    expect("dc2", 1, "10.2.0.1");
    second.kill();
    expect("dc3", 2, "10.3.0.1");
    // The dead datacenter must not keep another one's removed instances in DNS.
    assert!(third.put("/v1/catalog/deregister", r#"{"Node": "external"}"#));
    await_dns(&client, "shop.query.consul", &[]);
    register_web(&first, "10.1.0.1");
    expect("dc1", 0, "10.1.0.1");
}

#[test]
fn new_datacenter_or_prepared_query_replaces_cached_negative_answers() {
    let first = server("dc1", &[]);
    register_web(&first, "10.1.0.1");
    let mut resolver = crate::support::resolver::Resolver::new(first.socket(8600), TIMEOUT);
    // The cache keeps several variants of each response.
    let mut found =
        |name| (0..8).filter(|_| resolver.addresses(name).is_some_and(|all| !all.is_empty())).count();
    assert_eq!(found("web.service.dc2.consul"), 0);
    let second = joined("dc2", &first, &[]);
    register_web(&second, "10.2.0.1");
    until("the name resolves", || first.dig(&["+tcp", "web.service.dc2.consul"]) == ["10.2.0.1"]);
    assert_eq!([found("web.service.dc2.consul"), found("shop.query.consul")], [8, 0]);
    send(&first, "POST", "/v1/query", r#"{"Name": "shop", "Service": {"Service": "web"}}"#);
    assert!(first.get("/v1/query/shop/execute").is_some());
    assert_eq!(found("shop.query.consul"), 8);
}
