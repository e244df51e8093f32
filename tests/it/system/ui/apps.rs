//! Tests the view of applications. The test sends the heartbeats of the agent's machine.

use serde_json::{Map, Value, json};

use super::{HOSTILE, MAIN, SHOWN, page_of, started};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::isolate;

const FAILING: &str = "app.shop.web@v1-2.service";

/// Fetches the plan. Once it has both replicas, returns a heartbeat in which only [`FAILING`] is not ready.
fn heartbeat_of(machine: &Machine) -> Option<String> {
    let (_, _, plan) = machine.request("PUT", "/v1/agent/scheduler", br#"{"Report": {"MachineID": "1"}}"#)?;
    let plan: Value = serde_json::from_slice(&plan).ok()?;
    let mut units = Map::new();
    for assignment in plan["Units"].as_array()? {
        let name = assignment["Unit"]["Name"].as_str()?;
        let (health, detail) =
            if name == FAILING { ("failed", "it ran out of memory") } else { ("ready", "") };
        let state = json!({
            "Token": assignment["Token"], "Version": assignment["Unit"]["Version"], "Phase": "launched",
            "Health": health, "Detail": detail,
        });
        units.insert(name.to_owned(), state);
    }
    let is_complete = units.len() == 2;
    let report = json!({ "MachineID": "1", "Epoch": plan["Epoch"], "Units": units });
    is_complete.then(|| json!({ "Epoch": plan["Epoch"], "Report": report }).to_string())
}

fn revision(number: u64, outcome: &str, reason: &str) -> Value {
    let web = json!({
        "Version": format!("v{number}"), "Replicas": 2, "Image": format!("shop/web:{number}"),
        "Endpoints": ["http://ANY-MACHINE/shop"],
    });
    json!({
        "Number": number, "Time": 1_700_000_000, "Action": "deploy", "Outcome": outcome, "Reason": reason,
        "Services": { "web": web },
    })
}

#[test]
fn shows_the_services_of_an_application_and_why_a_deployment_failed() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "applications");
    page.shows(&["There are no applications", "corediscover deploy"]);
    page.assert_accessible("no applications");

    let revisions = [
        revision(1, "succeeded", ""),
        revision(2, "rolled-back", "web.1: its health check failed"),
        revision(3, "failed", HOSTILE),
    ];
    let record = json!({ "format": 1, "Revisions": revisions });
    assert!(machine.put("/v1/kv/corediscover/apps/shop", &record.to_string()));
    assert!(machine.put("/v1/kv/corediscover/apps/damaged", "{"));
    page.shows(&[
        "web not running Image shop/web:1 Replicas 2 configured Routes http://ANY-MACHINE/shop",
        "succeeded Revision 1 deploy",
        "rolled back Revision 2 deploy",
        "web.1: its health check failed",
        "failed Revision 3 deploy",
        SHOWN,
        "corediscover/apps/damaged is not a valid deployment record",
    ]);

    // The inactive unit stores a version, so it must not count as a third replica.
    let units = [
        ("app.shop.web@v1.service", "inactive"),
        ("app.shop.web@v1-1.service", "launched"),
        (FAILING, "launched"),
    ];
    let changes = units.map(|(name, desired)| {
        let unit = json!({ "Name": name, "Text": "[Service]\nExecStart=/bin/true" });
        json!({ "Put": { "Unit": unit, "Desired": desired } })
    });
    assert!(machine.put("/v1/agent/scheduler", r#"{"Report": {"MachineID": "1"}}"#));
    assert!(machine.put("/v1/scheduler/changes", &json!(changes).to_string()));
    let heartbeat = eventually(TIMEOUT, "both replicas are assigned", || heartbeat_of(&machine));
    for text in [
        "web degraded Image shop/web:1 Replicas 1 of 2 ready",
        "failed web@v1-2 on m1 it ran out of memory",
        "ready web@v1-1 on m1",
    ] {
        // The heartbeats must continue, because the replicas of a silent machine do not count as ready.
        eventually(TIMEOUT, text, || {
            machine.put("/v1/agent/scheduler", &heartbeat);
            let shown = page.value(&format!(r"{MAIN}.innerText.replace(/\s+/g, ' ')")).ok()?;
            shown.as_str()?.contains(text).then_some(())
        });
    }
    page.assert_accessible("applications");
    assert_eq!(page.value(&format!("{MAIN}.querySelectorAll('img, script').length")), Ok(json!(0)));
    assert_eq!(page.troubles, [""; 0]);
}
