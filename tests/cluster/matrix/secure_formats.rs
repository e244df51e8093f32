//! Boots a secured machine from Ignition, from a system extension, and from the Debian package.

use std::fs;
use std::path::Path;

use corediscover_host::files::{MODE_PRIVATE, MODE_PUBLIC, write_atomic};

use super::job::start_container;
use super::secure_user_data::other_users_have_no_token;
use crate::host::Host;
use crate::ignition;
use crate::machines::{DEBIAN_13, Machine, Network};
use crate::released::{binary, corediscover};
use crate::wait::print_panics_at_once;

const SETTINGS: &str = "--secure --servers 1 --etcd http://127.0.0.1:2379";
const INSTALL_KEY: &str = "install -DT -m 0600 corediscover.key /etc/corediscover/cluster-key";

fn boot(machine: &Machine) {
    machine.etcd(&[machine]);
    machine.power_on();
    machine.until_running();
}

/// Asserts that root and the registrator have their tokens, and that other users can only resolve names.
fn assert_secured(machine: &Machine) {
    machine.shell_until("corediscover kv put greeting hello", &|_| true);
    start_container(machine);
    other_users_have_no_token(machine);
}

#[test]
fn ignition_boots_a_secured_machine() {
    print_panics_at_once();
    let network = Network::new(92);
    let machine = Machine::blank(&network, 1);
    let work = tempfile::tempdir().unwrap();
    let key = work.path().join("key");
    write_atomic(&key, corediscover(&["keygen"]).as_bytes(), MODE_PRIVATE).unwrap();
    let mut line =
        vec!["ignition", "--binary", "path=/srv/corediscover", "--key-file", key.to_str().unwrap()];
    line.extend(SETTINGS.split(' '));
    let root = ignition::apply(work.path(), &corediscover(&line));
    // systemd enables Ignition's units only at the first boot.
    write_atomic(&root.join("etc/machine-id"), b"uninitialized\n", MODE_PUBLIC).unwrap();
    machine.copy_in(&root);
    machine.write("/srv/corediscover", &fs::read(binary()).unwrap());
    boot(&machine);
    machine.shell("ln -sf /srv/corediscover /usr/local/bin");
    assert_secured(&machine);
}

#[test]
fn system_extension_starts_a_secured_agent() {
    print_panics_at_once();
    let network = Network::new(93);
    let machine = Machine::of_image(DEBIAN_13, &network, 1);
    machine.write("/root/corediscover", &fs::read(binary()).unwrap());
    boot(&machine);
    machine.shell(&format!(
        "set -e; cd /root; ./corediscover sysext {SETTINGS} --system _any --out /run/extensions/corediscover
        {INSTALL_KEY}; systemd-sysext refresh"
    ));
    assert_secured(&machine);
}

#[test]
fn debian_package_runs_secured_units() {
    print_panics_at_once();
    let network = Network::new(94);
    let machine = Machine::blank(&network, 1);
    let packages = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/debian");
    let package = fs::read_dir(packages).expect("`make deb` builds the package").next().unwrap().unwrap();
    machine.write("/root/corediscover.deb", &fs::read(package.path()).unwrap());
    boot(&machine);
    machine.shell(&format!(
        "set -e; cd /root; dpkg -i corediscover.deb
        corediscover units {SETTINGS} --binary path=/usr/bin/corediscover --out units
        {INSTALL_KEY}; cp units/* /etc/systemd/system; systemctl enable --now $(ls units)"
    ));
    assert_secured(&machine);
}
