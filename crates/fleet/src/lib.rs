//! Manages machines and their units over SSH.
//!
//! The crate keeps no state of its own. A command connects to all machines, reads their state, has [`model`] make a
//! plan, and executes that plan. The code is blocking, with one thread for each machine ([`on_all`]).
//!
//! | Module | Contents |
//! |---|---|
//! | `commands` | the logic of the `fleet` subcommands |
//! | [`model`] | pure logic, such as placement over SSH and fleetctl's tables |
//! | [`model::formation`] | the plan of `fleet up` |
//! | [`model::addresses`], [`address_test`] | the test of the machines' addresses, and its part that runs on the machines |
//! | [`model::release`], `release` | the refusal of releases that are too old, by the output of `corediscover version` |
//! | [`model::securing`] | the plan of `fleet secure` |
//! | `data` | the copying of volumes for `fleet move`, including the part that runs on the machines |
//! | the other modules | the remote operations, as methods of [`Machine`] |
//!
//! A machine's state is read by probes, which are read-only shell scripts (`model/probe.rs`). To read another fact,
//! add a named field to the probe in `scripts/probes`, and read it in the module that includes that file.

mod access;
pub mod address_test;
pub mod cluster_key;
pub mod commands;
mod customisation;
pub mod data;
mod down;
mod files;
mod images;
pub mod joining;
pub mod model;
mod network;
mod packages;
mod parallel;
pub mod pipe;
#[cfg(test)]
mod probe_tests;
mod proof;
mod queries;
mod reboots;
mod release;
mod scheduler;
mod secure;
pub mod settings;
mod snapshot;
mod startup;
mod streams;
pub mod units;
pub mod up;
mod wan;

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::model::binary::{BINARY_PATH, LINK_PATH};
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::fleetctl::tables::Place;
use corediscover_ssh::model::machines::Target;
use corediscover_ssh::{Answer, Connection, Settings};

pub use self::parallel::on_all;
use crate::model::survey::{self, Survey};

/// Possible paths of the binary: the first is used by `fleet up` and user-data, the second by packages, and
/// the third by user-data for Fedora CoreOS.
const PROGRAMS: [&str; 3] = [BINARY_PATH, "/usr/bin/corediscover", LINK_PATH];

/// A machine with an open connection.
pub struct Machine {
    /// The machine's entry in the user's list.
    pub target: Target,
    pub connection: Connection,
    /// The machine's state, read right after connecting.
    pub survey: Survey,
}

impl Machine {
    /// Connects to a machine and reads its state.
    ///
    /// # Errors
    /// If it cannot be reached, has an unexpected host key, or rejects the login.
    pub fn reach(target: &Target, settings: &Settings) -> anyhow::Result<Self> {
        let connection = Connection::open(target, settings)?;
        let output = connection.look(&["sh", "-c", survey::SCRIPT])?;
        let advice = if output.code == survey::CLOSED {
            "make fleet's files readable: run `chmod -R a+rX /var/lib/corediscover-fleet` there as root"
        } else {
            "log in by hand and check that this user's shell runs commands"
        };
        output.expect_success("reading the machine's state").hint(advice)?;
        let survey = survey::parse(&output.stdout)
            .context("this machine lacks a POSIX shell or systemd")
            .hint("log in by hand to check; a login script that prints text also causes this error")?;
        Ok(Self { target: target.clone(), connection, survey })
    }

    /// The name, machine-id and address that identify the machine in tables.
    pub fn place(&self) -> Place {
        Place {
            name: self.target.name.clone(),
            id: self.survey.machine_id.clone(),
            ip: self.address().map_or_else(|| self.target.host.clone(), |address| address.to_string()),
        }
    }

    pub(crate) fn has_agent(&self) -> bool {
        self.survey.all_units().any(|unit| unit.name == AGENT)
    }

    /// The path of the binary that the machine's agent runs.
    pub fn program(&self) -> &'static str {
        let unit = self.survey.all_units().find(|unit| unit.name == AGENT);
        let runs = |path: &&str| unit.is_some_and(|unit| unit.text.contains(&format!("={path} ")));
        PROGRAMS.into_iter().find(runs).unwrap_or(BINARY_PATH)
    }

    /// The address that we connected to or, behind a jump host, the machine's own address on which the
    /// connection arrived.
    pub fn address(&self) -> Option<IpAddr> {
        self.connection.address.or(self.survey.reached_at)
    }

    /// Runs a program as root: directly, or with sudo if it needs no password.
    ///
    /// # Errors
    /// If the connection is lost. A failure of the command itself is reported in the result.
    pub fn run_as_root(&self, words: &[&str], input: &[u8]) -> anyhow::Result<Answer> {
        self.run_as_root_within(words, input, None)
    }

    fn run_as_root_within(
        &self,
        words: &[&str],
        input: &[u8],
        limit: Option<Duration>,
    ) -> anyhow::Result<Answer> {
        let in_runner = self.connection.run_in_runner(words, input, limit);
        in_runner.unwrap_or_else(|| self.connection.run_within(&self.words_as_root(words), input, limit))
    }

    /// Makes later programs that run as root share one SSH session, if the user may be root and the machine has the binary.
    fn start_runner(&self) {
        self.connection.start_runner(&self.words_as_root(&[self.program(), "operator", "run-programs"]));
    }

    /// Prefixes the command with sudo unless the SSH user is root.
    fn words_as_root<'a>(&self, words: &[&'a str]) -> Vec<&'a str> {
        let sudo: &[&str] = if self.survey.user == 0 { &[] } else { &["sudo", "-n", "--"] };
        sudo.iter().chain(words).copied().collect()
    }

    /// Checks that [`Machine::run_as_root`] will work, before anything is changed.
    ///
    /// # Errors
    /// If this user is not root, and sudo is missing or requires a password.
    pub fn check_root(&self) -> anyhow::Result<()> {
        if self.survey.user == 0 || self.connection.has_runner() {
            return Ok(());
        }
        // The error output is matched below, so it must not be localised.
        let output = self.connection.look(&["env", "LC_ALL=C", "sudo", "-n", "--", "true"])?;
        let user = &self.connection.user;
        let errors = output.errors();
        match output.code {
            0 => Ok(()),
            127 => Err(fault(
                format!("{user} is not root, and sudo is not installed"),
                "log in as root (--ssh-user root), or install sudo there",
            )),
            _ => Err(fault(
                format!(
                    "{user} is not root, and sudo {}: {}",
                    if errors.contains("password") { "requires a password" } else { "denies access" },
                    errors.trim()
                ),
                format!(
                    "run `{}` as root on that machine to allow sudo without a password, or log in with --ssh-user root",
                    sudo_rule(user, errors.contains("must have a tty"))
                ),
            )),
        }
    }
}

/// Returns the command that grants a user passwordless sudo. The file name is fixed because sudo ignores
/// files whose name contains a dot, as the user name `first.last` would.
fn sudo_rule(user: &str, needs_terminal: bool) -> String {
    // sudoers(5): a backslash, as in DOMAIN\user, must be escaped.
    let user = user.replace('\\', r"\\");
    let terminal = if needs_terminal { format!("Defaults:{user} !requiretty\n") } else { String::new() };
    let rule = format!("{terminal}{user} ALL=(ALL) NOPASSWD:ALL");
    let lines: Vec<String> = rule.lines().map(quote).collect();
    format!("printf '%s\\n' {} >>/etc/sudoers.d/corediscover", lines.join(" "))
}

#[cfg(test)]
mod tests {
    use super::sudo_rule;

    #[test]
    fn the_sudo_rule_is_in_a_file_that_sudo_reads() {
        assert_eq!(
            sudo_rule("first.last", false),
            r"printf '%s\n' 'first.last ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers.d/corediscover"
        );
        assert_eq!(
            sudo_rule(r"FARM\me", true),
            r"printf '%s\n' 'Defaults:FARM\\me !requiretty' 'FARM\\me ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers.d/corediscover"
        );
    }
}
