//! Each failure is reported once, and so is its end.

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::json;

use super::receiver::{Receiver, SECRET};
use super::{QUICK, run, server, set_health, turn_on};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Waits until the cluster has recorded its deliveries. A leader that is killed earlier repeats its message.
#[track_caller]
fn wait_until_delivered(machine: &Machine) {
    eventually(TIMEOUT, "the queue is empty", || {
        machine.get("/v1/operator/alerts").filter(|report| report["Undelivered"] == 0)
    });
}

/// Reports a new problem, after which every earlier event would have arrived.
fn flush(machine: &Machine, receiver: &Receiver, service: &str) {
    set_health(machine, service, "critical", "");
    receiver.wait_for(&format!("started service/{service}/"));
    wait_until_delivered(machine);
}

#[test]
fn events_wait_for_a_receiver_that_is_down_and_survive_a_restart() {
    let mut server = server(&[]);
    set_health(&server, "healthy", "passing", "");
    let receiver = turn_on(&server, QUICK);
    receiver.refuse_with(Some(503));
    for (status, warning) in [("critical", "1 alert cannot be"), ("passing", "2 alerts cannot be")] {
        set_health(&server, "web", status, "");
        let output = eventually(TIMEOUT, warning, || {
            Some(run(&server, 0, "corediscover status")).filter(|output| output.contains(warning))
        });
        assert!(output.contains("status 503") && !output.contains(SECRET), "{output}");
    }
    // The agent saves the status of its checks every two seconds, and would otherwise return with the critical one.
    eventually(TIMEOUT, "the passing status is saved", || {
        let saved = std::fs::read_to_string(server.data().join("checks/state/all.json")).ok()?;
        (saved.contains("web") && !saved.to_lowercase().contains("critical")).then_some(())
    });
    server.kill();
    receiver.refuse_with(None);
    server.start();
    flush(&server, &receiver, "last");
    assert_eq!(
        receiver.events(""),
        ["started service/web/m1", "resolved service/web/m1", "started service/last/m1"]
    );
    assert!(!run(&server, 0, "corediscover status").contains("cannot be delivered"));
}

#[test]
fn disk_of_a_client_and_alarms_of_the_scheduler_are_reported() {
    let server = server(&[]);
    // Every file system with a file on it has used one percent, because the usage is rounded up.
    let receiver = turn_on(&server, "--delay 1s --disk-percent 1");
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    eventually(TIMEOUT, "the leader accepts a heartbeat", || {
        server.put("/v1/agent/scheduler", r#"{"Report": {"MachineID": "1"}}"#);
        server.get("/v1/scheduler/state").filter(|state| state["Machines"]["m1"].is_object())
    });
    let unit = json!({"Name": "db.service", "Text": "[Service]\nExecStart=/bin/true\n[X-Fleet]\nMachineMetadata=disk=ssd"});
    assert!(
        server.put(
            "/v1/scheduler/changes",
            &json!([{"Put": {"Unit": unit, "Desired": "launched"}}]).to_string()
        )
    );
    receiver.wait_for("started unit/db.service#is-not-running");
    receiver.wait_for("started disk/m2/");
    assert!(run(&client, 0, "corediscover status").contains(" of m2 is filling up: "));
    run(&client, 0, "corediscover alerts set --disk-percent 100");
    receiver.wait_for("resolved disk/m2/");
}

#[test]
fn server_that_returns_as_a_client_ends_its_alert_about_the_quorum() {
    let server = server(&[]);
    let receiver = turn_on(&server, "--delay 1s --disk-percent 100");
    let mut client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    client.kill();
    let outage = include_str!("../../fixtures/alerts-1/alerts-outage.json")
        .replace(r#""number": 2"#, r#""number": 0"#);
    write_atomic(&client.data().join("alerts-outage.json"), outage.as_bytes(), MODE_PRIVATE).unwrap();
    client.start();
    receiver.wait_for("resolved quorum");
}

/// Kills the leader and a second server, and starts them again.
fn lose_quorum(during_outage: impl FnOnce(&mut Machine)) {
    let first = Machine::agent("m1", &["-server", "-bootstrap-expect", "3"]).started();
    let flags = ["-server", "-bootstrap-expect", "3", "-retry-join", &first.address.to_string()];
    let mut machines =
        [first, Machine::agent("m2", &flags).started(), Machine::agent("m3", &flags).started()];
    let leader = formed(&machines.each_ref(), 3);
    machines.sort_by_key(|machine| machine.socket(8300).to_string() != leader);
    let [leader, second, survivor] = &mut machines;
    let receiver = turn_on(survivor, "--delay 3s --disk-percent 100");
    flush(survivor, &receiver, "web");

    leader.kill();
    let machine = format!("machine/{}", leader.name);
    receiver.wait_for(&format!("started {machine}"));
    wait_until_delivered(survivor);
    let heartbeats = receiver.heartbeats();
    eventually(TIMEOUT, "the new leader sends heartbeats", || {
        (receiver.heartbeats() > heartbeats).then_some(())
    });

    second.kill();
    receiver.wait_for("started quorum");
    let heartbeats = receiver.heartbeats();
    during_outage(survivor);
    assert_eq!(receiver.heartbeats(), heartbeats);

    second.start();
    leader.start();
    receiver.wait_for("resolved quorum");
    receiver.wait_for(&format!("resolved {machine}"));
    flush(survivor, &receiver, "last");
    for id in ["quorum", &machine] {
        assert_eq!(receiver.events(id), [format!("started {id}"), format!("resolved {id}")]);
    }
    assert_eq!(receiver.events("service/web").len(), 1);
}

#[test]
fn dead_leader_and_lost_quorum_are_each_reported_once() {
    lose_quorum(|_| ());
}

#[test]
fn restart_without_a_quorum_neither_repeats_the_alert_nor_forgets_its_end() {
    lose_quorum(|survivor| {
        eventually(TIMEOUT, "the survivor notes its alert", || {
            let file = std::fs::read_to_string(survivor.data().join("alerts-outage.json")).ok()?;
            file.contains(r#""is_sent": true"#).then_some(())
        });
        survivor.kill();
        survivor.start();
        // Such a request fails only after the time that a server waits for a leader, which exceeds the delay.
        for _ in 0..2 {
            eventually(TIMEOUT, "a write fails", || {
                survivor.request("PUT", "/v1/kv/a", b"").filter(|reply| reply.0 == 500)
            });
        }
    });
}
