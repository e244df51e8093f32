//! An operator's day on plain machines, typed as docs/operate.md shows it.

use super::up::Site;
use crate::manual::lines;

/// What the page calls the machines.
const NAMES: [&str; 4] = ["web-1", "web-2", "db", "web-3"];
/// Runs its arguments, as sudo does for root.
const SUDO: &str = r#"printf '#!/bin/sh\nexec "$@"\n' >/usr/local/bin/sudo && chmod 755 /usr/local/bin/sudo"#;

/// Types a line on the user's desk; it must succeed. Returns stdout and stderr.
#[track_caller]
fn typed(site: &Site, line: &str) -> (String, String) {
    let (code, stdout, stderr) = site.types(line);
    assert_eq!(code, 0, "{line}: {stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    (stdout, stderr)
}

/// Types a line on a machine; returns stdout. `doctor` may end with 1: these machines have no real systemd.
#[track_caller]
fn typed_on(site: &Site, machine: usize, line: &str) -> String {
    let (code, stdout, stderr) = site.types_on(machine, line);
    assert!(code == 0 || code == 1 && line.contains(" doctor"), "{line}: {stdout}{stderr}");
    stdout
}

#[test]
fn an_operators_day_goes_as_the_manual_says() {
    let site = Site::new(4);
    site.call(&NAMES);
    begins(&site);
    changes_a_setting(&site);
    runs_units_and_commands(&site);
    machines_come_and_go(&site);
}

fn begins(site: &Site) {
    let [up, overview, examine, status, members, doctor, servers] = lines("Checking a cluster");
    let (table, _) = typed(site, &up);
    assert_eq!(table.matches("  alive   server  ").count(), 3, "{table}");
    let (screen, _) = typed(site, &overview);
    assert!(screen.contains(" 3 voters, 1 may fail\n") && screen.contains("\nService  Machine"), "{screen}");
    let (_, findings, errors) = site.types(&examine);
    assert!(findings.contains("web-1") && !errors.contains("error: "), "{findings}{errors}");

    assert!(typed_on(site, 1, &status).contains(" 3 voters, 1 may fail\n"));
    assert!(typed_on(site, 1, &members).contains("role=consul"));
    let report = typed_on(site, 1, &doctor);
    assert!(report.starts_with("settings: from /etc/corediscover/corediscover.yaml"), "{report}");
    assert!(typed_on(site, 1, &servers).starts_with("Servers: 3 vote, 3 wanted"));
}

fn changes_a_setting(site: &Site) {
    let [look, change, file] = lines("Changing a setting");
    let (shown, _) = typed(site, &look);
    assert_eq!(shown.matches(": dns_port: 8600 -> 8653\n").count(), 3, "{shown}");
    let (changed, _) = typed(site, &change);
    assert_eq!(changed, shown);
    site.put("corediscover.yaml", "dns_port: 8653\n");
    let (again, told) = typed(site, &file);
    assert!(again.is_empty() && told.contains("nothing to change"), "{again}{told}");
}

fn runs_units_and_commands(site: &Site) {
    let [write, start] = lines("Reboots after updates");
    typed(site, &write);
    typed(site, &start);
    let state = |machine: usize| site.machines[machine].read("lib/state/corediscover-reboot.service");
    assert_eq!([0, 1, 2].map(state), ["active\n", "", "active\n"]);

    let [line, program] = lines("Machines over SSH");
    assert!(!typed(site, &line).0.is_empty());
    assert_eq!(typed(site, &program).0, "root 644\n");
}

fn machines_come_and_go(site: &Site) {
    let [add, down, uninstall] = lines("Adding, replacing and removing machines");
    let (table, _) = typed(site, &add);
    assert!(table.contains("3-host  10.77.0.4:8301  alive   client  "), "{table}");
    let settings = site.machines[3].read("etc/corediscover/corediscover.yaml");
    assert!(settings.contains("dns_port: \"8653\"\n"), "{settings}");
    assert_eq!(typed(site, &down).0, "Took web-3 away\n");
    typed_on(site, 2, SUDO);
    assert!(typed_on(site, 2, &uninstall).contains("left the cluster\n"));
    assert!(!site.machines[2].path("opt/bin/corediscover").exists());
}
