//! Tests the HTTP API over TLS: configured and self-signed certificates, renewal, and client certificates.

use std::path::Path;

use corediscover_host::files::{MODE_PRIVATE, MODE_PUBLIC, write_atomic};
use serde_json::Value;

use crate::support::corediscover;
use crate::support::etcd::tls_file;
use crate::support::machine::{Machine, formed};

/// The HTTPS port, which test machines use for nothing else. The certificates do not cover the machines'
/// addresses, so commands must set the server name.
const PORT: &str = "8501";

fn copy(name: &str, to: &Path, mode: u32) -> String {
    write_atomic(to, &std::fs::read(tls_file(name)).unwrap(), mode).unwrap();
    to.display().to_string()
}

/// Lists the Raft peers over HTTPS with these environment variables. Returns the exit status and all output.
fn list_peers(machine: &Machine, variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = corediscover();
    command.args(["operator", "raft", "list-peers"]);
    command.env("CONSUL_HTTP_ADDR", format!("https://{}:{PORT}", machine.address));
    let output = command.envs(variables.iter().copied()).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[test]
fn self_signed_https_works_only_for_clients_that_skip_verification() {
    let machine = Machine::agent("made", &["-server", "-bootstrap", "-https-port", PORT]).started();
    formed(&[&machine], 1);
    let (code, text) = list_peers(&machine, &[("CONSUL_HTTP_SSL_VERIFY", "false")]);
    assert_eq!(code, Some(0), "{text}");
    let (code, text) = list_peers(&machine, &[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("ertificate") && text.contains("-ca-file"), "{text}");
    assert!(machine.log().contains("a temporary self-signed certificate"), "{}", machine.log());
}

#[test]
fn verify_incoming_requires_client_certificate_and_reload_loads_renewed_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let certificate = copy("server.pem", &at("cert.pem"), MODE_PUBLIC);
    let key = copy("server-key.pem", &at("key.pem"), MODE_PUBLIC);
    let text = serde_json::json!({
        "ports": { "https": 8501 },
        "tls": {
            "defaults": { "cert_file": certificate, "key_file": key, "ca_file": tls_file("ca.pem") },
            "https": { "verify_incoming": true },
        },
    });
    write_atomic(&at("agent.json"), text.to_string().as_bytes(), MODE_PRIVATE).unwrap();
    let file = at("agent.json").display().to_string();
    let machine = Machine::agent("verified", &["-server", "-bootstrap", "-config-file", &file]).started();
    formed(&[&machine], 1);
    assert!(machine.log().contains(&format!("the private key {key} is world-readable")), "{}", machine.log());

    let (authority, other) = (tls_file("ca.pem"), tls_file("other-ca.pem"));
    let (client, client_key) = (tls_file("client.pem"), tls_file("client-key.pem"));
    let named = ("CONSUL_TLS_SERVER_NAME", "localhost");
    let trusting = [named, ("CONSUL_CACERT", &authority)];
    let known = [("CONSUL_CLIENT_CERT", client.as_str()), ("CONSUL_CLIENT_KEY", &client_key)];
    let (code, text) = list_peers(&machine, &[&trusting[..], &known].concat());
    assert_eq!(code, Some(0), "{text}");
    for refused in [trusting.to_vec(), [&[named, ("CONSUL_CACERT", other.as_str())][..], &known].concat()] {
        let (code, text) = list_peers(&machine, &refused);
        assert_eq!(code, Some(1), "{refused:?}: {text}");
    }

    let mut doctor = corediscover();
    doctor.args(["doctor", "--json", "--docker-host", "unix:///none", "--ca-file", &authority]);
    doctor.env("CONSUL_HTTP_ADDR", format!("https://{}:{PORT}", machine.address));
    let output = doctor.env(named.0, named.1).envs(known).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut checks = report["checks"].as_array().unwrap().iter();
    let cluster = checks.find(|check| check["name"] == "cluster").unwrap();
    assert!(cluster["not_checked"][0].is_null(), "doctor must reach the agent: {report:#}");

    // A reload with a mismatched key fails and changes nothing. A matching pair is accepted.
    copy("client.pem", &at("cert.pem"), MODE_PUBLIC);
    let (code, _, errors) = machine.command(&["reload"]);
    assert_eq!(code, 1, "{errors}");
    assert!(errors.contains("cannot be used together"), "{errors}");
    assert_eq!(list_peers(&machine, &[&trusting[..], &known].concat()).0, Some(0));
    copy("client-key.pem", &at("key.pem"), MODE_PRIVATE);
    assert_eq!(machine.command(&["reload"]).0, 0);
    let (code, text) = list_peers(&machine, &[&trusting[..], &known].concat());
    assert_eq!(code, Some(0), "{text}");
}
