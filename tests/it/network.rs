//! Tests the container network's routes and commands on real agents with ACLs. No device is created.

use corediscover_catalog::network::{Settings, Topology};
use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::acl_revocation::cluster;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

const TOPOLOGY: &str = "/v1/network/topology";
const PEER: &str = "/v1/network/peer";
const SHOP: &str = "/v1/network/networks/shop";

fn join_request(letter: char) -> Value {
    json!({"PublicKey": format!("{letter}{}=", "A".repeat(42)), "Settings": Settings::default()})
}

fn topology(machine: &Machine) -> Topology {
    serde_json::from_str(&manage(machine, "GET", TOPOLOGY, &Value::Null)).unwrap()
}

fn status(machine: &Machine, method: &str, path: &str, body: &Value) -> u16 {
    ask(machine, MANAGEMENT, method, path, body).unwrap().0
}

/// Runs a command with the management token. Returns its output, or its error message if it is expected to fail.
fn run(machine: &Machine, arguments: &str, expected: i32) -> String {
    let (code, output, errors) =
        machine.types(&format!("CONSUL_HTTP_TOKEN={MANAGEMENT} corediscover {arguments}"));
    assert_eq!(code, expected, "{arguments}: {output}{errors}");
    if code == 0 { output } else { errors }
}

fn create_list_and_delete(machine: &Machine) {
    run(machine, "network create shop", 0);
    assert_eq!(manage(machine, "PUT", SHOP, &Value::Null).trim(), "false");
    assert!(run(machine, "network create host", 1).contains("Docker reserves"));
    assert_eq!(
        serde_json::from_str::<Value>(&run(machine, "network list --json", 0)).unwrap(),
        json!([{"name": "corediscover", "subnet": "10.188.0.0/19"}, {"name": "shop", "subnet": "10.188.32.0/19"}])
    );
    let service =
        json!({"Service": "cart", "TaggedAddresses": {"shop": {"Address": "10.188.32.2", "Port": 80}}});
    manage(
        machine,
        "PUT",
        "/v1/catalog/register",
        &json!({"Node": "other", "Address": "127.0.0.1", "Service": service}),
    );
    let refusal = run(machine, "network delete shop", 1);
    assert!(refusal.contains("cart") && refusal.contains("--force"), "{refusal}");

    manage(machine, "PUT", "/v1/acl/policy", &json!({"Name": "operator", "Rules": r#"operator = "write""#}));
    let token = manage(machine, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "operator"}]}));
    let token: Value = serde_json::from_str(&token).unwrap();
    let (code, refusal) =
        ask(machine, token["SecretID"].as_str().unwrap(), "DELETE", SHOP, &Value::Null).unwrap();
    assert!(code == 409 && !refusal.contains("cart"), "{code} {refusal}");

    run(machine, "network delete shop --force", 0);
    assert_eq!(status(machine, "DELETE", SHOP, &Value::Null), 404);
    assert!(run(machine, "network delete corediscover --force", 1).contains("cannot be deleted"));
}

#[test]
fn operator_manages_peers_and_networks_and_only_force_leave_releases_a_stopped_machine() {
    let mut machines = cluster(1);
    let [server, client] = &mut machines[..] else { panic!("expected two machines") };
    assert!(run(client, "network create shop", 1).contains("fleet up --network"));
    for (method, path) in
        [("GET", TOPOLOGY), ("PUT", PEER), ("DELETE", PEER), ("PUT", SHOP), ("DELETE", SHOP)]
    {
        assert_eq!(ask(client, "", method, path, &join_request('B')).unwrap().0, 403, "{method} {path}");
    }
    assert_eq!(status(server, "PUT", PEER, &join_request('A')), 400, "the key is zero");
    manage(server, "PUT", PEER, &join_request('B'));
    assert_eq!(status(client, "PUT", PEER, &join_request('B')), 409, "the key is in use");
    create_list_and_delete(client);

    manage(client, "PUT", PEER, &join_request('C'));
    assert_eq!(manage(client, "PUT", PEER, &join_request('C')).trim(), "false");
    let joined = topology(client);
    let peers: Vec<_> =
        joined.peers.iter().map(|peer| (peer.node.as_str(), peer.endpoint, peer.slot)).collect();
    assert_eq!(peers, [("m0", server.socket(8303), 0), ("m1", client.socket(8303), 1)]);

    let (code, _, note) =
        server.types(&format!("CONSUL_HTTP_TOKEN={MANAGEMENT} corediscover force-leave m0"));
    assert!(code == 0 && note.contains("m0 stays in the container network"), "{note}");
    client.stop();
    eventually(TIMEOUT, "the client leaves the catalog", || {
        (manage(server, "GET", "/v1/catalog/node/m1", &Value::Null).trim() == "null").then_some(())
    });
    assert_eq!(topology(server), joined);
    run(server, "force-leave m1", 0);
    assert_eq!(topology(server).peers, joined.peers[..1]);

    for changed in ["true", "false"] {
        assert_eq!(manage(server, "DELETE", PEER, &Value::Null).trim(), changed);
    }
    assert_eq!(topology(server).settings, None);
}
