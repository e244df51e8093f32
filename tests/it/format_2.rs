//! Tests that data directories and a snapshot file from release 0.2 (`tests/fixtures/format-2`) load without
//! data loss.

use std::path::Path;

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, instances, manage};
use crate::formats::copy;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{corediscover, decode_output, eventually};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-2");
/// A token whose role can write the service `web` and the KV entries under `web/`.
const WEB: &str = "22222222-2222-4222-8222-222222222222";
const KEY: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

fn machine(name: &str, flags: &[&str]) -> Machine {
    Machine::agent(name, &[flags, &["-config-file", &format!("{FIXTURES}/acl.hcl")]].concat())
}

fn with_data(name: &str, flags: &[&str]) -> Machine {
    let machine = machine(name, flags);
    copy(&Path::new(FIXTURES).join(name), &machine.data());
    machine.started()
}

fn get(machine: &Machine, path: &str) -> Value {
    serde_json::from_str(&manage(machine, "GET", path, &Value::Null)).unwrap()
}

fn assert_has_all_data(server: &Machine) {
    let answer = get(server, "/v1/kv/web/answer");
    assert_eq!((&answer[0]["Value"], &answer[0]["Flags"]), (&json!("NDI="), &json!(7)));
    let session = &get(server, "/v1/session/list")[0];
    assert_eq!(session["Name"], "holder");
    assert_eq!(get(server, "/v1/kv/web/leader")[0]["Session"], session["ID"]);
    assert_eq!(get(server, "/v1/query")[0]["Name"], "shop");
    assert_eq!(get(server, "/v1/config/service-defaults/web")["Protocol"], "http");
    assert_eq!(get(server, "/v1/catalog/service/mail")[0]["Address"], "192.0.2.1");
    for (token, key, status) in [(WEB, "web/answer", 200), (WEB, "db/password", 403), ("", "web/answer", 403)]
    {
        let response = ask(server, token, "GET", &format!("/v1/kv/{key}"), &Value::Null).unwrap();
        assert_eq!(response.0, status, "{key}: {}", response.1);
    }
}

#[test]
fn release_0_2_server_starts_with_all_its_data() {
    let server = with_data("server", &["-server", "-bootstrap"]);
    assert_has_all_data(&server);
    assert_eq!(get(&server, "/v1/agent/services")["web"]["Meta"]["team"], "a");
    assert_eq!(get(&server, "/v1/agent/checks")["service:db"]["Type"], "ttl");
    assert!(get(&server, "/v1/operator/keyring")[0]["Keys"].get(KEY).is_some());
    eventually(TIMEOUT, "DNS uses the persisted token", || {
        server.dig(&["web.service.consul"]).contains(&server.address.to_string()).then_some(())
    });
    std::assert_matches!(server.dig(&["db.service.consul"])[..], []);
}

#[test]
fn release_0_2_client_serves_its_replica_under_acls_without_servers() {
    let client = with_data("client", &[]);
    eventually(TIMEOUT, "DNS answers", || {
        client.dig(&["web.service.consul"]).contains(&"127.77.20.1".to_owned()).then_some(())
    });
    std::assert_matches!(client.dig(&["db.service.consul"])[..], []);
    assert_eq!(eventually(TIMEOUT, "the API responds", || instances(&client, WEB, "db")), 0);
}

#[test]
fn release_0_2_snapshot_file_is_restored_completely() {
    let server = machine("new", &["-server", "-bootstrap"]).started();
    let first = eventually(TIMEOUT, "ACLs are bootstrapped", || {
        let (status, _, body) = server.request("PUT", "/v1/acl/bootstrap", b"")?;
        (status == 200).then(|| serde_json::from_slice::<Value>(&body).unwrap())
    });
    let mut restore = corediscover();
    restore.args(["snapshot", "restore", &format!("{FIXTURES}/backup.snap")]);
    restore.env("CONSUL_HTTP_ADDR", server.socket(8500).to_string());
    let (code, _, error) = decode_output(
        &restore.env("CONSUL_HTTP_TOKEN", first["SecretID"].as_str().unwrap()).output().unwrap(),
    );
    assert_eq!(code, 0, "{error}");
    assert_has_all_data(&server);
    assert_eq!(instances(&server, MANAGEMENT, "mail"), Some(1));
}
