//! Provisions clusters in which some machines are aarch64. Such a machine is an x86-64 container whose `uname`
//! reports aarch64, and the kernel runs its aarch64 binary under qemu-user.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::fleet::INSTALLED;
use crate::host::Host;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::over_ssh::vagrant_key;
use crate::released::{ProvisionServer, binary, binary_for};
use crate::story::{create_http_image, until_agreed, until_resolved};
use crate::wait::{eventually, print_panics_at_once};

/// Debian's rule for running aarch64 binaries. Its flag `F` makes the emulator available in containers.
const RULE: &str = "/usr/lib/binfmt.d/qemu-aarch64.conf";
const UNAME: &str = "#!/bin/sh\nif [ \"$*\" = -m ]; then echo aarch64; else exec /bin/uname \"$@\"; fi\n";
/// The emulator generates machine code at run time.
const ALLOW_EMULATOR: &str = "[Service]\nMemoryDenyWriteExecute=no\n";

/// Makes the kernel run aarch64 binaries under qemu-user until it is dropped.
struct Emulation {
    mount: tempfile::TempDir,
    name: String,
}

impl Emulation {
    fn start(test: &str) -> Self {
        let mount = tempfile::tempdir().unwrap();
        let status = Command::new("mount").args(["-t", "binfmt_misc", "none"]).arg(mount.path()).status();
        assert!(status.unwrap().success(), "cannot mount binfmt_misc");
        let emulation = Self { mount, name: format!("corediscover-{test}-{}", std::process::id()) };
        let rule = fs::read_to_string(RULE).expect("the Debian package qemu-user-static is installed");
        let rule = rule.trim().replacen("qemu-aarch64", &emulation.name, 1);
        emulation.write("register", &rule).unwrap();
        emulation
    }

    fn write(&self, file: &str, content: &str) -> std::io::Result<()> {
        OpenOptions::new().write(true).open(self.mount.path().join(file))?.write_all(content.as_bytes())
    }
}

impl Drop for Emulation {
    fn drop(&mut self) {
        // These fail only if `start` has failed, which has already been reported.
        drop(self.write(&self.name, "-1"));
        drop(Command::new("umount").arg(self.mount.path()).status());
    }
}

/// Creates a blank aarch64 machine that is powered off.
fn aarch64_machine(network: &Network, number: u8) -> Machine {
    let machine = Machine::blank(network, number);
    machine.write("/usr/local/bin/uname", UNAME.as_bytes());
    machine.write("/etc/systemd/system/corediscover-.service.d/qemu.conf", ALLOW_EMULATOR.as_bytes());
    machine
}

#[track_caller]
fn assert_installed(machine: &Machine, binary: &Path) {
    let expected = Command::new("sha256sum").stdin(fs::File::open(binary).unwrap()).output().unwrap();
    let expected = String::from_utf8(expected.stdout).unwrap();
    assert_eq!(machine.shell(&format!("sha256sum <{INSTALLED}")), expected.trim_end(), "{}", machine.name);
}

/// Asserts that each machine has the binary for its architecture, and resolves a container on the other.
#[track_caller]
fn assert_mixed_cluster(intel: &Machine, arm: &Machine) {
    assert_installed(intel, &binary_for("x86_64"));
    assert_installed(arm, &binary_for("aarch64"));
    for (runs, resolves, name) in [(intel, arm, "intel"), (arm, intel, "arm")] {
        create_http_image(runs, name, 80);
        runs.run(&["docker", "run", "-d", "-P", name]);
        until_resolved(resolves, &format!("{name}.service.consul"), &[&runs.address]);
    }
}

#[test]
fn one_user_data_gives_each_machine_the_binary_for_its_architecture() {
    print_panics_at_once();
    let _emulation = Emulation::start("user-data");
    let network = Network::new(60);
    let machines = [Machine::blank(&network, 1), aarch64_machine(&network, 2), aarch64_machine(&network, 3)];
    let [intel, arm, _] = &machines;
    let etcd = format!("http://{}:2379", intel.address);
    let program = binary_for("aarch64");
    let flags = ["--etcd", &etcd, "--program", program.to_str().unwrap()];
    let server = ProvisionServer::start(&network.host(), &flags);
    let user_data = server.get("cloud-init/user-data");
    intel.etcd(&[intel]);
    for machine in &machines {
        machine.user_data(&user_data);
        machine.power_on();
    }
    until_agreed(&machines.each_ref(), &machines.each_ref());
    assert_mixed_cluster(intel, arm);
}

#[test]
fn fleet_up_needs_and_installs_a_binary_for_each_architecture() {
    print_panics_at_once();
    let _emulation = Emulation::start("fleet");
    let network = Network::new(61);
    let machines = [aarch64_machine(&network, 1), Machine::blank(&network, 2)];
    let [arm, intel] = &machines;
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    write_atomic(&key, &vagrant_key(), MODE_PRIVATE).unwrap();
    let fleet = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", home.path()).args(["fleet", "--accept-new", "--user", "core"]);
        let output = command.arg("--identity").arg(&key).args(arguments).output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let both = format!("{},{}", arm.address, intel.address);
    eventually(TIMEOUT, "both machines accept SSH logins", || {
        fleet(&["--machines", &both, "list-machines"]).0.then_some(())
    });

    let up = ["up", &arm.address, &intel.address];
    let (succeeded, message) = fleet(&up);
    assert!(!succeeded, "{message}");
    for part in [&arm.address, "aarch64", "--binary"] {
        assert!(message.contains(part), "{message}");
    }
    for machine in &machines {
        assert_eq!(machine.shell("find /opt /etc/systemd/system -type f -name 'corediscover*'"), "");
    }

    let program = binary_for("aarch64");
    let (succeeded, message) = fleet(&[&up[..], &["--binary", program.to_str().unwrap()]].concat());
    assert!(succeeded, "{message}");
    until_agreed(&[arm, intel], &[arm]);
    assert_mixed_cluster(intel, arm);
}
