//! Tests the view of the scheduler's units. The test sends the heartbeats of the agent's machine.

use serde_json::{Value, json};

use super::{page_of, started};
use crate::support::eventually;
use crate::support::machine::TIMEOUT;
use crate::support::netns::isolate;

#[test]
fn shows_the_machine_of_a_unit_and_why_the_unit_left_it() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "units");
    page.shows(&["fleet up --scheduler"]);
    let change = |change: Value| assert!(machine.put("/v1/scheduler/changes", &json!([change]).to_string()));
    let mut shows = |text: &str| {
        eventually(TIMEOUT, text, || {
            machine.put("/v1/agent/scheduler", r#"{"Report": {"MachineID": "1"}}"#);
            let shown = page.value(r"document.querySelector('main').innerText.replace(/\s+/g, ' ')").ok()?;
            shown.as_str()?.contains(text).then_some(())
        });
    };
    shows("There are no units");
    let unit = json!({ "Name": "web@1.service", "Text": "[Service]\nExecStart=/bin/true" });
    change(json!({ "Put": { "Unit": unit, "Desired": "launched" } }));
    shows("web@1.service not ready m1");
    change(json!({ "Drain": { "Node": "m1", "Drain": "force" } }));
    shows("no machine can run it: m1: it is drained");
    page.assert_accessible("units");

    page.value("document.querySelector('tbody a').click()").unwrap();
    page.shows(&["Desired state launched", "Excluded machines m1", "Left m1: it is drained"]);
    page.assert_accessible("unit");

    page.view("overview", None, "web@1.service is not running");
    page.shows(&["a unit that is down has no checks"]);
    page.assert_accessible("overview");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn shows_why_a_unit_is_not_healthy_and_the_next_command() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "units");
    let unit = json!({ "Name": "db.service", "Text": "[Service]\nExecStart=/bin/true" });
    let change = json!([{ "Put": { "Unit": unit, "Desired": "launched" } }]);
    assert!(machine.put("/v1/scheduler/changes", &change.to_string()));
    let heartbeat = |report: Value| {
        let body = json!({ "Report": report }).to_string();
        let (_, _, response) = machine.request("PUT", "/v1/agent/scheduler", body.as_bytes())?;
        serde_json::from_slice::<Value>(&response).ok()
    };
    let plan = eventually(TIMEOUT, "the unit is assigned", || {
        let plan = heartbeat(json!({ "MachineID": "1" }))?;
        plan["Units"][0].is_object().then_some(plan)
    });
    let mut shows = |mut state: Value, texts: &[&str]| {
        state["Token"] = plan["Units"][0]["Token"].clone();
        state["Version"] = plan["Units"][0]["Unit"]["Version"].clone();
        state["Phase"] = "launched".into();
        eventually(TIMEOUT, texts[0], || {
            heartbeat(json!({ "MachineID": "1", "Epoch": plan["Epoch"], "Units": { "db.service": state } }));
            let shown = page.value(r"document.querySelector('main').innerText.replace(/\s+/g, ' ')").ok()?;
            let shown = shown.as_str()?;
            texts.iter().all(|text| shown.contains(text)).then_some(())
        });
    };
    shows(
        json!({ "Health": "failed", "Detail": "it waits for its data: /srv/pg does not exist" }),
        &[
            "db.service waiting for data m1",
            "/srv/pg does not exist",
            "--without-data db.service m1",
            "findmnt",
        ],
    );
    shows(
        json!({ "Health": "failed", "Detail": "its healthcheck fails" }),
        &["db.service unhealthy m1", "its healthcheck fails", "journalctl"],
    );
    shows(json!({ "Health": "ready", "Active": "inactive" }), &["db.service finished m1"]);
    assert_eq!(page.troubles, [""; 0]);
}
