//! Tests reloading a running agent's configuration through the HTTP API, the `reload` command and SIGHUP.

use std::path::Path;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use nix::sys::signal::Signal;

use crate::support::etcd::Etcd;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Writes a configuration file with these services to the directory.
fn write(dir: &Path, services: &[&str]) {
    let definitions: Vec<String> =
        services.iter().map(|name| format!(r#"{{"name": "{name}", "port": 80}}"#)).collect();
    let text = format!(r#"{{"services": [{}]}}"#, definitions.join(","));
    write_atomic(&dir.join("services.json"), text.as_bytes(), MODE_PRIVATE).unwrap();
}

#[track_caller]
fn until_found(machine: &Machine, found: &[&str], gone: &[&str]) {
    let address = machine.address.to_string();
    eventually(TIMEOUT, &format!("DNS and the catalog have {found:?} and not {gone:?}"), || {
        let catalog = machine.get("/v1/catalog/services")?;
        let dns = |name: &str| machine.dig(&[&format!("{name}.service.consul")]);
        let has = |name: &&str| catalog.get(name).is_some() && dns(name) == [address.as_str()];
        let lacks = |name: &&str| catalog.get(name).is_none() && dns(name).is_empty();
        (found.iter().all(has) && gone.iter().all(lacks)).then_some(())
    });
}

#[test]
fn reload_by_http_command_or_sighup_applies_changed_services() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &["one"]);
    let flags = ["-server", "-bootstrap", "-config-dir", &dir.path().display().to_string()];
    let machine = Machine::agent("reloaded", &flags).started();
    formed(&[&machine], 1);
    until_found(&machine, &["one"], &["two"]);
    assert!(machine.put("/v1/agent/service/register", r#"{"Name": "other", "Port": 81}"#));

    write(dir.path(), &["one", "two"]);
    let (status, _, body) = machine.request("PUT", "/v1/agent/reload", b"").unwrap();
    assert_eq!((status, body.as_slice()), (200, &b""[..]));
    until_found(&machine, &["one", "two", "other"], &[]);

    write(dir.path(), &["two"]);
    let outcome = machine.command(&["reload"]);
    assert_eq!(outcome, (0, "Configuration reload triggered\n".to_owned(), String::new()));
    until_found(&machine, &["two", "other"], &["one"]);

    write(dir.path(), &["three"]);
    machine.signal(Signal::SIGHUP);
    until_found(&machine, &["three", "other"], &["two"]);
}

#[test]
fn reload_with_invalid_file_changes_nothing_and_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &["one"]);
    let flags = ["-server", "-bootstrap", "-config-dir", &dir.path().display().to_string()];
    let mut machine = Machine::agent("kept", &flags).started();
    formed(&[&machine], 1);
    until_found(&machine, &["one"], &[]);
    let bad = dir.path().join("zz.json");
    let text = r#"{"service": {"name": "two"}, "no_such_key": 1}"#;
    write_atomic(&bad, text.as_bytes(), MODE_PRIVATE).unwrap();
    write(dir.path(), &["three"]);
    let name = bad.display().to_string();

    let (status, _, body) = machine.request("PUT", "/v1/agent/reload", b"").unwrap();
    let body = String::from_utf8(body).unwrap();
    assert_eq!(status, 500);
    for part in [name.as_str(), "invalid config key no_such_key", "\nhint: "] {
        assert!(body.contains(part), "{part}: {body}");
    }
    let (code, printed, errors) = machine.command(&["reload"]);
    assert_eq!((code, printed.as_str()), (1, ""), "{errors}");
    assert!(errors.starts_with("Error reloading: Unexpected response code: 500 (failed to parse "));
    assert!(errors.contains(&name) && errors.lines().last().unwrap().starts_with("hint: "), "{errors}");
    let lines = |machine: &Machine| {
        machine.log().lines().filter(|line| line.contains(&name) && line.contains("hint: ")).count()
    };
    assert_eq!(lines(&machine), 2);
    machine.signal(Signal::SIGHUP);
    eventually(TIMEOUT, "the log names the file", || (lines(&machine) == 3).then_some(()));
    until_found(&machine, &["one"], &["two", "three"]);

    std::fs::remove_file(&bad).unwrap();
    machine.signal(Signal::SIGHUP);
    until_found(&machine, &["three"], &["one", "two"]);
    assert!(machine.is_alive());
}

#[test]
fn sighup_also_reloads_an_agent_started_by_bootstrap() {
    let etcd = Etcd::start();
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &["one"]);
    let mut machine = Machine::bootstrap("bootstrapped", &etcd.url(), 1);
    machine.append_flags(&["-config-dir", &dir.path().display().to_string()]);
    machine.start();
    formed(&[&machine], 1);
    until_found(&machine, &["one"], &[]);
    write(dir.path(), &["two"]);
    machine.signal(Signal::SIGHUP);
    until_found(&machine, &["two"], &["one"]);
}
