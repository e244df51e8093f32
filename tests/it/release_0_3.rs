//! Tests that data directories and a snapshot file from release 0.3 (`tests/fixtures/release-0.3`) load without
//! data loss. Agents with old data get neither `-secure`, a key nor `connect`, so those must come from the data.

use std::fs;
use std::path::Path;

use openssl::x509::{X509, X509VerifyResult};
use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::formats::copy;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{corediscover, decode_output, eventually};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/release-0.3");
/// A global token that can write the KV entries under `web/`.
const WEB: &str = "22222222-2222-4222-8222-222222222222";
/// The address that the server of `dc1` had when the fixture was recorded.
const SERVER_WAS_AT: &str = "127.230.0.1";
const SERVER: [&str; 2] = ["-server", "-bootstrap"];

fn fixture(name: &str) -> String {
    fs::read_to_string(Path::new(FIXTURES).join(name)).unwrap()
}

fn with_data(name: &str, flags: &[&str]) -> Machine {
    let machine = Machine::agent(name, flags);
    copy(&Path::new(FIXTURES).join(name), &machine.data());
    machine.started()
}

fn secondary(flags: &[&str]) -> Machine {
    with_data(
        "server-dc2",
        &[&SERVER, &["-datacenter", "dc2", "-primary-datacenter", "dc1"][..], flags].concat(),
    )
}

fn get(machine: &Machine, path: &str) -> Value {
    serde_json::from_str(&manage(machine, "GET", path, &Value::Null)).unwrap()
}

/// Returns the status and body of a request. Retries while there is no leader.
fn send(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> (u16, String) {
    eventually(TIMEOUT, &format!("{} serves {method} {path}", machine.name), || {
        ask(machine, token, method, path, body).filter(|(status, _)| *status < 500)
    })
}

#[track_caller]
fn run(machine: &Machine, token: &str, arguments: &[&str]) -> String {
    let mut command = corediscover();
    command.args(arguments).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
    let (code, output, errors) = decode_output(&command.env("CONSUL_HTTP_TOKEN", token).output().unwrap());
    assert_eq!(code, 0, "{arguments:?}: {output}{errors}");
    output
}

#[track_caller]
fn await_dns(machine: &Machine, name: &str, address: &str) {
    eventually(TIMEOUT, &format!("{name} resolves to {address}"), || {
        (machine.dig(&[name]) == [address]).then_some(())
    });
}

fn assert_is_secured(machine: &Machine) {
    let security = eventually(TIMEOUT, "the API responds", || machine.get("/v1/operator/security"));
    assert_eq!(security["Mode"], "on");
    let (status, body) = send(machine, "", "PUT", "/v1/agent/service/register", &json!({"Name": "new"}));
    assert_eq!(status, 403, "{body}");
}

fn assert_has_only_the_policy_web(machine: &Machine, token: &str) {
    for (key, wanted) in [("web/new", 200), ("db/new", 403)] {
        let (status, body) = send(machine, token, "PUT", &format!("/v1/kv/{key}"), &json!(1));
        assert_eq!(status, wanted, "{key}: {body}");
    }
}

fn assert_has_kv_entries_and_services(machine: &Machine) {
    let entry = &get(machine, "/v1/kv/web/answer")[0];
    assert_eq!((&entry["Value"], &entry["Flags"]), (&json!("NDI="), &json!(7)));
    assert_eq!(run(machine, MANAGEMENT, &["kv", "get", "db/password"]), "secret\n");
    assert_eq!(get(machine, "/v1/catalog/service/mail")[0]["ServicePort"], 25);
    await_dns(machine, "mail.service.consul", "192.0.2.1");
}

fn assert_has_the_signed_unit(machine: &Machine) {
    let recorded: Value = serde_json::from_str(&fixture("units.json")).unwrap();
    let unit = &get(machine, "/v1/scheduler/units?name=hello.service")[0];
    for field in ["Name", "Text", "Version", "Signature"] {
        assert_eq!(unit[field], recorded[0][field], "{field}");
    }
    let endpoint = format!("--endpoint=http://{}", machine.socket(8500));
    let list = run(machine, MANAGEMENT, &["fleet", "list-unit-files", &endpoint]);
    assert!(
        list.lines().any(|line| line.starts_with("hello.service") && line.contains("inactive")),
        "{list}"
    );
    assert_eq!(
        run(machine, MANAGEMENT, &["fleet", "cat", &endpoint, "hello.service"]),
        fixture("hello.service")
    );
}

fn assert_accepts_the_jwt(machine: &Machine) {
    let login = json!({"AuthMethod": "ci", "BearerToken": fixture("web.jwt").trim()});
    let (status, body) = send(machine, "", "POST", "/v1/acl/login", &login);
    assert_eq!(status, 200, "{body}");
    let token: Value = serde_json::from_str(&body).unwrap();
    assert_has_only_the_policy_web(machine, token["SecretID"].as_str().unwrap());
}

/// The leader renews the root certificate after five years, so this checks the root's name and key, and no dates.
fn assert_signs_with_the_recorded_root(machine: &Machine) {
    let parse = |pem: &Value| X509::from_pem(pem.as_str().unwrap().as_bytes()).unwrap();
    let recorded = X509::from_pem(fixture("root.pem").as_bytes()).unwrap();
    let key = recorded.public_key().unwrap();
    let leaf = parse(&get(machine, "/v1/agent/connect/ca/leaf/web")["CertPEM"]);
    assert_eq!(recorded.issued(&leaf), X509VerifyResult::OK);
    assert!(leaf.verify(&key).unwrap());
    let root = parse(&get(machine, "/v1/agent/connect/ca/roots")["Roots"][0]["RootCert"]);
    assert!(root.public_key().unwrap().public_eq(&key));
}

fn assert_has_all_data(machine: &Machine) {
    assert_has_kv_entries_and_services(machine);
    assert_has_only_the_policy_web(machine, WEB);
    assert_has_the_signed_unit(machine);
    assert_accepts_the_jwt(machine);
    assert_signs_with_the_recorded_root(machine);
}

#[test]
fn release_0_3_server_starts_with_all_its_data() {
    let server = with_data("server", &SERVER);
    assert_has_all_data(&server);
    await_dns(&server, "blue.web.service.consul", &server.address.to_string());
    assert_eq!(get(&server, "/v1/catalog/datacenters"), json!(["dc1", "dc2"]));
}

#[test]
fn release_0_3_server_stays_secured_with_the_same_machine_tokens() {
    let server = with_data("server", &SERVER);
    assert_is_secured(&server);
    for (name, wanted) in [("root", 200), ("template", 403)] {
        let token = fixture(&format!("server/tokens/{name}"));
        assert_eq!(send(&server, &token, "GET", "/v1/kv/db/password", &Value::Null).0, 200, "{name}");
        assert_eq!(send(&server, &token, "PUT", "/v1/kv/new", &json!(1)).0, wanted, "{name}");
    }
    assert_eq!(send(&server, "", "PUT", "/v1/kv/new", &json!(1)).0, 403);
}

#[test]
fn release_0_3_client_serves_its_replica_in_secure_mode_without_servers() {
    let client = with_data("client", &[]);
    assert_is_secured(&client);
    await_dns(&client, "web.service.consul", SERVER_WAS_AT);
}

#[test]
fn release_0_3_client_rejoins_its_server_with_its_service() {
    let server = with_data("server", &SERVER);
    let client = with_data("client", &["-retry-join", &server.address.to_string()]);
    await_dns(&server, "cache.service.consul", &client.address.to_string());
    assert_has_kv_entries_and_services(&client);
}

#[test]
fn release_0_3_datacenters_serve_requests_for_each_other() {
    let primary = with_data("server", &SERVER);
    // Both servers have new addresses, so one must be given the address of the other.
    let secondary = secondary(&["-retry-join-wan", &primary.address.to_string()]);
    assert_eq!(manage(&primary, "GET", "/v1/kv/web/answer?raw&dc=dc2", &Value::Null), "43");
    assert_eq!(manage(&secondary, "GET", "/v1/kv/web/answer?raw&dc=dc1", &Value::Null), "42");
    await_dns(&primary, "db.service.dc2.consul", "192.0.2.2");
}

#[test]
fn release_0_3_secondary_accepts_replicated_tokens_without_the_primary() {
    assert_has_only_the_policy_web(&secondary(&[]), WEB);
}

/// A restore changes neither the security mode nor the federation, so the new cluster is secured by its own flag.
#[test]
fn release_0_3_snapshot_file_is_restored_completely() {
    let key = r#"encrypt = "AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM=""#;
    let server = Machine::agent("new", &[&SERVER, &["-secure", "-hcl", key][..]].concat()).started();
    eventually(TIMEOUT, "the machine has its tokens", || {
        server.get("/v1/operator/security").filter(|security| security["TokensReady"] == true)
    });
    let root = fs::read_to_string(server.data().join("tokens/root")).unwrap();
    run(&server, &root, &["snapshot", "restore", &format!("{FIXTURES}/backup.snap")]);
    assert_has_all_data(&server);
    assert_is_secured(&server);
}
