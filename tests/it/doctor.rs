//! Tests `corediscover doctor` on a machine without an agent, etcd or Docker, where it reports what it could
//! not check. tests/cluster covers its findings on cluster machines.

use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use corediscover_base::address as machine;
use corediscover_base::address::{Flags, InterfaceAddress};
use corediscover_doctor::model::address::{Advertise, Facts, judge};
use corediscover_fleet::model::formation;
use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use corediscover_provision::model::Spec;
use corediscover_provision::model::etcd::Etcd;
use corediscover_provision::model::units::{AGENT, Place, unit_files_at};
use serde_json::Value;

use crate::support::{corediscover, soak};

/// Time limit for the command: 30 seconds for the slowest check, doubled for a busy machine.
const END_MAX: Duration = Duration::from_mins(1);

fn doctor(arguments: &[&str]) -> Output {
    let empty = tempfile::tempdir().unwrap();
    let mut command = corediscover();
    command.arg("doctor").args(arguments).arg("--data-dir").arg(empty.path().join("none"));
    for name in ["CONSUL_HTTP_ADDR", "DOCKER_HOST"] {
        command.env_remove(name);
    }
    // Simulate running under sudo, so that the printed commands are meant for a non-root user.
    command.env("SUDO_UID", "1000").output().unwrap()
}

fn check<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap()
}

#[test]
fn doctor_lists_skipped_checks_without_agent_etcd_and_docker() {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}", dir.path().join("none.sock").display());
    let machine_id = dir.path().join("machine-id");
    let output = doctor(&[
        "--json",
        "--etcd",
        "http://127.0.0.1:1",
        "--http-addr",
        "127.0.0.1:1",
        "--docker-host",
        &socket,
        "--machine-id-file",
        machine_id.to_str().unwrap(),
    ]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{report:#}");
    assert!(report["errors"].as_u64().unwrap() >= 2, "{report:#}");
    let etcd = &check(&report, "etcd")["findings"][0];
    assert!(etcd["symptom"].as_str().unwrap().starts_with("etcd at http://127.0.0.1:1 does not respond"));
    assert_eq!((&etcd["level"], etcd["cause"].is_string()), (&Value::from("error"), true));
    assert!(etcd["fix"].as_str().unwrap().starts_with("sudo sh -c "), "{etcd}");
    assert_eq!(check(&report, "keys")["not_checked"][0], "no etcd endpoint responds");
    let agent = check(&report, "cluster")["not_checked"][0].as_str().unwrap();
    assert!(agent.starts_with("no agent responds at http://127.0.0.1:1"), "{agent}");
    let summary = report["summary"].as_str().unwrap();
    assert!(summary.contains("etcd cannot be read (clock, etcd, keys, machine-id)"), "{summary}");
    assert!(report["skipped"].as_array().unwrap().iter().all(|skip| skip["fix"] != ""), "{report:#}");
    let id = &check(&report, "machine-id")["findings"][0]["symptom"];
    assert_eq!(*id, format!("{} is missing", machine_id.display()));
}

#[test]
fn doctor_finishes_when_services_accept_connections_but_never_respond() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("docker.sock");
    let _socket = UnixListener::bind(&path).unwrap();
    let begin = Instant::now();
    let output = doctor(&[
        "--json",
        "--etcd",
        &format!("http://{address}"),
        "--http-addr",
        &address,
        "--docker-host",
        &format!("unix://{}", path.display()),
    ]);
    soak::at_most("doctor", begin.elapsed(), END_MAX);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{report:#}");
    for (name, word) in [("etcd", "no response within"), ("docker", "does not respond")] {
        let symptom = check(&report, name)["findings"][0]["symptom"].as_str().unwrap();
        assert!(symptom.contains(word), "{symptom}");
    }
    // Other tests may use an agent's ports at the same time, which causes further findings.
    let port = silent.local_addr().unwrap().port();
    let held = format!("port {port}/tcp (HTTP) is in use by ");
    let ports = check(&report, "ports")["findings"].as_array().unwrap();
    let mut symptoms = ports.iter().map(|finding| finding["symptom"].as_str().unwrap());
    let ours = symptoms.find(|symptom| symptom.starts_with(&held)).unwrap_or_else(|| panic!("{report:#}"));
    assert!(ours.ends_with(&format!("(pid {})", std::process::id())), "{ours}");
}

#[test]
fn doctor_rejects_invalid_settings() {
    for wrong in [["--http-addr", "a:port"], ["--advertise", "nowhere"], ["--dns-port", "x"]] {
        let output = doctor(&wrong);
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{wrong:?}: {errors}");
        assert!(output.stdout.is_empty() && errors.contains(wrong[0]), "{wrong:?}: {errors}");
    }
}

#[test]
fn fleet_up_can_parse_a_unit_after_doctors_address_fix() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(AGENT);
    let place = Place { head: formation::HEAD, advertise: [10, 9, 0, 1].into(), is_server: true };
    let etcd = Etcd::Absent { join: vec!["10.9.0.1".parse().unwrap()] };
    let unit = unit_files_at(&Spec { etcd, ..Spec::default() }, place).unwrap().remove(0).text;
    let eth0 = InterfaceAddress {
        interface: "eth0".to_owned(),
        address: [10, 0, 0, 1].into(),
        prefix: 24,
        flags: Flags { up: true, ..Flags::default() },
    };
    let found = judge(&Facts {
        advertise: Advertise::Fixed([10, 9, 0, 1].into()),
        advertised: Ok([10, 9, 0, 1].into()),
        machine: machine::Facts { addresses: vec![eth0], ..machine::Facts::default() },
        unit: Some(path.display().to_string()),
        show: String::new(),
    });
    let (repair, rest) = found.findings[0].fix.split_once(" && ").unwrap();
    assert!(rest.starts_with("systemctl daemon-reload && systemctl restart "), "{rest}");
    for spelling in ["-advertise", "--advertise"] {
        let before = unit.replace("-advertise", spelling);
        write_atomic(&path, before.as_bytes(), MODE_PUBLIC).unwrap();
        assert!(Command::new("sh").args(["-c", repair]).status().unwrap().success(), "{repair}");
        let text = std::fs::read_to_string(&path).unwrap();
        let (old, new) = (format!(" {spelling} 10.9.0.1 "), format!(" {spelling} 10.0.0.1 "));
        assert!(before.contains(&old), "{before}");
        assert_eq!(text, before.replace(&old, &new), "{repair}");
        let facts = formation::Facts { unit: Some(text), ..formation::Facts::default() };
        assert_eq!(facts.advertised(), Some([10, 0, 0, 1].into()));
    }
}
