//! The rules that protect databases: `Pinned=true` and `Exclusive=true`.

use super::project::workloads;
use super::{Workstation, assert_has, boot, holder, main_pid, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::story::import_busybox;
use crate::wait::eventually;

const COUNTER: &str = "[Unit]\nAfter=docker.service\n[Service]\nExecStartPre=-docker rm -f db\n\
    ExecStart=docker run --rm --name db -v dbdata:/data db\nExecStop=docker kill db\n[X-Fleet]\n";
const FOLLOWER: &str =
    "[Service]\nStateDirectory=backup\nExecStart=/bin/sleep 1d\n[X-Fleet]\nMachineOf=db.service\n";
/// As the first process of its container, it ignores SIGTERM.
const SLEEPER: &str = r#"CMD ["/bin/sleep","9999"]"#;
/// Requests more time to stop, as some databases do.
const EXTENDER: &str = "trap '' TERM; systemd-notify --ready; while sleep 2; do systemd-notify EXTEND_TIMEOUT_USEC=900000000; done";

/// Increments the counter in the volume, and returns its new value.
fn increment(machine: &Machine) -> String {
    let script = "read count </data/count; echo $((count + 1)) >/data/count; echo $((count + 1))";
    machine.until(&["docker", "exec", "db", "sh", "-c", script], |_| true)
}

/// Both scenarios share a cluster. The second one comes last, because it leaves the cluster partitioned.
#[test]
fn pinned_units_keep_their_data_and_exclusive_units_never_run_twice() {
    let network = Network::new(22);
    let machines = boot(&network, [1, 3, 4, 5]);
    let mut operator = form_cluster(&machines);
    let members =
        counter_in_a_volume_survives_a_drain_a_removal_and_the_death_of_its_machine(&mut operator, &machines);
    operator.run("fleetctl destroy db backup; rm *.service; fleetctl grace 15s");
    exclusive_units_are_killed_in_time_whatever_they_or_their_drop_ins_say(&operator, members);
}

#[test]
fn exclusive_units_never_run_twice_in_a_cluster_with_debian_13() {
    let network = Network::new(23);
    let machines = boot(&network, [1, 2, 3]);
    let operator = form_cluster(&machines);
    exclusive_units_are_killed_in_time_whatever_they_or_their_drop_ins_say(&operator, machines.each_ref());
}

fn form_cluster(machines: &[Machine]) -> Workstation {
    let operator = Workstation::new(machines);
    for machine in machines {
        import_busybox(machine, "db", &[SLEEPER]);
    }
    operator.run("fleetctl up --scheduler");
    operator
}

/// Returns the machines that are still members.
fn counter_in_a_volume_survives_a_drain_a_removal_and_the_death_of_its_machine<'a>(
    operator: &mut Workstation,
    machines: &'a [Machine; 4],
) -> [&'a Machine; 3] {
    operator.write("db.service", COUNTER);
    let output = operator.run("fleetctl grace 10s; fleetctl start db 2>&1");
    assert_has(&output, "db.service keeps data on its machine (dbdata), so it is pinned there");
    let home = holder(machines, "db");
    let [witness, spare, removed] = others(machines, home)[..] else { panic!("there are four machines") };
    let name = &home.name;
    operator.machines = format!("{},{name}", witness.name);
    assert_eq!(increment(home), "1");
    assert_has(&operator.expect(1, &format!("fleetctl drain --no-block {name}")), "nothing was changed");

    // The pin outlives the unit, so it returns to its data although the other machines have fewer units.
    let rule = format!("MachineMetadata=hostname={name}");
    operator.write("new.service", &format!("[Service]\nExecStart=/bin/sleep 1d\n[X-Fleet]\n{rule}\n"));
    operator.run("fleetctl destroy db; fleetctl start new; fleetctl start db");
    assert_eq!(holder(machines, "db").name, *name);

    operator.run("echo Pinned=true >>db.service; fleetctl start --replace db");
    operator.run("echo Replaces=db.service >>new.service");
    assert_has(&operator.expect(1, "fleetctl start --replace new"), "the new rules would stop new.service");
    operator.run("fleetctl destroy new");
    for command in ["down", "drain", "drain --partial"] {
        assert_has(
            &operator.expect(1, &format!("fleetctl {command} {name}")),
            &format!("db.service is pinned to {name}"),
        );
    }
    assert_has(
        &home.run(&["sh", "-c", "! corediscover uninstall 2>&1"]),
        "keep data on this machine: db.service",
    );
    assert_has(&operator.expect(1, "fleetctl unpin db"), "still has the data");
    assert_eq!(increment(home), "2");
    operator.run(&format!("fleetctl undrain {name}; fleetctl --machines {0} down {0}", removed.name));
    assert_eq!(increment(home), "3");

    let until_status = |part: &str| {
        witness.until(&["sh", "-c", "corediscover status 2>&1 || true"], |text| text.contains(part))
    };
    witness.until(&["corediscover", "operator", "raft", "list-peers"], |text| {
        text.matches(" true ").count() == 3 && !text.contains(&removed.name)
    });
    operator.write("backup.service", FOLLOWER);
    operator.run("fleetctl start backup");
    home.power_off();
    assert_has(&until_status(&format!("db.service waits for {name}")), "corediscover fleet unpin db.service");
    until_status(&format!("backup.service waits for {name}"));
    home.power_on();
    assert_eq!(increment(home), "4");
    operator.run("fleetctl destroy backup");

    // The machine keeps its name and machine-id, but Docker's disk is blank until it is mounted again.
    home.run(&["mount", "-t", "tmpfs", "blank", "/var/lib/docker/volumes"]);
    until_status("was wiped or is not mounted");
    eventually(TIMEOUT, "the container stops", || workloads(home).is_empty().then_some(()));
    home.until(&["umount", "/var/lib/docker/volumes"], |_| true);
    assert_eq!(increment(home), "5");
    assert_eq!([witness, spare, removed].map(|other| other.run(&["docker", "volume", "ls", "-q"])), [""; 3]);

    assert_has(&operator.run(&format!("fleetctl drain --force {name} 2>&1")), "it moves without its data");
    assert_eq!(increment(holder([witness, spare], "db")), "1");
    operator.run(&format!("fleetctl undrain {name}; fleetctl unpin db --to {name} --force"));
    assert_eq!(increment(home), "6");
    move_with_a_follower(operator, home, spare);
    [home, witness, spare]
}

/// Moves the counter as the manual describes, first with a rule in the way. Its follower has data of its own.
fn move_with_a_follower(operator: &Workstation, home: &Machine, target: &Machine) {
    operator.write("db.service", &format!("{COUNTER}Pinned=true\nMachineMetadata=hostname={}\n", home.name));
    operator.run("fleetctl start backup; fleetctl stop db; fleetctl load --replace db");
    let unpin = format!("fleetctl unpin db --to {} --force", target.name);
    assert_has(&operator.expect(1, &unpin), "db.service would stay down");
    operator.run("sed -i /MachineMetadata/d db.service; fleetctl load --replace db");

    let file = "/var/lib/docker/volumes/dbdata/_data/count";
    let count = home.run(&["cat", file]);
    target.run(&["sh", "-c", &format!("docker volume create dbdata && echo {count} >{file}")]);
    let output = operator.run(&format!("fleetctl stop backup; {unpin} 2>&1; fleetctl start db"));
    assert_has(&output, &format!("backup.service follows db.service, but stays pinned to {}", home.name));
    assert_eq!(increment(target), "7");
    operator.run(&format!("fleetctl unpin backup --to {} --force; fleetctl start backup", target.name));
    assert_eq!(target.shell("systemctl is-active backup"), "active");
}

/// The ids of the processes of the units below, including the one in the container.
fn processes(machine: &Machine) -> Vec<String> {
    let ids =
        machine.try_output(&["pgrep", "-f", "^/bin/(sleep 9999|sh /run/extender)$"]).unwrap_or_default();
    ids.lines().map(str::to_owned).collect()
}

fn exclusive_units_are_killed_in_time_whatever_they_or_their_drop_ins_say(
    operator: &Workstation,
    machines: [&Machine; 3],
) {
    let stubborn = "ExecStart=/bin/sh -c \"trap '' TERM ABRT; exec /bin/sleep 9999\"";
    let units = [
        ("extending", "Type=notify\nNotifyAccess=all\nExecStart=/bin/sh /run/extender", ""),
        ("aborting", stubborn, "TimeoutStopFailureMode=abort\nTimeoutAbortSec=1h"),
        ("surviving", stubborn, "KillMode=none"),
        ("refusing", stubborn, "Restart=always\nTimeoutStopSec=1h\n[Unit]\nRefuseManualStop=yes"),
        ("contained", "ExecStart=docker run --rm --name db db", "ExecStopPost=\nTimeoutStopSec=1h"),
    ];
    let write = |path: &str, text: &str| {
        for machine in machines {
            machine.run(&["sh", "-ec", r#"mkdir -p "${0%/*}"; echo "$1" >"$0""#, path, text]);
        }
    };
    write("/run/extender", EXTENDER);
    for (name, service, drop_in) in units {
        let peer = if name == "extending" { "" } else { "MachineOf=extending.service" };
        operator.write(
            &format!("{name}.service"),
            &format!("[Service]\n{service}\n[X-Fleet]\nExclusive=true\n{peer}"),
        );
        write(
            &format!("/etc/systemd/system/{name}.service.d/override.conf"),
            &format!("[Service]\n{drop_in}"),
        );
    }
    operator.run("fleetctl start *.service");
    let until_all_run = |machine| {
        eventually(TIMEOUT, "all units run", || {
            Some(processes(machine)).filter(|ids| ids.len() == units.len())
        })
    };

    let cut_off = holder(machines, "extending");
    until_all_run(cut_off);
    for other in others(machines, cut_off) {
        cut_off.run(&["ip", "route", "add", "blackhole", &other.address]);
    }
    let next = holder(others(machines, cut_off), "extending");
    assert_eq!((processes(cut_off), main_pid(cut_off, "extending")), (Vec::new(), None));
    // The machines are containers, so they share one monotonic clock.
    let time = |machine: &Machine, name| -> u64 {
        machine.run(&["systemctl", "show", "--value", "--property", name, "extending"]).parse().unwrap()
    };
    assert!(time(cut_off, "ExecMainExitTimestampMonotonic") < time(next, "ExecMainStartTimestampMonotonic"));

    // The units must also end if their executor crashes and never returns.
    until_all_run(next);
    write("/etc/systemd/system/corediscover-scheduler.service.d/override.conf", "[Service]\nRestart=no");
    next.run(&["systemctl", "daemon-reload"]);
    next.run(&["kill", "-KILL", &main_pid(next, "corediscover-scheduler").unwrap()]);
    next.until(&["systemctl", "is-failed", "corediscover-scheduler"], |_| true);
    eventually(TIMEOUT, "all units end", || processes(next).is_empty().then_some(()));
}
