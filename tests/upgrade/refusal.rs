//! Tests that agents of release 0.4 and of this release refuse each other, and that an upgrade through release 0.5
//! still works afterwards.

use corediscover_base::protocol::Outdated;

use crate::cluster::{Cluster, Release, SERVERS, launcher};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

fn refusal(name: &str) -> String {
    Outdated { name: name.to_owned() }.to_string()
}

/// Waits until the machine has logged the refusal of the member `name` this many times.
#[track_caller]
fn wait_for_refusals(machine: &Machine, name: &str, times: usize) {
    eventually(TIMEOUT, &format!("{} logs that {name} is too old", machine.name), || {
        (machine.log().matches(&refusal(name)).count() >= times).then_some(())
    });
}

/// Gossip and RPC each log a refusal. A slow run can reach the next report of gossip.
#[track_caller]
fn assert_log_is_not_flooded(machine: &Machine, name: &str) {
    let log = machine.log();
    assert!(log.matches(&refusal(name)).count() <= 4, "{log}");
}

/// Whether the output of `status` or `doctor` has the refusal of the member `name`, however its lines are wrapped.
fn names(machine: &Machine, command: &str, name: &str) -> bool {
    let (_, report, _) = machine.command(&[command]);
    report.split_whitespace().collect::<Vec<_>>().join(" ").contains(&refusal(name))
}

/// Starts a client that joins the first server.
fn join(cluster: &Cluster, name: &str, release: Release) -> Machine {
    let address = cluster.machines[0].address.to_string();
    Machine::agent(name, &["-retry-join", &address]).launched_by(launcher(&release.program())).started()
}

fn restart(cluster: &mut Cluster, number: usize, release: Release) {
    cluster.machines[number].stop();
    cluster.start(number, release);
}

#[track_caller]
fn write_key(machine: &Machine) {
    eventually(TIMEOUT, &format!("{} writes a key", machine.name), || {
        machine.put_once("/v1/kv/kept", "value").then_some(())
    });
}

#[track_caller]
fn assert_reads_key(machine: &Machine) {
    assert_eq!(machine.read("/v1/kv/kept?raw"), (200, b"value".to_vec()), "{}", machine.name);
}

#[test]
fn agent_of_release_0_4_cannot_join_and_both_sides_log_why() {
    let cluster = Cluster::formed(0, Release::New, &[]);
    write_key(&cluster.machines[0]);
    let mut late = join(&cluster, "late", Release::Older);
    wait_for_refusals(&late, "late", 2);
    wait_for_refusals(&cluster.machines[0], "late", 1);
    assert_log_is_not_flooded(&cluster.machines[0], "late");
    cluster.wait_until_healthy("the refused agent is not a member");
    assert_eq!(late.leader(), None);

    late.kill();
    assert_reads_key(&late.launched_by(launcher(&Release::Old.program())).started());
}

#[test]
fn blank_server_of_release_0_4_forms_no_second_cluster() {
    let cluster = Cluster::formed(0, Release::New, &[]);
    write_key(&cluster.machines[0]);
    let address = cluster.machines[0].address.to_string();
    let late = Machine::agent("late", &["-server", "-bootstrap-expect", "1", "-retry-join", &address]);
    let mut late = late.launched_by(launcher(&Release::Older.program())).started();
    eventually(TIMEOUT, "`status` names it", || names(&cluster.machines[0], "status", "late").then_some(()));
    wait_for_refusals(&cluster.machines[0], "late", 1);
    assert_eq!(late.leader(), None);

    // With a cluster of its own, it could not read the key.
    late.kill();
    assert_reads_key(&late.launched_by(launcher(&Release::Old.program())).started());
}

#[test]
fn new_agent_is_not_served_by_release_0_4_and_can_return_to_release_0_5() {
    let cluster = Cluster::formed(0, Release::Older, &[]);
    let mut late = join(&cluster, "late", Release::New);
    wait_for_refusals(&late, "m1", 1);
    write_key(&cluster.machines[0]);
    assert_eq!(late.leader(), None);
    assert_log_is_not_flooded(&late, "m1");

    late.kill();
    assert_reads_key(&late.launched_by(launcher(&Release::Old.program())).started());
}

#[test]
fn server_that_skips_release_0_5_damages_neither_the_cluster_nor_its_data() {
    let mut cluster = Cluster::formed(0, Release::Older, &[]);
    restart(&mut cluster, 0, Release::New);
    wait_for_refusals(&cluster.machines[0], "m2", 1);
    eventually(TIMEOUT, "`status` names m3", || names(&cluster.machines[0], "status", "m3").then_some(()));
    let (_, status, _) = cluster.machines[0].command(&["status"]);
    assert!(status.contains("first install 0.5 on the other servers"), "{status}");
    write_key(&cluster.machines[1]);
    assert_log_is_not_flooded(&cluster.machines[0], "m2");

    restart(&mut cluster, 0, Release::Old);
    cluster.wait_until_healthy("m1 runs release 0.5");
    assert_reads_key(&cluster.machines[0]);
}

#[test]
fn forgotten_client_is_named_and_returns_with_release_0_5() {
    let mut cluster = Cluster::formed(1, Release::Older, &[]);
    for number in 0..SERVERS {
        restart(&mut cluster, number, Release::Old);
        cluster.wait_until_healthy("release 0.5 serves the client");
    }
    for number in 0..SERVERS {
        restart(&mut cluster, number, Release::New);
        write_key(&cluster.machines[number]);
    }
    let (servers, client) = cluster.machines.split_at(SERVERS);
    servers.iter().for_each(write_key);
    for command in ["status", "doctor"] {
        eventually(TIMEOUT, &format!("`{command}` names m4"), || {
            names(&servers[0], command, "m4").then_some(())
        });
    }
    for server in servers {
        wait_for_refusals(server, "m4", 1);
    }
    eventually(TIMEOUT, "the client's node is critical", || {
        let checks = servers[0].get("/v1/health/node/m4")?;
        (checks[0]["Status"] == "critical" && checks[0]["Output"] == refusal("m4")).then_some(())
    });
    eventually(TIMEOUT, "no server serves the client", || client[0].leader().is_none().then_some(()));

    cluster.machines[SERVERS].kill();
    cluster.start(SERVERS, Release::Old);
    cluster.wait_until_healthy("the client runs release 0.5");
    assert_reads_key(&cluster.machines[SERVERS]);
    eventually(TIMEOUT, "`status` names no member", || {
        (!names(&cluster.machines[0], "status", "m4")).then_some(())
    });
}
