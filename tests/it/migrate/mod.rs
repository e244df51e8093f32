//! Tests the migration from Consul. The tests with a running Consul are part of `make test-all`.

pub(crate) mod consul;
mod copy;
mod data_directory;
mod dnsmasq;
mod follow;
mod reports;
mod snapshot;
mod system;
mod warnings;

use std::fs::File;
use std::path::Path;
use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{Running, decode_output, eventually};

/// The secrets in `tests/fixtures/consul-1.7.3`.
pub(crate) const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
const WEB: &str = "22222222-2222-4222-8222-222222222222";
const SNAPSHOT: &str = "consul-1.7.3/cluster.snap";

pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) {
    write_atomic(path, content.as_ref(), MODE_PRIVATE).unwrap();
}

/// Starts a one-server cluster that denies by default. Its directory has the file `consul.token`.
pub(crate) fn server(name: &str, flags: &[&str]) -> Machine {
    let acl =
        format!(r#"acl {{ enabled = true, default_policy = "deny", tokens {{ master = "{MANAGEMENT}" }} }}"#);
    let machine = Machine::agent(name, &[&["-server", "-bootstrap", "-hcl", &acl], flags].concat()).started();
    write(&machine.home().join("consul.token"), MANAGEMENT);
    eventually(TIMEOUT, "the server is ready", || {
        read(&machine, "acl/token/00000000-0000-0000-0000-000000000002")?;
        read(&machine, "catalog/service/consul")?.get(0).cloned()
    });
    machine
}

/// Reads from the API with the management token.
pub(crate) fn read(machine: &Machine, path: &str) -> Option<Value> {
    machine.get(&format!("/v1/{path}?token={MANAGEMENT}"))
}

/// A command line that has the management token.
fn typed(machine: &Machine, line: &str) -> Command {
    let mut command = machine.shell(line);
    command.env("CONSUL_HTTP_TOKEN", MANAGEMENT);
    command
}

/// Runs a command line, checks its exit status, and returns all its output.
#[track_caller]
pub(crate) fn run(machine: &Machine, line: &str, status: i32) -> String {
    let (code, stdout, stderr) = decode_output(&typed(machine, line).output().unwrap());
    assert_eq!(code, status, "{line}: {stdout}{stderr}");
    stdout + &stderr
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

/// Starts `migrate --follow`, and waits until it mirrors.
fn start_following(machine: &Machine, line: &str) -> Running {
    let log = File::create(machine.home().join("follow.log")).unwrap();
    let mut command = typed(machine, &format!("exec {line}"));
    let mut running = Running::start("migrate", command.stdout(log.try_clone().unwrap()).stderr(log));
    eventually(TIMEOUT, "migrate mirrors", || {
        assert!(running.is_alive(), "{}", follow_log(machine));
        follow_log(machine).contains(" in Consul and ").then_some(())
    });
    running
}

fn follow_log(machine: &Machine) -> String {
    std::fs::read_to_string(machine.home().join("follow.log")).unwrap()
}

/// Checks that a cluster has the data of the recorded snapshot.
fn assert_has_recorded_data(machine: &Machine) {
    let entries = machine.get(&format!("/v1/kv/app/?recurse&token={WEB}")).unwrap();
    let entries = entries
        .as_array()
        .unwrap()
        .iter()
        .map(|row| json!([row["Key"], row["Flags"], row["Value"], row["Session"]]));
    let wanted = json!([
        ["app/binary", 0, "AP/+", null],
        ["app/config", u64::MAX, "Z3LDvMOfIGRpY2g=", null],
        ["app/empty/", 0, null, null],
        ["app/leader", 0, "c2VydmVyLTE=", null],
    ]);
    assert_eq!(entries.collect::<Value>(), wanted);
    assert!(!machine.put_once(&format!("/v1/kv/app/config?token={WEB}"), ""));
    assert_eq!(machine.read("/v1/kv/app/config?token=legacy-secret").0, 403);
    for (path, field, wanted) in [
        ("acl/policy/name/app", "/ID", "9fcee254-641b-eb3e-0db6-f29a11c7d52f"),
        ("acl/role/name/developers", "/ID", "4b3b797c-c373-5732-ed33-925f63c74d48"),
        ("acl/token/abeb9946-af37-2fed-0f91-44c2a8a6119f", "/SecretID", WEB),
        ("query", "/0/ID", "98f2d87c-f09e-3d5f-8cd7-176504d39f91"),
        ("config/service-defaults/web", "/Protocol", "http"),
        ("health/checks/db", "/0/Definition/Interval", "10s"),
    ] {
        assert_eq!(read(machine, path).unwrap().pointer(field).unwrap(), wanted, "{path}");
    }
    // DNS works through the policy of the anonymous token.
    eventually(TIMEOUT, "the query resolves", || {
        (machine.dig(&["primary-db.query.consul"]) == ["10.0.9.1"]).then_some(())
    });
}
