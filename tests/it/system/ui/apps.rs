//! Tests the view of applications. The test sends the heartbeats of the agent's machine.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::detail::restarted;
use corediscover_catalog::schedule::jobs::{self, CurrentRun, JobReport, LastRun};
use corediscover_catalog::schedule::rows::Move;
use serde_json::{Map, Value, json};

use super::chromium::Page;
use super::{HOSTILE, MAIN, SHOWN, page_of, started};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::isolate;

const FAILING: &str = "app.shop.web@v1-2.service";

/// The report of a machine without units.
fn empty_report() -> Value {
    json!({ "MachineID": "1", "Inventory": { "Abilities": [jobs::ABILITY] } })
}

/// Fetches the plan. Once it has all units in `details`, returns a heartbeat in which only [`FAILING`] is not ready.
fn heartbeat_of(machine: &Machine, details: &BTreeMap<&str, String>) -> Option<String> {
    let request = json!({ "Report": empty_report() }).to_string();
    let (_, _, plan) = machine.request("PUT", "/v1/agent/scheduler", request.as_bytes())?;
    let plan: Value = serde_json::from_slice(&plan).ok()?;
    let mut units = Map::new();
    for assignment in plan["Units"].as_array()? {
        let name = assignment["Unit"]["Name"].as_str()?;
        let (health, detail) = (if name == FAILING { "failed" } else { "ready" }, &details[name]);
        let state = json!({
            "Token": assignment["Token"], "Version": assignment["Unit"]["Version"], "Phase": "launched",
            "Health": health, "Detail": detail,
        });
        units.insert(name.to_owned(), state);
    }
    let is_complete = units.len() == details.len();
    let mut report = empty_report();
    (report["Epoch"], report["Units"]) = (plan["Epoch"].clone(), units.into());
    is_complete.then(|| json!({ "Epoch": plan["Epoch"], "Report": report }).to_string())
}

/// Sends heartbeats with these details until the page shows all `texts`. The units of a silent machine are not ready.
#[track_caller]
fn report_until(machine: &Machine, page: &mut Page, details: &BTreeMap<&str, String>, texts: &[&str]) {
    let heartbeat = eventually(TIMEOUT, "all units are assigned", || heartbeat_of(machine, details));
    for text in texts {
        eventually(TIMEOUT, text, || {
            machine.put("/v1/agent/scheduler", &heartbeat);
            let shown = page.value(&format!(r"{MAIN}.innerText.replace(/\s+/g, ' ')")).ok()?;
            shown.as_str()?.contains(text).then_some(())
        });
    }
}

fn submit(machine: &Machine, name: &str, desired: &str) {
    let unit = json!({ "Name": name, "Text": "[Service]\nExecStart=/bin/true" });
    assert!(machine.put("/v1/agent/scheduler", &json!({ "Report": empty_report() }).to_string()));
    let changes = json!([{ "Put": { "Unit": unit, "Desired": desired } }]);
    assert!(machine.put("/v1/scheduler/changes", &changes.to_string()));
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
    submit(&machine, "app.shop.web@v1.service", "inactive");
    let details = BTreeMap::from([
        ("app.shop.web@v1-1.service", String::new()),
        (FAILING, "it ran out of memory".to_owned()),
    ]);
    for name in details.keys() {
        submit(&machine, name, "launched");
    }
    let texts = [
        "web degraded Image shop/web:1 Replicas 1 of 2 ready Restarts 0 among the ready replicas",
        "failed web@v1-2 on m1 it ran out of memory",
        "ready web@v1-1 on m1",
    ];
    report_until(&machine, &mut page, &details, &texts);
    page.assert_accessible("applications");
    assert_eq!(page.value(&format!("{MAIN}.querySelectorAll('img, script').length")), Ok(json!(0)));
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn service_is_healthy_while_a_replica_spreads_to_another_machine() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "units");
    let copy = |role: &str, health: &str| json!({ "Role": role, "UpToDate": true, "State": { "Health": health, "Detail": "" } });
    let state = json!({
        "Machines": { "m1": { "Presence": "online" }, "m2": { "Presence": "online" } },
        "Units": { "app.shop.web@v1-1.service": {
            "Desired": "launched",
            "Copies": { "m1": copy("outgoing", "ready"), "m2": copy("current", "pending") },
            "Moves": [{ "From": "m1", "To": "m2", "Reason": Move::RESPREAD }],
        } },
        "Alarms": [],
    });
    // The test has only one machine, so it replaces the body of the agent's responses.
    let script = format!(
        "(real => {{
            window.fetch = async (...request) => {{
                const response = await real(...request);
                const isState = response.url.includes('/v1/scheduler/state');
                return isState ? new Response(JSON.stringify({state}), response) : response;
            }};
            return true;
        }})(window.fetch)"
    );
    page.value(&script).unwrap();
    page.view("applications", None, "web@v1-1");
    page.shows(&["web healthy", "1 of 1 ready", "moving web@v1-1 on m1"]);
}

#[test]
fn shows_restarts_and_the_runs_of_jobs() {
    const JOB: &str = "app.shop.report@cron-1.service";
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "applications");
    let mut revision = revision(1, "succeeded", "");
    revision["Services"]["report"] =
        json!({ "Replicas": 1, "Image": "shop/report", "Schedule": "0 12 * * *" });
    revision["Services"]["migrate"] = json!({ "Replicas": 1, "Image": "shop/migrate", "IsJob": true });
    revision["FinishedJobs"] = json!(["migrate"]);
    let record = json!({ "format": 1, "Revisions": [revision] });
    assert!(machine.put("/v1/kv/corediscover/apps/shop", &record.to_string()));

    let noon = |day: u8| format!("2024-01-0{day}T12:00:00Z").parse().unwrap();
    let mut report = JobReport { next: Some(noon(2)), ..JobReport::default() };
    let mut details = BTreeMap::from([
        ("app.shop.web@v1-1.service", restarted(1, "exit status 1")),
        ("app.shop.web@v1-3.service", restarted(3, "out of memory")),
        (JOB, report.to_string()),
    ]);
    for name in details.keys() {
        submit(&machine, name, "launched");
    }
    let texts = [
        "web healthy Image shop/web:1 Replicas 2 of 2 ready Restarts 4",
        "ready web@v1-3 on m1 it has restarted 3 times (last exit: out of memory)",
        "migrate job Image shop/migrate Last success Revision 1",
        "report scheduled Image shop/report Schedule 0 12 * * * in UTC Last run none on this machine Next run",
        "timer set report@cron-1 on m1",
    ];
    report_until(&machine, &mut page, &details, &texts);

    let mut shows = |report: &JobReport, texts: &[&str]| {
        details.insert(JOB, report.to_string());
        report_until(&machine, &mut page, &details, texts);
    };
    report.current = Some(CurrentRun { started: noon(1), ..CurrentRun::default() });
    shows(&report, &["report running", "Running since"]);
    report.current = Some(CurrentRun { started: noon(1), is_overdue: true, is_outdated: false });
    shows(&report, &["report overdue"]);
    report.current = None;
    for (failure, texts) in [
        (None, ["report scheduled", "Result succeeded"]),
        (Some(SHOWN), ["report last run failed", SHOWN]),
        (Some("exit status 3"), ["report last run failed", "Result failed: exit status 3"]),
    ] {
        report.last = Some(LastRun { started: noon(1), failure: failure.map(str::to_owned) });
        shows(&report, &texts);
    }
    let times = format!("[...{MAIN}.querySelectorAll('time')].map(time => time.dateTime)");
    assert_eq!(page.value(&times), Ok(json!(["2024-01-01T12:00:00.000Z", "2024-01-02T12:00:00.000Z"])));
    page.assert_accessible("jobs");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn shows_the_age_of_each_backup_and_why_the_next_one_fails() {
    const DB: &str = "app.shop.db@1.service";
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "applications");
    assert!(machine.put("/v1/agent/scheduler", &json!({ "Report": empty_report() }).to_string()));
    let text = "[Service]\nExecStart=/bin/true\n[X-Application]\nBackup=shop_data\nBackupInterval=86400\n";
    let changes = json!([
        { "Put": { "Unit": { "Name": DB, "Text": text }, "Desired": "launched" } },
        { "Unpin": { "Name": DB, "To": "m1" } },
    ]);
    assert!(machine.put("/v1/scheduler/changes", &changes.to_string()));
    submit(&machine, "app-backups.service", "launched");
    let send = |command: Value| assert!(machine.put("/v1/operator/volume-backups", &command.to_string()));
    let until_shown = |page: &mut Page, text: &str| {
        eventually(TIMEOUT, text, || {
            machine.put("/v1/agent/scheduler", &json!({ "Report": empty_report() }).to_string());
            let shown = page.value(&format!(r"{MAIN}.innerText.replace(/\s+/g, ' ')")).ok()?;
            shown.as_str()?.contains(text).then_some(())
        });
    };
    until_shown(&mut page, "Last backup none yet");

    let (time, origin) =
        (corediscover_host::clock::now() - 7300, json!({ "Node": "m1", "Unit": DB, "Epoch": 0 }));
    let repository = json!({ "Place": { "Machine": { "Node": "m1", "Disk": "d" } }, "Lineage": "1" });
    let backup =
        json!({ "ID": "1", "Time": time, "Copies": [{ "Repository": repository, "Snapshot": "1" }] });
    send(json!({ "Announce": { "Node": "m1", "Machine": { "Disk": "d" } } }));
    send(json!({ "Begin": { "Set": "shop/db", "Node": "m1", "Unit": DB, "Password": "p", "Now": time } }));
    send(
        json!({ "Change": { "Set": "shop/db", "Change": { "Record": { "Origin": origin, "Backup": backup } } } }),
    );
    until_shown(&mut page, "Last backup 2 h ago on m1; 1 backup kept");

    let finish = json!({ "Finish": { "Origin": origin, "Attempt": { "Error": format!("the disk is too full {HOSTILE}") } } });
    send(json!({ "Change": { "Set": "shop/db", "Change": finish } }));
    until_shown(&mut page, "the backups of shop/db fail: the disk is too full");
    page.assert_accessible("backups");
    assert_eq!(page.value(&format!("{MAIN}.querySelectorAll('img, script').length")), Ok(json!(0)));
    assert_eq!(page.troubles, [""; 0]);
}
