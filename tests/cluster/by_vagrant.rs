//! `vagrant up` with the output of `corediscover vagrant`, using the Docker provider, which needs no virtual
//! machines.

use std::process::{Command, Output};

use tempfile::TempDir;

use crate::by_manual::way;
use crate::machines::block_removals;
use crate::released::binary;
use crate::wait::{TIMEOUT, eventually, print_panics_at_once};

/// The directory of the Vagrantfile in docs/provision.md.
const FOLDER: &str = "desk";

/// A working directory for Vagrant. Its machines are destroyed on drop.
struct Workspace {
    dir: TempDir,
    home: TempDir,
}

impl Workspace {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), home: tempfile::tempdir().unwrap() }
    }

    /// Builds a command with Vagrant's environment. This selects the provider, which the documentation leaves
    /// open.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("VAGRANT_HOME", self.home.path())
            .env("VAGRANT_CHECKPOINT_DISABLE", "1")
            .env("VAGRANT_DEFAULT_PROVIDER", "docker")
            .env("COREDISCOVER_IMAGE", "corediscover-node");
        command
    }

    /// Runs commands from the documentation in the working directory.
    #[track_caller]
    fn run_shell(&self, lines: &str) {
        let released = binary();
        let programs = released.parent().unwrap().display();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
        let mut bash = self.command("bash");
        let _guard = block_removals();
        let output = bash.args(["-ec", lines]).current_dir(self.dir.path()).env("PATH", path).output();
        let output = output.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{lines}{stderr}{}", String::from_utf8_lossy(&output.stdout));
    }

    fn vagrant(&self, arguments: &[&str]) -> Output {
        self.command("vagrant")
            .args(arguments)
            .current_dir(self.dir.path().join(FOLDER))
            .output()
            .expect("vagrant is installed (Debian's package vagrant)")
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> String {
        let _guard = block_removals();
        let output = self.vagrant(arguments);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "vagrant {}: {errors}\n{text}", arguments.join(" "));
        text
    }

    /// Runs a command on a machine until it succeeds and `wanted` accepts its output.
    #[track_caller]
    fn until(&self, machine: &str, command: &str, wanted: impl Fn(&str) -> bool) -> String {
        eventually(TIMEOUT, &format!("{machine}: {command}"), || {
            let output = self.vagrant(&["ssh", machine, "-c", command]);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            (output.status.success() && wanted(&text)).then_some(text)
        })
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        if self.dir.path().join(FOLDER).exists() {
            // An error was already printed, and nothing more can be done.
            drop(self.vagrant(&["destroy", "--force"]));
        }
    }
}

/// Counts the alive members in the output of `corediscover members`.
fn alive(text: &str) -> usize {
    text.lines().filter(|line| line.split_whitespace().any(|word| word == "alive")).count()
}

#[test]
fn vagrant_can_start_halt_and_destroy_a_cluster() {
    print_panics_at_once();
    let workspace = Workspace::new();
    workspace.run_shell(&way("Vagrant"));
    let members = "/opt/bin/corediscover members";
    for machine in ["host-1", "host-2", "host-3"] {
        workspace.until(machine, members, |text| alive(text) == 3);
    }
    workspace.until("host-3", "getent ahostsv4 consul.service.consul", |text| {
        ["172.28.128.3", "172.28.128.4", "172.28.128.5"].iter().all(|address| text.contains(address))
    });
    workspace.until("host-1", "/opt/bin/corediscover kv put greeting hello", |_| true);

    workspace.run(&["halt"]);
    workspace.run(&["up"]);
    workspace.until("host-2", members, |text| alive(text) == 3);
    let kept = workspace.until("host-2", "/opt/bin/corediscover kv get greeting", |_| true);
    assert_eq!(kept.trim(), "hello");

    workspace.run(&["destroy", "--force"]);
    let status = workspace.run(&["status", "--machine-readable"]);
    assert_eq!(status.matches(",state,not_created").count(), 3, "{status}");
}
