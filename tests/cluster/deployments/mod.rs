//! The scheduler on whole machines.

mod adoption;
mod application;
mod backups;
mod comparison;
mod compose;
mod containers;
mod databases;
mod disaster;
mod documented;
mod failures;
mod forward;
mod image_store;
mod layers;
mod lifecycle;
mod metadata;
mod operating;
mod outcomes;
mod postgres;
mod project;
mod schedules;
mod signatures;
mod stacks;
mod traffic;

use std::os::unix::fs::symlink;
use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::machines::{DEBIAN_13, Machine, Network, TIMEOUT};
use crate::over_ssh::vagrant_key;
use crate::released::binary;
use crate::wait::{eventually, print_panics_at_once};

/// Boots blank machines. The second one has Debian 13's systemd.
fn boot<const COUNT: usize>(network: &Network, numbers: [u8; COUNT]) -> [Machine; COUNT] {
    print_panics_at_once();
    let machines = numbers.map(|number| match number {
        2 => Machine::of_image(DEBIAN_13, network, number),
        _ => Machine::blank(network, number),
    });
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    machines
}

/// An operator's home directory, with an SSH key and an alias for each machine.
pub(crate) struct Workstation {
    home: tempfile::TempDir,
    machines: String,
}

impl Workstation {
    pub(crate) fn new(machines: &[Machine]) -> Self {
        let names: Vec<&str> = machines.iter().map(|machine| machine.name.as_str()).collect();
        let this = Self { home: tempfile::tempdir().unwrap(), machines: names.join(",") };
        std::fs::create_dir(this.home.path().join(".ssh")).unwrap();
        this.write(".ssh/id_rsa", &String::from_utf8(vagrant_key()).unwrap());
        let aliases: String =
            machines.iter().map(|one| format!("Host {}\nHostName {}\n", one.name, one.address)).collect();
        this.write(".ssh/config", &format!("User core\nStrictHostKeyChecking accept-new\n{aliases}"));
        for name in ["corediscover", "fleetctl"] {
            symlink(binary(), this.home.path().join(name)).unwrap();
        }
        this
    }

    fn write(&self, name: &str, text: &str) {
        write_atomic(&self.home.path().join(name), text.as_bytes(), MODE_PRIVATE).unwrap();
    }

    /// Writes a service that runs until it is stopped.
    fn write_unit(&self, name: &str, rules: &str) {
        self.write(
            &format!("{name}.service"),
            &format!("[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\n{rules}\n"),
        );
    }

    /// Runs a script, and asserts its exit status. Returns stdout after a success, and otherwise stderr.
    #[track_caller]
    fn expect(&self, code: i32, script: &str) -> String {
        let home = self.home.path();
        // The default timeouts are too short for a busy host.
        let script = format!(
            r#"corediscover() {{ command corediscover "$1" --timeout 1m "${{@:2}}"; }}
            fleetctl() {{ command fleetctl -timeout 1m "$@"; }}
            {script}"#
        );
        let mut command = Command::new("bash");
        command
            .env_clear()
            .env("HOME", home)
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .current_dir(home);
        let output =
            command.env("COREDISCOVER_MACHINES", &self.machines).args(["-ec", &script]).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{script}\n{stdout}{stderr}");
        if code == 0 { stdout } else { stderr }
    }

    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.expect(0, script)
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in:\n{text}");
}

/// The id of a unit's main process, according to systemd; `None` if it has none.
fn main_pid(machine: &Machine, unit: &str) -> Option<String> {
    machine.try_output(&["systemctl", "show", "--value", "--property=MainPID", unit]).filter(|pid| pid != "0")
}

/// Waits until exactly one of the machines runs the unit.
#[track_caller]
fn holder<'a>(machines: impl IntoIterator<Item = &'a Machine> + Clone, unit: &str) -> &'a Machine {
    eventually(TIMEOUT, &format!("one machine runs {unit}"), || {
        let found: Vec<_> =
            machines.clone().into_iter().filter(|machine| main_pid(machine, unit).is_some()).collect();
        (found.len() == 1).then(|| found[0])
    })
}

fn others<'a>(machines: impl IntoIterator<Item = &'a Machine>, but: &Machine) -> Vec<&'a Machine> {
    machines.into_iter().filter(|machine| machine.name != but.name).collect()
}
