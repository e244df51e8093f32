//! Tests registering services with the `services` command, and the support archive that `debug` creates.

use std::fs;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually};

#[test]
fn registers_services_from_flags_and_files() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    let (code, text, errors) = machine.command(&[
        "services",
        "register",
        "-name=web",
        "-id=web-1",
        "-address=10.0.0.1",
        "-port=80",
        "-tag=a",
        "-tag=b",
        "-meta=version=2",
        "-tagged-address=wan=192.0.2.1:8080",
    ]);
    assert_eq!((code, text.as_str(), errors.as_str()), (0, "Registered service: web\n", ""));
    let service = machine.get("/v1/agent/service/web-1").unwrap();
    assert_eq!((&service["Service"], &service["Port"]), (&json!("web"), &json!(80)));
    assert_eq!((&service["Tags"], &service["Meta"]), (&json!(["a", "b"]), &json!({ "version": "2" })));
    assert_eq!(service["TaggedAddresses"]["wan"], json!({ "Address": "192.0.2.1", "Port": 8080 }));

    let file = machine.home().join("db.hcl");
    let definition =
        b"services {\n name = \"db\"\n port = 5432\n check { ttl = \"1h\" }\n}\nservices { id = \"\" name = \"cache\" }\n";
    corediscover_host::files::write_atomic(&file, definition, 0o600).unwrap();
    let file = file.to_str().unwrap();
    let (code, text, errors) = machine.command(&["services", "register", file]);
    let registered = "Registered service: db\nRegistered service: cache\n";
    assert_eq!((code, text.as_str(), errors.as_str()), (0, registered, ""));
    assert_eq!(machine.get("/v1/agent/checks").unwrap()["service:db"]["Type"], json!("ttl"));
    let (code, text, _) = machine.command(&["services", "deregister", file]);
    assert_eq!((code, text.as_str()), (0, "Deregistered service: db\nDeregistered service: cache\n"));
    assert_eq!(machine.command(&["services", "deregister", "-id=web-1"]).0, 0);
    assert_eq!(machine.get("/v1/agent/services"), Some(json!({})));

    let (code, _, errors) = machine.command(&["services", "deregister", "-id=web-1"]);
    assert_eq!(code, 1);
    assert!(
        errors.contains("Error deregistering service \"web-1\": Unexpected response code: 404"),
        "{errors}"
    );
    for wrong in [&["services", "register"][..], &["services", "register", "-name=web", file]] {
        let (code, _, errors) = machine.command(wrong);
        assert_eq!(code, 2, "{errors}");
        assert!(errors.starts_with("Service registration requires "), "{errors}");
    }
}

#[test]
fn logs_service_names_invalid_in_dns_and_duplicate_check_ids() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    for name in ["web.v1", "db"] {
        let body = json!({ "Name": name, "Check": { "CheckID": "up", "TTL": "1h" } }).to_string();
        assert!(machine.put("/v1/agent/service/register", &body));
    }
    for words in ["Service name will not be discoverable via DNS due to", "now belongs to the service"] {
        eventually(TIMEOUT, words, || machine.log().contains(words).then_some(()));
    }
}

/// Extracts an archive and returns a function that reads a file from it.
fn unpacked(machine: &Machine, archive: &str) -> impl Fn(&str) -> Option<String> {
    let dir = machine.home().join("unpacked");
    fs::create_dir(&dir).unwrap();
    let archive = machine.home().join(archive);
    assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&dir).status().unwrap().success());
    move |name: &str| fs::read_to_string(dir.join(name)).ok()
}

#[test]
fn debug_archives_the_requested_targets_when_interrupted() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    let mut command = corediscover();
    command.current_dir(machine.home()).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
    command.args(["debug", "-output=found", "-capture=agent", "-capture=members", "-capture=metrics"]);
    command.stdout(Stdio::null());
    let mut running = Running::start("debug", &mut command);
    let metrics = machine.home().join("found/metrics.json");
    eventually(TIMEOUT, "metrics are captured", || {
        fs::metadata(&metrics).ok().filter(|file| file.len() > 0).map(drop)
    });
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(TIMEOUT), Some(0));
    assert!(!machine.home().join("found").exists(), "only the archive may remain");

    let file = unpacked(&machine, "found.tar.gz");
    let json = |name: &str| serde_json::from_str::<Value>(&file(name).unwrap()).unwrap();
    assert_eq!(json("found/agent.json")["Config"]["NodeName"], json!("m1"));
    assert_eq!(json("found/members.json")[0]["Name"], json!("m1"));
    assert_eq!(json("found/index.json")["Targets"], json!(["agent", "members", "metrics"]));
    assert!(file("found/metrics.json").unwrap().contains("\"Gauges\""));
    assert_eq!(file("found/host.json"), None, "`host` was not a capture target");

    let (code, _, errors) = machine.command(&["debug", "-capture=nothing"]);
    assert_eq!((code, errors.as_str()), (1, "==> Capture validation failed: target not found: nothing\n"));
}
