//! Tests that invalid input causes a clear error with an exit status or HTTP status, and loses no data.

mod disk;
mod dns;
mod endless;
mod http;
mod limits;
mod reserved;
mod start;
mod units;

use std::fs::{self, File};

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually};

/// Starts a server with a service and a KV entry, both of which must survive the test.
fn server() -> Machine {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    assert!(machine.put("/v1/agent/service/register", r#"{"Name": "before", "Port": 80}"#));
    assert!(machine.put("/v1/kv/before", "value"));
    assert_data_intact(&machine);
    machine
}

#[track_caller]
fn assert_data_intact(machine: &Machine) {
    eventually(TIMEOUT, "the service resolves in DNS", || {
        (machine.dig(&["before.service.consul"]) == [machine.address.to_string()]).then_some(())
    });
    let answer = machine.request("GET", "/v1/kv/before?raw&consistent", b"");
    let (status, _, body) = answer.unwrap_or_else(|| panic!("no response: {}", machine.log()));
    assert_eq!((status, body.as_slice()), (200, &b"value"[..]));
    assert!(machine.get("/v1/agent/services").unwrap()["before"].is_object());
}

/// Runs the binary and asserts that it exits with status `code` and prints `words` and a hint to stderr.
#[track_caller]
fn refused(arguments: &[&str], code: i32, words: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut command = corediscover();
    command
        .args(arguments)
        .stdout(File::create(dir.path().join("out")).unwrap())
        .stderr(File::create(&log).unwrap());
    let mut process = Running::start("corediscover", &mut command);
    let found = process.exit_code(TIMEOUT);
    let text = fs::read_to_string(&log).unwrap();
    assert_eq!(found, Some(code), "{arguments:?}: {text}");
    for word in words {
        assert!(text.contains(word), "{arguments:?}: `{word}` is not in: {text}");
    }
    let advised = text.contains("\nhint: ") || text.contains("try '--help'");
    assert!(advised && !text.contains("panicked"), "{arguments:?}: {text}");
}
