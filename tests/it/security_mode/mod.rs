//! Tests the security mode and the machine tokens with real agents.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

mod anonymous;
mod flag;
mod tokens;
mod transitions;

use std::fs;

use serde_json::{Value, json};

use crate::acl::ask;
use crate::support::machine::{Machine, TIMEOUT, exchange};
use crate::support::{corediscover, decode_output, eventually};

const ENCRYPT: [&str; 2] = ["-hcl", r#"encrypt = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=""#];
const SECURITY: &str = "/v1/operator/security";
const REGISTER: &str = "/v1/agent/service/register";

/// The only server of a cluster with a key.
fn server(flags: &[&str]) -> Machine {
    Machine::agent("s1", &[&["-server", "-bootstrap"], &ENCRYPT[..], flags].concat())
}

fn client(server: &Machine, flags: &[&str]) -> Machine {
    Machine::agent("c1", &[&["-retry-join", &server.address.to_string()], &ENCRYPT[..], flags].concat())
}

/// Waits for a machine token's file, and returns the secret.
fn token(machine: &Machine, name: &str) -> String {
    eventually(TIMEOUT, &format!("{} has a {name} token", machine.name), || {
        fs::read_to_string(machine.data().join("tokens").join(name)).ok()
    })
}

/// Waits until the agent enforces `mode` and has the tokens that the mode needs.
fn await_mode(machine: &Machine, mode: &str) {
    eventually(TIMEOUT, &format!("{} is in the mode {mode}", machine.name), || {
        machine
            .get(SECURITY)
            .filter(|status| status["Mode"] == mode && status["TokensReady"] == (mode != "off"))
    });
}

/// The status of the first response.
fn status(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> u16 {
    eventually(TIMEOUT, &format!("{} responds", machine.name), || ask(machine, token, method, path, body)).0
}

fn get(machine: &Machine, token: &str, path: &str) -> u16 {
    status(machine, token, "GET", path, &Value::Null)
}

fn await_get(machine: &Machine, token: &str, path: &str, wanted: u16) {
    eventually(TIMEOUT, &format!("{path} returns {wanted}"), || {
        (get(machine, token, path) == wanted).then_some(())
    });
}

/// Sends a request that must succeed, and returns its JSON. Retries while there is no leader.
fn call(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> Value {
    let (status, text) = eventually(TIMEOUT, path, || {
        ask(machine, token, method, path, body).filter(|(status, _)| *status < 500)
    });
    assert_eq!(status, 200, "{method} {path}: {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Runs a command with a token; returns its exit code, stdout and stderr.
fn run(machine: &Machine, token: &str, arguments: &[&str]) -> (i32, String, String) {
    let mut command = corediscover();
    command.args(arguments).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
    decode_output(&command.env("CONSUL_HTTP_TOKEN", token).output().unwrap())
}

#[track_caller]
fn succeed(machine: &Machine, token: &str, arguments: &[&str]) -> String {
    let (code, text, errors) = run(machine, token, arguments);
    assert_eq!(code, 0, "{arguments:?}: {text}{errors}");
    text
}

fn resolves(machine: &Machine, name: &str) -> bool {
    machine.dig(&[&format!("{name}.consul")]) == [machine.address.to_string()]
}

fn await_dns(machine: &Machine, name: &str, wanted: bool) {
    eventually(TIMEOUT, &format!("{name} resolves: {wanted}"), || {
        (resolves(machine, name) == wanted).then_some(())
    });
}

/// Whether the token may request the reboot lock for `node`. The cluster may still postpone the reboot.
fn may_reboot(machine: &Machine, token: &str, node: &str) -> bool {
    let headers = format!("fleet-lock-protocol: true\r\nX-Consul-Token: {token}\r\n");
    let body = json!({"client_params": {"group": "default", "id": node}}).to_string();
    eventually(TIMEOUT, "the reboot request is decided", || {
        let (status, ..) =
            exchange(machine.socket(8500), "POST", "/v1/pre-reboot", &headers, body.as_bytes(), TIMEOUT)?;
        [200, 403, 409].contains(&status).then_some(status != 403)
    })
}

fn service_with_ttl(name: &str) -> Value {
    json!({"Name": name, "Check": {"TTL": "1h", "Status": "passing"}})
}
