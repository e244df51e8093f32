//! Tests `corediscover doctor` on a cluster. Each fault is really caused, then detected, and fixed with the
//! printed command.

mod again;
mod breakages;
mod clock;
mod containers;
mod engine;
mod fellow;
mod gossip_port;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use serde_json::Value;

use crate::machines::{Machine, Network, TIMEOUT};
use crate::released::{binary, corediscover};
use crate::story::{create_http_image, until_agreed};
use crate::wait::{eventually, print_panics_at_once};

/// The path of the binary in the units.
pub(super) const INSTALLED: &str = "/opt/bin/corediscover";

/// Writes a file under `root`, a staging directory that is later copied to a machine.
pub(super) fn lay(root: &Path, path: &str, text: &[u8], mode: u32) {
    let path = root.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_atomic(&path, text, mode).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Installs the binary and enables units for a three-server cluster that uses `etcd`.
pub(super) fn provision(machine: &Machine, etcd: &str) {
    provision_with(machine, etcd, 3);
}

/// Like [`provision`], with the given number of servers.
pub(super) fn provision_with(machine: &Machine, etcd: &str, servers: usize) {
    let root = tempfile::tempdir().unwrap();
    let system = root.path().join("etc/systemd/system");
    let wants = system.join("multi-user.target.wants");
    fs::create_dir_all(&wants).unwrap();
    let (servers, out) = (servers.to_string(), system.to_str().unwrap());
    corediscover(&["units", "--systemd", "--etcd", etcd, "--servers", &servers, "--out", out]);
    for entry in fs::read_dir(&system).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        if path.is_file() {
            // The umask may have made the files unreadable for other users.
            fs::set_permissions(&path, fs::Permissions::from_mode(MODE_PUBLIC)).unwrap();
            symlink(format!("/etc/systemd/system/{name}"), wants.join(name)).unwrap();
        }
    }
    lay(root.path(), &INSTALLED[1..], &fs::read(binary()).unwrap(), 0o755);
    machine.copy_in(root.path());
}

/// Runs a `doctor --json` command line. Returns the exit code and the findings, each with the name of its
/// check.
pub(super) fn run_doctor(machine: &Machine, line: &[&str]) -> (i32, Vec<(String, Value)>) {
    let output = machine.try_run(line);
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{errors}"));
    let mut found = Vec::new();
    for check in report["checks"].as_array().unwrap() {
        let name = check["name"].as_str().unwrap();
        let findings = check["findings"].as_array().unwrap().iter();
        found.extend(findings.map(|finding| (name.to_owned(), finding.clone())));
    }
    let code = output.status.code().unwrap();
    let has_error = found.iter().any(|(_, finding)| finding["level"] == "error");
    assert_eq!(code, i32::from(has_error), "{text}");
    (code, found)
}

const DOCTOR: &[&str] = &[INSTALLED, "doctor", "--json"];

/// Waits until `doctor` has no findings. A cluster needs time to settle after a repair, and a unit that
/// restarted often is reported for a while.
#[track_caller]
pub(super) fn until_healthy(machine: &Machine) {
    let mut last = Vec::new();
    let healthy = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(TIMEOUT, &format!("{} is healthy", machine.name), || {
            last = run_doctor(machine, DOCTOR).1;
            last.is_empty().then_some(())
        });
    }));
    assert!(healthy.is_ok(), "{}: {last:#?}", machine.name);
}

/// Waits until `doctor` reports this finding, and returns the suggested fix.
#[track_caller]
pub(super) fn expect_finding(machine: &Machine, check: &str, level: &str, symptom: &str) -> String {
    expect_finding_with(machine, DOCTOR, check, level, symptom)
}

/// Like [`expect_finding`], with a custom `doctor` command line.
#[track_caller]
pub(super) fn expect_finding_with(
    machine: &Machine,
    line: &[&str],
    check: &str,
    level: &str,
    symptom: &str,
) -> String {
    let mut last = Vec::new();
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(TIMEOUT, &format!("{}: {check}: {symptom}", machine.name), || {
            last = run_doctor(machine, line).1;
            let wanted = |(name, finding): &&(String, Value)| {
                name == check
                    && finding["level"] == level
                    && finding["symptom"].as_str().unwrap().contains(symptom)
            };
            last.iter().find(wanted).map(|(_, finding)| finding["fix"].as_str().unwrap().to_owned())
        })
    }));
    found.unwrap_or_else(|_| panic!("{}: {check}: `{symptom}` was not reported: {last:#?}", machine.name))
}

/// Runs a fix that `doctor` printed.
#[track_caller]
pub(super) fn run_fix(machine: &Machine, fix: &str) {
    machine.run(&["sh", "-c", fix]);
}

/// Waits until the problem is reported, runs the printed command, and waits until the problem is gone.
#[track_caller]
pub(super) fn expect_finding_and_fix(machine: &Machine, check: &str, level: &str, symptom: &str) {
    let fix = expect_finding(machine, check, level, symptom);
    run_fix(machine, &fix);
    until_healthy(machine);
}

/// Runs a shell script on a machine.
#[track_caller]
pub(super) fn sh(machine: &Machine, script: &str) -> String {
    machine.run(&["sh", "-ec", script])
}

/// Starts a three-machine cluster. Returns the machines and their comma-separated etcd URLs.
fn formed(network: &Network) -> (Vec<Machine>, String) {
    let machines: Vec<Machine> = (1..=3).map(|number| Machine::blank(network, number)).collect();
    let all_machines: Vec<&Machine> = machines.iter().collect();
    let etcd: Vec<String> =
        all_machines.iter().map(|machine| format!("http://{}:2379", machine.address)).collect();
    let etcd = etcd.join(",");
    for machine in &all_machines {
        machine.etcd(&all_machines);
        provision(machine, &etcd);
        machine.power_on();
    }
    for machine in &all_machines {
        machine.until_running();
    }
    until_agreed(&all_machines, &all_machines);
    (machines, etcd)
}

#[test]
fn doctor_detects_each_problem_and_prints_a_working_fix() {
    print_panics_at_once();
    let network = Network::new(8);
    let (machines, _) = formed(&network);
    let [one, two, three] = &machines[..] else { panic!("three machines") };
    let all_machines = [one, two, three];
    check_text_output(three);
    for machine in all_machines {
        until_healthy(machine);
    }
    create_http_image(three, "web", 80);
    // Docker's unit allows three starts per minute, but these tests start it more often.
    let starts = "[Unit]\nStartLimitIntervalSec=0\n";
    breakages::write(three, "/etc/systemd/system/docker.service.d/10-starts.conf", starts);
    sh(three, "systemctl daemon-reload");
    sh(three, "docker run -d --name early web");
    until_healthy(three);

    engine::open_docker(three);
    breakages::units(three);
    fellow::one_etcd_is_down(one, three);
    fellow::certificate_in_other_key_space(one);
    fellow::stale_keys(one);
    fellow::certificate_of_another_cluster(&all_machines);
    fellow::stopped_server(one, three);
    gossip_port::blocked_in_each_direction(three, one);
    fellow::all_etcds_are_down(&all_machines);
    breakages::ports(three);
    clock::skewed(three);
    clock::unsynchronised(three);
    // Must run before the machine-id changes, because the journal is stored under the old id.
    containers::conflicting_dns_flag(three);
    containers::overwritten_docker_settings(three);
    containers::firewall_on_default_bridge(three);
    breakages::empty_machine_ids(three);
    breakages::cloned_machine_id(three, one);
    breakages::addresses(three, &network.address(77));
    breakages::resolver(three);
    engine::docker(three);
    engine::old_docker(three);
    breakages::full_disk(three, one);
    for machine in all_machines {
        until_healthy(machine);
    }
    until_agreed(&all_machines, &all_machines);
}

#[test]
fn doctor_detects_isolated_and_cloned_clients_and_foreign_clusters() {
    print_panics_at_once();
    let network = Network::new(9);
    let (machines, etcd) = formed(&network);
    let client = fellow::client(&network, 4, &etcd);
    fellow::stale_replica(&client, &machines[0]);
    let other = fellow::machine_in_another_cluster(&network, &machines[0], &etcd);
    fellow::cloned_data_directory(&client, &other, &machines[0]);
}

/// Checks the human-readable output, which has the source of the settings and a line for each check.
fn check_text_output(machine: &Machine) {
    until_healthy(machine);
    let text = machine.run(&[INSTALLED, "doctor"]);
    assert!(
        text.starts_with(
            "settings: from /etc/systemd/system/corediscover-agent.service\nok: units\nok: ports\n"
        ),
        "{text}"
    );
    assert!(text.ends_with("\nnothing is wrong"), "{text}");
    let text = machine.run(&["runuser", "-u", "nobody", "--", INSTALLED, "doctor"]);
    assert!(text.lines().last().unwrap().contains(" checks skipped: root is needed ("), "{text}");
    sh(machine, "chmod o+w /opt/bin");
    let output = machine.try_run(&[INSTALLED, "doctor"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    let block = "error: every user of this machine may write to /opt/bin\n  cause: its mode is 0757; the units run it, so every \
                 user could run any program as the units' user\n  fix: chmod o-w /opt/bin\n";
    assert!(text.contains(block) && text.ends_with("1 error, 0 warnings\n"), "{text}");
    sh(machine, "chmod o-w /opt/bin");
    let before = sh(
        machine,
        "stat -c '%n %Y %a' /etc/systemd/system/* /var/lib/corediscover /etc/machine-id /opt/bin",
    );
    until_healthy(machine);
    let after = sh(
        machine,
        "stat -c '%n %Y %a' /etc/systemd/system/* /var/lib/corediscover /etc/machine-id /opt/bin",
    );
    assert_eq!(before, after, "`doctor` must not modify any file");
}
