//! Runs the day-to-day commands of the manual, exactly as documented, on plain machines.

use super::up::Site;
use crate::manual::lines;

/// The machine names that the manual uses.
const NAMES: [&str; 4] = ["web-1", "web-2", "db", "web-3"];
/// Shell command that installs a sudo stub, which just runs its arguments.
const SUDO: &str = r#"printf '#!/bin/sh\nexec "$@"\n' >/usr/local/bin/sudo && chmod 755 /usr/local/bin/sudo"#;

/// Runs a command line locally and asserts that it succeeds. Returns stdout and stderr.
#[track_caller]
fn run_locally(site: &Site, line: &str) -> (String, String) {
    let (code, stdout, stderr) = site.run_shell(line);
    assert_eq!(code, 0, "{line}: {stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    (stdout, stderr)
}

/// Runs a command line on a machine and returns stdout. `doctor` may exit with status 1, because these
/// machines have no real systemd.
#[track_caller]
fn run_on(site: &Site, machine: usize, line: &str) -> String {
    let (code, stdout, stderr) = site.run_shell_on(machine, line);
    assert!(code == 0 || code == 1 && line.contains(" doctor"), "{line}: {stdout}{stderr}");
    stdout
}

#[test]
fn documented_operating_commands_work() {
    let site = Site::new(4);
    site.set_ssh_aliases(&NAMES);
    sets_up_and_checks(&site);
    changes_a_setting(&site);
    runs_units_and_commands(&site);
    adds_and_removes_machines(&site);
}

fn sets_up_and_checks(site: &Site) {
    let [overview, examine, status, members, doctor, servers] = lines("Checking a cluster");
    let (table, _) = run_locally(site, "corediscover fleet up web-1 web-2 db");
    assert_eq!(table.matches("  alive   server  ").count(), 3, "{table}");
    let (screen, _) = run_locally(site, &overview);
    assert!(screen.contains(" 3 voters, 1 may fail\n") && screen.contains("\nService  Machine"), "{screen}");
    let (_, findings, errors) = site.run_shell(&examine);
    assert!(findings.contains("web-1") && !errors.contains("error: "), "{findings}{errors}");

    assert!(run_on(site, 1, &status).contains(" 3 voters, 1 may fail\n"));
    assert!(run_on(site, 1, &members).contains("role=consul"));
    let report = run_on(site, 1, &doctor);
    assert!(report.starts_with("settings: from /etc/corediscover/corediscover.yaml"), "{report}");
    assert!(run_on(site, 1, &servers).starts_with("Servers: 3 voting, 3 wanted"));
}

fn changes_a_setting(site: &Site) {
    let [look, change, file] = lines("Changing a setting");
    let (shown, _) = run_locally(site, &look);
    assert_eq!(shown.matches(": dns_port: 8600 -> 8653\n").count(), 3, "{shown}");
    let (changed, _) = run_locally(site, &change);
    assert_eq!(changed, shown);
    site.put("corediscover.yaml", "dns_port: 8653\n");
    let (again, stderr) = run_locally(site, &file);
    assert!(again.is_empty() && stderr.contains("nothing to change"), "{again}{stderr}");
}

fn runs_units_and_commands(site: &Site) {
    let [write, start] = lines("Reboots after updates");
    run_locally(site, &write);
    run_locally(site, &start);
    let state = |machine: usize| site.machines[machine].read("lib/state/corediscover-reboot.service");
    assert_eq!([0, 1, 2].map(state), ["active\n", "", "active\n"]);

    let [line, program] = lines("Machines over SSH");
    assert_ne!(run_locally(site, &line).0, "");
    assert_eq!(run_locally(site, &program).0, "root 644\n");
}

fn adds_and_removes_machines(site: &Site) {
    let [add, down, uninstall] = lines("Adding, replacing and removing machines");
    let (table, _) = run_locally(site, &add);
    assert!(table.contains("3-host  10.77.0.4:8301  alive   client  "), "{table}");
    let settings = site.machines[3].read("etc/corediscover/corediscover.yaml");
    assert!(settings.contains("dns_port: \"8653\"\n"), "{settings}");
    assert_eq!(run_locally(site, &down).0, "Removed web-3\n");
    run_on(site, 2, SUDO);
    assert!(run_on(site, 2, &uninstall).contains("left the cluster\n"));
    assert!(!site.machines[2].path("opt/bin/corediscover").exists());
}
