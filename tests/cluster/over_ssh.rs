//! Runs `corediscover fleet` against plain machines that start with nothing but sshd.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::fleet::{
    Site, adds_a_fourth_machine, changes_dns_port_under_load, doctor_detects_faults,
    moves_machine_between_clusters, removes_a_server, reports_that_sudo_needs_a_password, runs_units,
    upgrades_binary_under_load,
};
use crate::growing::{
    grows_to_three_servers, recovers_from_losing_the_only_server, rejects_conflicting_machines,
};
use crate::machines::{Machine, Network, TIMEOUT};
use crate::released::binary;
use crate::wait::{eventually, print_panics_at_once};

/// Debian's Vagrant package has the private key that the image accepts, in a versioned subdirectory of this
/// path.
const GEMS: &str = "/usr/share/rubygems-integration/all/gems";

pub(crate) fn vagrant_key() -> Vec<u8> {
    let gems = fs::read_dir(GEMS).expect("Debian's package vagrant is installed");
    let mut dirs = gems.map(|entry| entry.unwrap().path());
    let vagrant = dirs.find(|path| path.join("keys/vagrant").exists()).expect("Vagrant's key");
    fs::read(vagrant.join("keys/vagrant")).unwrap()
}

#[test]
fn fleet_sets_up_a_cluster_and_runs_units_on_it() {
    print_panics_at_once();
    let network = Network::new(2);
    let mut machines: Vec<Machine> = (1..=5).map(|number| Machine::blank(&network, number)).collect();
    for machine in &machines {
        machine.power_on();
    }
    for machine in &machines {
        machine.until_running();
    }
    let lost = machines.pop().unwrap();
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    corediscover_host::files::write_atomic(&key, &vagrant_key(), 0o600).unwrap();
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    let binary = binary();
    let site = Site {
        binary: &binary,
        key: &key,
        home: home.path(),
        addresses: machines.iter().map(|machine| machine.address.clone()).collect(),
        names: machines.iter().map(|machine| machine.name.clone()).collect(),
        exec: &|number, words| String::from_utf8(machines[number].try_run(words).stdout).unwrap(),
        until: &|what, probe| eventually(TIMEOUT, what, || probe().then_some(())),
    };
    let reboot = |number: usize| {
        machines[number].shut_down();
        machines[number].power_on();
        machines[number].until_running();
    };
    recovers_from_losing_the_only_server(&site, &lost, &machines[1]);
    drop(lost);
    let alone = Machine::blank(&network, 6);
    alone.power_on();
    grows_to_three_servers(&site);
    rejects_conflicting_machines(&site);
    adds_a_fourth_machine(&site, &reboot);
    doctor_detects_faults(&site);
    changes_dns_port_under_load(&site, &machines[0]);
    upgrades_binary_under_load(&site, &machines[0]);
    alone.until_running();
    moves_machine_between_clusters(&site, &alone.address, &|line| alone.run(&["sh", "-ec", line]));
    drop(alone);
    runs_units(&site, &reboot);
    removes_a_server(&site);
    reports_that_sudo_needs_a_password(&site);
}
