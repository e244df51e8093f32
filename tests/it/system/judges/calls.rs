//! Sends the requests that Traefik 2, Fabio and Prometheus' `consul_sd_configs` send according to their
//! sources, and checks the parts of the responses that they rely on.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

#[test]
fn traefik_gets_catalog_and_health_instances_in_the_same_order() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    for (node, id) in [("z", "web-2"), ("a", "web-9"), ("z", "web-10"), ("k", "web-1"), ("a", "web-3")] {
        let row = json!({
            "Node": node, "Address": "10.0.0.1", "Service": { "ID": id, "Service": "web", "Port": 80 },
        });
        assert!(machine.put("/v1/catalog/register", &row.to_string()));
    }
    let services = machine.get("/v1/catalog/services?stale=").unwrap();
    assert_eq!(services["web"], json!([]));
    for options in ["", "?stale=", "?consistent=", "?cached="] {
        let rows = |path: &str, node: &str, id: &str| -> Vec<(Value, Value)> {
            let rows = machine.get(&format!("/v1/{path}/service/web{options}")).unwrap();
            let place = |row: &Value| (row.pointer(node).unwrap().clone(), row.pointer(id).unwrap().clone());
            rows.as_array().unwrap().iter().map(place).collect()
        };
        let listed = rows("catalog", "/Node", "/ServiceID");
        assert_eq!(listed, rows("health", "/Node/Node", "/Service/ID"), "{options}");
        assert_eq!(listed.len(), 5);
    }
}

#[test]
fn fabio_gets_the_check_ids_it_expects_and_its_kv_configuration() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let myself = machine.get("/v1/agent/self").unwrap();
    assert_eq!(
        (&myself["Config"]["NodeName"], &myself["Config"]["Datacenter"]),
        (&json!("m1"), &json!("dc1"))
    );
    let fabio = json!({ "ID": "fabio-m1", "Name": "fabio", "Port": 9998, "Check": { "TTL": "1h" } });
    assert!(machine.put("/v1/agent/service/register", &fabio.to_string()));
    assert!(machine.put("/v1/agent/service/maintenance/fabio-m1?enable=true", ""));
    assert!(machine.put("/v1/agent/maintenance?enable=true", ""));
    let wanted = ["_node_maintenance", "_service_maintenance:fabio-m1", "serfHealth", "service:fabio-m1"];
    let wanted = BTreeSet::from(wanted.map(str::to_owned));
    let mut index = "0".to_owned();
    eventually(TIMEOUT, "Fabio receives all checks", || {
        let path = format!("/v1/health/state/any?consistent=&wait=1s&index={index}");
        let (status, head, body) = machine.request("GET", &path, b"")?;
        let found = head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
        index = found.unwrap().to_owned();
        let checks: Vec<Value> = serde_json::from_slice(&body).ok().filter(|_| status == 200)?;
        let ids: BTreeSet<String> =
            checks.iter().map(|check| check["CheckID"].as_str().unwrap().to_owned()).collect();
        (ids == wanted).then_some(())
    });

    let (status, head, _) = machine.request("GET", "/v1/kv/fabio/config", b"").unwrap();
    assert!(status == 404 && head.contains("\r\nx-consul-index: "), "{head}");
    assert!(machine.put("/v1/kv/fabio/config", "route add web / http://10.0.0.1/"));
    assert_eq!(machine.read("/v1/kv/fabio/config?raw=").1, b"route add web / http://10.0.0.1/");
}

#[test]
fn prometheus_watches_services_filtered_by_tags_and_node_metadata() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap", "-node-meta", "rack:a"]).started();
    formed(&[&machine], 1);
    assert_eq!(machine.get("/v1/agent/self").unwrap()["Config"]["Datacenter"], "dc1");
    for (name, tags) in [("web", json!(["scraped", "eu"])), ("shop", json!(["scraped"])), ("db", json!([]))] {
        let service = json!({ "Name": name, "Port": 80, "Tags": tags });
        assert!(machine.put("/v1/agent/service/register", &service.to_string()));
    }
    // Prometheus treats any index that differs from its last one as a change.
    let (mut index, mut known) = ("0".to_owned(), json!({}));
    let mut hears_of = |wanted: &[&str]| {
        eventually(TIMEOUT, &format!("Prometheus receives {wanted:?}"), || {
            let path = format!("/v1/catalog/services?index={index}&wait=1s&stale=&node-meta=rack%3Aa");
            let (status, head, body) = machine.request("GET", &path, b"")?;
            index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).unwrap().to_owned();
            known = serde_json::from_slice(&body).ok().filter(|_| status == 200)?;
            known.as_object()?.keys().eq(wanted).then_some(())
        });
    };
    hears_of(&["consul", "db", "shop", "web"]);
    assert!(machine.put("/v1/agent/service/deregister/db", ""));
    hears_of(&["consul", "shop", "web"]);
    let instances = |name: &str| {
        let path = format!("/v1/health/service/{name}?stale=&wait=1s&tag=scraped&tag=eu&node-meta=rack%3Aa");
        machine.get(&path).unwrap().as_array().unwrap().len()
    };
    assert_eq!((instances("web"), instances("shop")), (1, 0));
}
