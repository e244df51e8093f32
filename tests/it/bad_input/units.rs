//! Tests the limits on units and heartbeats, with an agent whose memory is limited.

use serde_json::{Value, json};

use super::limits::{expect, server};
use crate::acl::ask;
use crate::support::concurrent::count_accepted;
use crate::support::{TIMEOUT, eventually};

const CHANGES: &str = "/v1/scheduler/changes";
const HEARTBEAT: &str = "/v1/agent/scheduler";

fn units(prefix: &str, count: usize, lines: &str) -> Value {
    let text = format!("[Service]\nExecStart=/bin/true\n{lines}");
    let unit = |number| json!({"Name": format!("{prefix}-{number}.service"), "Text": text, "Version": 1});
    (0..count).map(|number| json!({"Put": {"Unit": unit(number), "Desired": "launched"}})).collect()
}

#[test]
fn units_are_limited_by_their_size_after_specifiers_are_replaced() {
    let (machine, name) = (server(), "n".repeat(180));
    for (count, lines, repeats, status, message) in [
        (15, 15, 1000, 400, "the limit is 65536: use fewer specifiers"),
        (1000, 1, 30, 400, "the limit is 2097152: submit fewer units"),
        (1, 1, 100, 400, "the limit is 8192: shorten"),
        (10, 4, 2, 200, "true"),
    ] {
        let rules = format!("[X-Fleet]\nConflicts={}\n", "%n".repeat(repeats)).repeat(lines);
        expect(&machine, "PUT", CHANGES, &units(&name, count, &rules), status, message);
    }
}

#[test]
fn concurrent_submissions_stay_within_4096_units() {
    let machine = server();
    let submit = |number| ask(&machine, "", "PUT", CHANGES, &units(&format!("u{number}"), 512, "")).unwrap();
    assert_eq!(count_accepted(16, (400, "limited to 4096 units"), submit), 8);
}

#[test]
fn long_problem_becomes_one_short_line_and_the_heartbeat_is_accepted() {
    let machine = server();
    let problem = format!("full\n\u{1b}[2J{}", "é".repeat(500_000));
    expect(&machine, "PUT", HEARTBEAT, &json!({"Report": {"MachineID": "a", "Problem": problem}}), 200, "");
    expect(&machine, "PUT", CHANGES, &units("web", 100, ""), 200, "");
    let state = eventually(TIMEOUT, "the units are planned", || {
        machine.get("/v1/scheduler/state").filter(|state| state["Unplanned"] == false)
    });
    let shown = state["Machines"]["m1"]["Problem"].as_str().unwrap();
    assert!(shown.starts_with("full  [2Jé") && shown.ends_with("(truncated)"), "{shown}");
    assert!(state.to_string().len() < 300_000);
    for (report, message) in [
        (json!({"MachineID": problem}), "Report.MachineID"),
        (json!({"MachineID": "a", "Metadata": {"key": problem}}), "Report.Metadata"),
        (json!({"MachineID": "a", "Units": {&problem: {}}}), "Report.Units"),
    ] {
        expect(&machine, "PUT", HEARTBEAT, &json!({"Report": report}), 400, message);
    }
}
