//! Repairing missing or disabled units on a machine with non-default settings, which must leave its other
//! units unchanged. The file permission checks run on the same machine.

use std::fs;

use corediscover_host::files::MODE_PUBLIC;

use super::{breakages, expect_finding, lay, provision, run_fix, sh, until_healthy};
use crate::machines::{Machine, Network};
use crate::released::corediscover;
use crate::wait::print_panics_at_once;

const ETCD: &str = "http://127.0.0.1:2379";
const FOLDER: &str = "/etc/systemd/system";
const AGENT: &str = "corediscover-agent.service";
const REGISTRATOR: &str = "corediscover-registrator.service";
const CONTAINERS: &str = "corediscover-containers.service";
const RESOLVED: &str = "corediscover-resolved.service";

/// Starts a single-machine cluster whose units are generated with `flags`.
fn single_machine_cluster(network: &Network, flags: &[&str]) -> Machine {
    let machine = Machine::blank(network, 1);
    machine.etcd(&[&machine]);
    provision(&machine, ETCD);
    let made = tempfile::tempdir().unwrap();
    let out = made.path().to_str().unwrap();
    corediscover(&[&["units", "--systemd", "--etcd", ETCD, "--out", out], flags].concat());
    let root = tempfile::tempdir().unwrap();
    for unit in [AGENT, REGISTRATOR, CONTAINERS, RESOLVED] {
        let text = fs::read(made.path().join(unit)).unwrap();
        lay(root.path(), &format!("{}/{unit}", &FOLDER[1..]), &text, MODE_PUBLIC);
    }
    machine.copy_in(root.path());
    machine.power_on();
    machine.until_running();
    until_healthy(&machine);
    machine
}

#[test]
fn doctor_restores_missing_and_disabled_units_with_existing_settings() {
    print_panics_at_once();
    let network = Network::new(10);
    let machine = single_machine_cluster(&network, &["--domain", "corp.example", "--servers", "1"]);
    missing(&machine);
    disabled_and_rebooted(&machine);
    breakages::files(&machine);
    breakages::readable_key(&machine);
}

/// Missing unit files are written again with the same content, and existing ones are not touched.
fn missing(machine: &Machine) {
    sh(machine, &format!("cp -a {FOLDER} /root/before"));
    // The inode would change if the file were written again.
    let agent = || sh(machine, &format!("stat -c '%i %Y' {FOLDER}/{AGENT}"));
    let before = agent();
    for unit in [REGISTRATOR, CONTAINERS, RESOLVED] {
        sh(machine, &format!("systemctl disable --now {unit}; rm {FOLDER}/{unit}; systemctl daemon-reload"));
        let fix = expect_finding(machine, "units", "warning", &format!("{unit} is not installed"));
        run_fix(machine, &fix);
        until_healthy(machine);
        assert_eq!(sh(machine, &format!("systemctl is-active {unit}")), "active");
        assert_eq!(sh(machine, &format!("diff -r /root/before {FOLDER}")), "");
        assert_eq!(agent(), before);
    }
}

/// A disabled unit does not run after a boot; systemd then reports that its condition was not met.
fn disabled_and_rebooted(machine: &Machine) {
    sh(machine, &format!("systemctl disable {REGISTRATOR}"));
    machine.shut_down();
    machine.power_on();
    machine.until_running();
    let fix = expect_finding(machine, "units", "error", &format!("{REGISTRATOR} is not running"));
    assert_eq!(fix, format!("systemctl enable --now {REGISTRATOR}"));
    run_fix(machine, &fix);
    until_healthy(machine);
    assert_eq!(sh(machine, &format!("systemctl is-active {REGISTRATOR}")), "active");
}
