//! Tests alerts with real agents and a webhook on loopback.

mod failures;
mod receiver;
mod settings;

use serde_json::json;

use self::receiver::Receiver;
use crate::support::machine::{Machine, formed};

/// The disks of the machine that runs the tests must not cause alerts.
const QUICK: &str = "--delay 1s --disk-percent 100";

fn server(flags: &[&str]) -> Machine {
    let machine = Machine::agent("m1", &[&["-server", "-bootstrap"], flags].concat()).started();
    formed(&[&machine], 1);
    machine
}

/// Runs a script in the machine's home directory, and returns all of its output.
#[track_caller]
fn run(machine: &Machine, code: i32, script: &str) -> String {
    let (found, output, errors) = machine.types(script.trim_start_matches("sudo "));
    assert_eq!(found, code, "{script}\n{output}{errors}");
    output + &errors
}

#[track_caller]
fn set(machine: &Machine, code: i32, url: &str, flags: &str) -> String {
    run(machine, code, &format!("echo {url} | corediscover alerts set --webhook-file - {flags}"))
}

/// Sets the webhook and the heartbeat.
#[track_caller]
fn turn_on(machine: &Machine, flags: &str) -> Receiver {
    let receiver = Receiver::start();
    run(machine, 0, &format!("echo {} >heartbeat.url", receiver.url("beat")));
    set(machine, 0, &receiver.url("hook"), &format!("--heartbeat-file heartbeat.url {flags}"));
    receiver
}

/// Registers a service whose check has this status and output.
fn set_health(machine: &Machine, service: &str, status: &str, output: &str) {
    let definition = json!({"Name": service, "Check": {"CheckID": service, "TTL": "1h", "Status": status}});
    assert!(machine.put("/v1/agent/service/register", &definition.to_string()));
    let update = json!({"Status": status, "Output": output});
    assert!(machine.put(&format!("/v1/agent/check/update/{service}"), &update.to_string()));
}
