//! Tests `corediscover reboot`, which reboots only when an update requires it and the cluster allows it. The
//! tests replace the reboot with another command.

use std::fs::File;

use serde_json::Value;

use crate::support::machine::{Machine, TIMEOUT, exchange, formed};
use crate::support::{Running, corediscover, eventually, faketime_library, loopback};

const LOCK: &str = "/v1/operator/reboot-lock";

#[test]
fn reboots_when_an_update_requires_it_and_then_releases_the_lock() {
    let machine = Machine::agent("updated", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let dir = tempfile::tempdir().unwrap();
    let (asked, rebooted) = (dir.path().join("reboot-required"), dir.path().join("rebooted"));
    let watch = || {
        let mut command = corediscover();
        command.args(["reboot", "watch", "--http-addr", &format!("{}:8500", machine.address), "--file"]);
        command.arg(&asked).args(["--", "touch"]).arg(&rebooted);
        Running::start("watch", &mut command)
    };

    let mut first = watch();
    File::create(&asked).unwrap();
    eventually(TIMEOUT, "the machine reboots", || rebooted.exists().then_some(()));
    assert_eq!(machine.get(LOCK).unwrap()["Node"], "updated");

    first.kill();
    std::fs::remove_file(&asked).unwrap();
    let _after_the_reboot = watch();
    eventually(TIMEOUT, "the lock is free again", || machine.get(LOCK)?.is_null().then_some(()));

    let (code, printed, errors) = machine.command(&["reboot", "release"]);
    assert_eq!((code, printed.as_str()), (0, ""), "{errors}");
    assert!(errors.contains("no machine holds the reboot lock"), "{errors}");
}

#[test]
fn status_warns_about_a_machine_that_never_returns_from_reboot() {
    let server = Machine::agent("server", &["-server", "-bootstrap"]).started();
    // This machine's clock is 20.5 minutes behind, so its reboot appears to have started that long ago.
    let clock = vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", faketime_library().display()),
        "FAKETIME=-1230s".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        "DONT_FAKE_MONOTONIC=1".to_owned(),
    ];
    let join = server.address.to_string();
    let mut lost = Machine::agent_at("lost", loopback(), clock, &["-retry-join", &join]).started();
    formed(&[&server, &lost], 2);
    let asks = br#"{"client_params": {"group": "default", "id": "lost"}}"#;
    eventually(TIMEOUT, "the machine may reboot", || {
        let header = "fleet-lock-protocol: true\r\n";
        let response = exchange(lost.socket(8500), "POST", "/v1/pre-reboot", header, asks, TIMEOUT)?;
        (response.0 == 200).then_some(())
    });
    lost.kill();

    // The number of minutes in the warning grows while the test runs.
    let is_alarm = |warning: &str| {
        let rest = " minutes ago and has not recovered; no other machine may reboot";
        (20..30).any(|minutes| warning == format!("lost started rebooting {minutes}{rest}"))
    };
    let (code, text, errors) = server.command(&["status"]);
    let has_alarm = text.lines().filter_map(|line| line.strip_prefix("warning: ")).any(is_alarm);
    assert!(code == 0 && has_alarm, "{text}{errors}");
    let (_, text, errors) = server.command(&["status", "--json"]);
    let status: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{errors}"));
    let warnings = status["warnings"].as_array().unwrap();
    assert!(warnings.iter().filter_map(Value::as_str).any(is_alarm), "{status}");
}
