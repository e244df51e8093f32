//! Faults that involve several machines: etcd outages, unexpected etcd keys, and agents that cannot reach
//! each other.

use serde_json::Value;

use super::{
    INSTALLED, expect_finding, expect_finding_and_fix, expect_finding_with, provision, provision_with,
    run_fix, sh, until_healthy,
};
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::eventually;

const PREFIX: &str = "/consul.io/bootstrap";

/// Runs `etcdctl` with the v3 API on the machine.
fn etcdctl(machine: &Machine, words: &[&str]) -> String {
    machine.run(&[&["env", "ETCDCTL_API=3", "etcdctl"][..], words].concat())
}

/// Reads the bootstrap certificate from etcd.
fn certificate(machine: &Machine) -> String {
    etcdctl(machine, &["get", "--print-value-only", &format!("{PREFIX}/cluster")])
}

/// Asserts that the fix's trailing comment names `machine`, then runs the fix there.
#[track_caller]
fn run_fix_on(fix: &str, machine: &Machine) {
    let (_, place) = fix.split_once(" # on ").unwrap_or_else(|| panic!("{fix}"));
    assert!(place.contains(&machine.address), "{fix}");
    run_fix(machine, fix);
}

/// One of three etcd members is down, which is a warning on the other machines.
pub(super) fn one_etcd_is_down(machine: &Machine, other: &Machine) {
    sh(other, "systemctl stop etcd.service");
    let symptom = format!("etcd at http://{}:2379 does not respond", other.address);
    let fix = expect_finding(machine, "etcd", "warning", &symptom);
    assert!(machine.try_run(&[INSTALLED, "doctor"]).status.success(), "a warning must not fail `doctor`");
    run_fix_on(&fix, other);
    until_healthy(machine);
    until_healthy(other);
}

/// All etcd members are down.
pub(super) fn all_etcds_are_down(machines: &[&Machine]) {
    for machine in machines {
        sh(machine, "systemctl stop etcd.service");
    }
    for machine in machines {
        let symptom = format!("etcd at http://{}:2379 does not respond", machine.address);
        let fix = expect_finding(machine, "etcd", "error", &symptom);
        assert_eq!(fix, "systemctl restart etcd.service");
    }
    for machine in machines {
        // An etcd member is only ready once a majority is running, so do not wait for it.
        run_fix(machine, "systemctl --no-block restart etcd.service");
    }
    for machine in machines {
        until_healthy(machine);
    }
}

/// A certificate remains in the key space of etcd's other API, as after an upgrade.
pub(super) fn certificate_in_other_key_space(machine: &Machine) {
    let certificate = certificate(machine);
    let url = format!("http://127.0.0.1:2379/v2/keys{PREFIX}/cluster");
    machine.run(&["curl", "-fsS", "-X", "PUT", &url, "--data-urlencode", &format!("value={certificate}")]);
    let symptom = "this cluster uses etcd's v3 key space, but the other key space contains \
                   the bootstrap certificate of cluster ";
    expect_finding_and_fix(machine, "etcd", "warning", symptom);
}

/// etcd has stale keys: one written by another program, and an abandoned claim without a lease.
pub(super) fn stale_keys(machine: &Machine) {
    let (stranger, gone) = ("0000000000000000000000000000dead", "0000000000000000000000000000beef");
    etcdctl(machine, &["put", &format!("{PREFIX}/machines/{stranger}"), "10.9.9.9"]);
    let symptom = format!("{PREFIX}/machines/{stranger} belongs to no machine of this cluster");
    expect_finding_and_fix(machine, "keys", "warning", &symptom);

    let details = r#"{"incarnation": "00000000-0000-4000-8000-000000000001", "name": "gone", "boot_id": "b", "version": "1"}"#;
    etcdctl(machine, &["put", &format!("{PREFIX}/machines/{gone}"), "10.9.9.9"]);
    etcdctl(machine, &["put", &format!("{PREFIX}/incarnations/{gone}"), details]);
    let symptom = format!("{PREFIX}/machines/{gone} is the claim of gone (10.9.9.9), which is not a member");
    expect_finding_and_fix(machine, "keys", "warning", &symptom);
    let left = etcdctl(machine, &["get", "--prefix", "--keys-only", PREFIX]);
    assert!(!left.contains(gone) && left.contains("/cluster"), "{left}");
}

/// etcd contains the certificate of another cluster.
pub(super) fn certificate_of_another_cluster(machines: &[&Machine]) {
    let ours = certificate(machines[0]);
    let mut other: Value = serde_json::from_str(&ours).unwrap();
    other["cluster_id"] = "00000000-0000-4000-8000-00000000000a".into();
    etcdctl(machines[0], &["put", &format!("{PREFIX}/cluster"), &other.to_string()]);
    let symptom =
        format!("{PREFIX}/cluster names cluster 00000000-0000-4000-8000-00000000000a, but this machine");
    let fix = expect_finding(machines[1], "keys", "error", &symptom);
    run_fix(machines[1], &fix);
    // The leader restores the certificate.
    let id = |text: &str| serde_json::from_str::<Value>(text).ok().map(|value| value["cluster_id"].clone());
    eventually(TIMEOUT, "the leader restores the certificate", || {
        (id(&certificate(machines[0])) == id(&ours)).then_some(())
    });
    for machine in machines {
        until_healthy(machine);
    }
}

/// A Raft voter is not alive in gossip.
pub(super) fn stopped_server(machine: &Machine, other: &Machine) {
    sh(other, "systemctl stop corediscover-agent.service");
    let symptom = format!("{}:8300 is a Raft voter, but is not alive in gossip", other.address);
    let fix = expect_finding(machine, "cluster", "error", &symptom);
    run_fix_on(&fix, other);
    until_healthy(machine);
    // The resolver unit stopped together with the agent. `doctor` on that machine prints the command that
    // starts it.
    let units = super::run_doctor(other, &[INSTALLED, "doctor", "--json"]).1;
    for (_, finding) in units.iter().filter(|(check, _)| check == "units") {
        run_fix(other, finding["fix"].as_str().unwrap());
    }
    until_healthy(other);
}

/// Adds a machine to a cluster that already has all its servers.
pub(super) fn client(network: &Network, number: u8, etcd: &str) -> Machine {
    let client = Machine::blank(network, number);
    provision(&client, etcd);
    client.power_on();
    client.until_running();
    until_healthy(&client);
    client
}

/// A client can gossip but cannot reach the servers over RPC, so its replica becomes stale.
pub(super) fn stale_replica(client: &Machine, server: &Machine) {
    let cut = |action: &str| {
        for rule in [["INPUT", "--sport"], ["OUTPUT", "--dport"]] {
            let [chain, port] = rule;
            client.run(&["iptables", "-w", action, chain, "-p", "tcp", port, "8300", "-j", "DROP"]);
        }
    };
    cut("-I");
    expect_finding(client, "cluster", "error", "there is no leader");
    expect_finding(client, "cluster", "error", "this machine's copy of the catalog is ");
    cut("-D");
    until_healthy(client);
    until_healthy(server);
}

/// A machine with its own etcd has bootstrapped a separate cluster. Joining fails, and the command in the
/// hint moves the machine to the main cluster.
pub(super) fn machine_in_another_cluster(network: &Network, server: &Machine, etcd: &str) -> Machine {
    let other = Machine::blank(network, 5);
    other.etcd(&[&other]);
    provision_with(&other, "http://127.0.0.1:2379", 1);
    other.power_on();
    other.until_running();
    until_healthy(&other);
    other.run(&[INSTALLED, "kv", "put", "own", "kept"]);
    // Without the main cluster's encryption key, the machine cannot learn anything about that cluster.
    let refused = other.try_run(&[INSTALLED, "join", &server.address]);
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && text.contains("key this machine does not have"), "{text}");
    assert!(text.contains(" keyring --print | ") && text.contains(" keyring --install - && "), "{text}");
    let key = server.run(&[INSTALLED, "keyring", "-print"]);
    sh(&other, &format!("echo {} | {INSTALLED} keyring --install -", key.trim()));
    let refused = other.try_run(&[INSTALLED, "join", &server.address]);
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && text.contains("Clusters cannot be merged"), "{text}");
    assert!(
        text.contains("(1 member, 1 key, 0 services, created ") && text.contains(", last written "),
        "{text}"
    );
    // A member of the larger cluster is never advised to move.
    let refused = server.try_run(&[INSTALLED, "join", &other.address]);
    let stderr = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && !stderr.contains("operator reset"), "{stderr}");
    until_healthy(server);

    // `doctor` detects the same conflict in the machine's configuration and prints the same fix.
    let unit = "/etc/systemd/system/corediscover-agent.service";
    sh(&other, &format!("sed -i 's/ -datacenter dc1$/& -retry-join {}/' {unit}", server.address));
    sh(&other, "systemctl daemon-reload; systemctl restart corediscover-agent.service");
    let symptom =
        format!("this agent is configured to join {}:8301, which is in another cluster: ", server.address);
    let fix = expect_finding(&other, "cluster", "error", &symptom);
    let command = text.split_once("to a file and move it to that cluster: ").unwrap().1.trim();
    assert_eq!(fix, command, "`doctor` and `join` must suggest the same command");

    // Stand in for the interactive editor and correct the etcd URL, as the fix's comment instructs.
    let editor = format!("sed -i s|http://127.0.0.1:2379|{etcd}|");
    other.run(&["env", &format!("SYSTEMD_EDITOR={editor}"), "script", "-qec", &fix, "/dev/null"]);
    sh(&other, "systemctl disable --now etcd.service");
    until_healthy(server);
    until_healthy(&other);
    sh(&other, &format!("{INSTALLED} operator import ~/corediscover-*.json"));
    assert_eq!(server.run(&[INSTALLED, "kv", "get", "own"]), "kept");
    other
}

/// An agent's data directory is copied to another machine while both agents are stopped; then both start with
/// it.
pub(super) fn cloned_data_directory(original: &Machine, copy: &Machine, server: &Machine) {
    let agent = "corediscover-agent.service";
    for machine in [copy, original] {
        sh(machine, &format!("systemctl stop {agent}"));
    }
    sh(copy, "rm -r /var/lib/private/corediscover");
    copy.lay("/var/lib/private", &original.dir("/var/lib/private/corediscover"));
    for machine in [copy, original] {
        sh(machine, &format!("systemctl start {agent} corediscover-resolved.service"));
    }
    let symptom = format!(
        "{} ({}) and {} ({}) have the same data directory",
        original.name, original.address, copy.name, copy.address
    );
    for machine in [original, server] {
        let fix = expect_finding(machine, "machine-id", "error", &symptom);
        assert!(fix.ends_with(" # on the clone"), "{fix}");
    }
    // For a non-root user, the printed command includes sudo.
    let as_user = ["runuser", "-u", "core", "--"];
    let doctor = [&as_user[..], &[INSTALLED, "doctor", "--json"]].concat();
    let fix = expect_finding_with(server, &doctor, "machine-id", "error", &symptom);
    copy.run(&[&as_user[..], &["sh", "-c", &fix]].concat());
    let kept = sh(copy, "ls -d /var/lib/corediscover/before-*/incarnation");
    assert_eq!(kept.lines().count(), 1, "the old data must be kept: {kept}");
    for machine in [copy, original, server] {
        until_healthy(machine);
    }
}
