//! Partitions and freezes machines, and stops their agents and executors.

use serde_json::Value;

use super::{Workstation, boot, holder, main_pid, others};
use crate::machines::{Machine, Network, TIMEOUT};
use crate::story::import_busybox;
use crate::wait::eventually;

fn fencing_token(machine: &Machine) -> u64 {
    let environment = machine.run(&["systemctl", "show", "--value", "--property=Environment", "db"]);
    environment.strip_prefix("COREDISCOVER_FENCING_TOKEN=").unwrap().parse().unwrap()
}

/// Waits until another machine runs the exclusive unit, and asserts that `old` had stopped it before.
fn until_taken_over<'a>(machines: &'a [Machine], old: &Machine) -> &'a Machine {
    let next = holder(others(machines, old), "db");
    // The machines are containers, so they share one monotonic clock.
    let time = |machine: &Machine, name| -> u64 {
        machine.run(&["systemctl", "show", "--value", "--property", name, "db"]).parse().unwrap()
    };
    assert_eq!((main_pid(old, "db"), old.run(&["docker", "ps", "-q"])), (None, String::new()));
    assert!(time(old, "InactiveEnterTimestampMonotonic") < time(next, "InactiveExitTimestampMonotonic"));
    assert!(fencing_token(next) > fencing_token(old));
    next
}

fn until_online(machine: &Machine) {
    machine.until(&["corediscover", "status", "--json"], |text| text.matches("\"online\"").count() == 3);
}

#[test]
fn exclusive_unit_moves_safely_after_a_partition_a_hanging_executor_and_a_freeze() {
    let network = Network::new(18);
    let machines = boot(&network, [1, 2, 3]);
    let operator = Workstation::new(&machines);
    for machine in &machines {
        import_busybox(machine, "db", &[r#"CMD ["/bin/sleep","9999"]"#]);
    }
    // The container ignores SIGTERM, and systemd would stop `slow` before it.
    operator
        .write("db.service", "[Service]\nExecStart=docker run --rm --name db db\n[X-Fleet]\nExclusive=true");
    operator.write_unit(
        "slow",
        "MachineOf=db.service\n[Unit]\nBindsTo=db.service\nAfter=db.service\n[Service]\nExecStop=sleep 50",
    );
    operator.write_unit("side", "MachineOf=db.service");
    operator.run("fleetctl up --secure --scheduler; fleetctl start db slow side");

    let cut_off = holder(&machines, "db");
    let side = main_pid(cut_off, "side");
    let routes = |verb| {
        for other in others(&machines, cut_off) {
            cut_off.run(&["ip", "route", verb, "blackhole", &other.address]);
        }
    };
    routes("add");
    let hanging = until_taken_over(&machines, cut_off);
    assert_eq!(main_pid(cut_off, "side"), side);
    cut_off.until(&["systemctl", "start", "db"], |_| true);
    assert_eq!(cut_off.run(&["systemctl", "show", "--value", "--property=ConditionResult", "db"]), "no");
    routes("del");
    eventually(TIMEOUT, "the old copy stops", || main_pid(cut_off, "side").is_none().then_some(()));
    until_online(hanging);

    // Without its agent, the executor gets no new lease after the watchdog has restarted it.
    hanging.run(&[
        "sh",
        "-ec",
        "systemctl kill -s STOP corediscover-scheduler; systemctl stop corediscover-agent",
    ]);
    let frozen = until_taken_over(&machines, hanging);
    hanging.run(&["systemctl", "start", "corediscover-agent"]);
    until_online(hanging);

    let token = fencing_token(frozen);
    frozen.set_frozen(true);
    let last = holder(others(&machines, frozen), "db");
    frozen.set_frozen(false);
    assert!(fencing_token(last) > token);
    for unit in ["db", "side"] {
        eventually(TIMEOUT, "only the new copy runs", || {
            (holder(&machines, unit).name == last.name).then_some(())
        });
    }
}

#[test]
fn units_keep_running_without_their_agent_executor_or_quorum() {
    let network = Network::new(19);
    let machines = boot(&network, [1, 2, 3]);
    let operator = Workstation::new(&machines);
    operator.write_unit("web@", "Conflicts=web@*");
    operator.write_unit("db", "Exclusive=true");
    operator.run("fleetctl up --scheduler; fleetctl start web@{1..3} db");
    let pids =
        || machines.each_ref().map(|machine| ["web@1", "web@2", "web@3"].map(|unit| main_pid(machine, unit)));
    let before = pids();

    // The move of the exclusive unit shows that the grace period is long over.
    let stopped = holder(&machines, "db");
    stopped.run(&["systemctl", "stop", "corediscover-agent"]);
    let next = until_taken_over(&machines, stopped);
    next.until(&["sh", "-c", "! corediscover status"], |text| text.contains("agent-stopped"));
    let metrics: Value =
        serde_json::from_str(&next.run(&["curl", "-fsS", "http://127.0.0.1:8500/v1/agent/metrics"])).unwrap();
    let is_offline = |gauge: &&Value| {
        gauge["Name"].as_str().unwrap().ends_with("scheduler.online") && gauge["Value"] == 0.0
    };
    assert_eq!(
        metrics["Gauges"].as_array().unwrap().iter().find(is_offline).unwrap()["Labels"]["node"],
        stopped.name
    );
    for machine in others(&machines, next) {
        machine.run(&["systemctl", "stop", "corediscover-agent"]);
    }
    eventually(TIMEOUT, "the exclusive unit stops without a quorum", || {
        main_pid(next, "db").is_none().then_some(())
    });
    for machine in &machines {
        machine.run(&["systemctl", "restart", "--no-block", "corediscover-agent", "corediscover-scheduler"]);
    }
    holder(&machines, "db");
    until_online(next);
    assert_eq!(pids(), before);
}
