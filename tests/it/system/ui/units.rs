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
