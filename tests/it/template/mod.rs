//! Tests `corediscover template`, also available as `consul-template`, against a real agent.

mod cases;
mod certificates;
mod child;
mod command_line;
mod files;
mod following;
mod manual;
mod queries;
mod system;
mod vault;
mod vault_paths;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, decode_output, eventually};

/// A temporary directory for templates, and the agent that they query.
struct Fixture {
    machine: Machine,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
        formed(&[&machine], 1);
        Self::at(machine)
    }

    /// For templates that send no queries. The agent is never started.
    fn without_agent() -> Self {
        Self::at(Machine::agent("m1", &[]))
    }

    fn at(machine: Machine) -> Self {
        Self { machine, dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        corediscover_host::files::write_atomic(&self.path(name), text.as_bytes(), 0o644).unwrap();
    }

    /// Reads a file. Returns `None` if it cannot be read.
    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }

    fn put(&self, key: &str, value: &str) {
        assert!(self.machine.put(&format!("/v1/kv/{key}"), value));
    }

    /// Builds a `template` command that runs in this directory.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = corediscover();
        command.arg("template").args(arguments).current_dir(self.dir.path());
        command.env("CONSUL_HTTP_ADDR", self.machine.socket(8500).to_string());
        command
    }

    /// Runs the command to completion. Returns the exit code, stdout and stderr.
    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        decode_output(&self.command(arguments).output().unwrap())
    }

    /// Starts the command in the background, logging to the file `log`.
    fn start(&self, arguments: &[&str]) -> Running {
        let log = File::options().append(true).create(true).open(self.path("log")).unwrap();
        let mut command = self.command(arguments);
        command.args(["-log-level", "info"]).stdout(Stdio::null()).stderr(log);
        Running::start("template", &mut command)
    }

    /// Waits until the content of the file equals `text`.
    #[track_caller]
    fn wait_for_content(&self, name: &str, text: &str) {
        eventually(TIMEOUT, &format!("{name} equals {text:?}"), || {
            (self.read(name).as_deref() == Some(text)).then_some(())
        });
    }

    /// Waits until the file contains `part`.
    #[track_caller]
    fn wait_for_substring(&self, name: &str, part: &str) {
        eventually(TIMEOUT, &format!("{name} contains {part:?}"), || {
            self.read(name).is_some_and(|text| text.contains(part)).then_some(())
        });
    }
}
