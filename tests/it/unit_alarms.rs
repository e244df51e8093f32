//! `status` and `doctor` report the same problems of units. The test sends the heartbeats of the agent's machine.

use serde_json::{Value, json};

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

#[test]
fn status_and_doctor_report_an_interrupted_update_and_the_fixes_need_no_list_of_machines() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    eventually(TIMEOUT, "the leader accepts a heartbeat", || {
        machine.put("/v1/agent/scheduler", r#"{"Report": {"MachineID": "1"}}"#);
        machine.get("/v1/scheduler/state").filter(|state| state["Machines"]["m1"].is_object())
    });
    let changes = [1, 2].map(|number| {
        let text = format!("[Service]\nExecStart=/usr/bin/docker run -v data:/data web:{number}");
        json!({"Put": {"Unit": {"Name": format!("web@{number}.service"), "Text": text}, "Desired": "launched"}})
    });
    assert!(machine.put("/v1/scheduler/changes", &json!(changes).to_string()));

    let mixed = "the instances of web@.service run in 2 versions";
    let (_, status, _) = machine.types("corediscover status");
    assert!(status.contains("The scheduler reports ") && status.contains(mixed), "{status}");
    let (_, report, _) = machine.types(
        "echo secret >token; corediscover doctor --token-file token --json --docker-host unix:///nonexistent",
    );
    let report: Value = serde_json::from_str(&report).unwrap();
    let check =
        report["checks"].as_array().unwrap().iter().find(|check| check["name"] == "scheduler").unwrap();
    let finding = check["findings"].as_array().unwrap().iter().find(|one| one["symptom"] == mixed);
    let fix = finding.unwrap_or_else(|| panic!("{check:#}"))["fix"].as_str().unwrap();
    assert_eq!(finding.unwrap()["level"], "warning");
    assert!(fix.contains("CONSUL_HTTP_TOKEN_FILE=/") && !fix.contains("secret"), "{fix}");
    let (code, output, errors) = machine.types(fix.trim_start_matches("sudo "));
    assert!(code == 0 && output.contains("web"), "{fix}: {output}{errors}");
    eventually(TIMEOUT, "the unit is pinned to its volume", || {
        machine.get("/v1/scheduler/state").filter(|state| state["Pins"]["web@1.service"]["Node"] == "m1")
    });
}

#[test]
fn force_leave_names_the_units_whose_data_is_on_the_machine() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    eventually(TIMEOUT, "the leader accepts a heartbeat", || {
        machine.put("/v1/agent/scheduler", r#"{"Report": {"MachineID": "1"}}"#);
        machine.get("/v1/scheduler/state").filter(|state| state["Machines"]["m1"].is_object())
    });
    let put = |name: &str| json!({"Put": {"Unit": {"Name": name, "Text": "[Service]\nExecStart=/bin/true"}, "Desired": "launched"}});
    let changes =
        json!([put("db.service"), put("web.service"), {"Unpin": {"Name": "db.service", "To": "m1"}}]);
    assert!(machine.put("/v1/scheduler/changes", &changes.to_string()));
    let (code, _, errors) = machine.types("corediscover force-leave m1");
    assert!(
        code == 0 && errors.contains("m1 may have the only copy of the data of db.service. Keep"),
        "{errors}"
    );
}
