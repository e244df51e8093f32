//! Changes units on a machine. Every step is idempotent.

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::unmanaged::{LOADED, SYSTEM, TARGET, UNITS};

use super::Machine;
use crate::model::survey::Desired;

/// Mode of unit files: readable by all, like systemd's own.
const UNIT_MODE: &str = "0644";
/// Number of journal lines shown if a unit does not start. systemd itself writes up to eight at the end of a crash loop.
const JOURNAL_LINES: &str = "15";

const OWNER_SCRIPT: &str = include_str!("scripts/check-unit-owner.sh");
/// Content of the marker file while the running unit may still use an older unit file.
const RESTART_DUE: &[u8] = b"restart due\n";
/// Exit code of [`OWNER_SCRIPT`] if the file does not belong to fleet.
const NOT_OURS: i32 = 3;

/// An operation on a unit of one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Store the unit file.
    Submit {
        /// Content of the unit file.
        text: String,
    },
    /// Store the unit file, install it in systemd, and start the unit now and at every boot.
    Start {
        /// Content of the unit file.
        text: String,
        /// Do not wait until it runs.
        no_block: bool,
    },
    /// Stop it now and do not start it at boot.
    Stop {
        /// Do not wait until it has stopped.
        no_block: bool,
    },
    /// Stop and start it.
    Restart {
        /// Do not wait until it runs.
        no_block: bool,
    },
    /// Stop it and delete its files.
    Destroy,
}

impl Machine {
    /// Executes `step` for the unit `name`.
    ///
    /// # Errors
    /// If a part of it fails; includes systemd's message.
    pub fn carry_out(&self, name: &str, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::Submit { text } => self.submit(name, text),
            Step::Start { text, no_block } => {
                self.submit(name, text)?;
                let (path, mark) = (format!("{SYSTEM}/{name}"), format!("{LOADED}/{name}"));
                let is_other = !self.has_file(&path, text.as_bytes())?;
                if is_other {
                    // Write the marker first: if this is interrupted, the unit still counts as fleet's, and the next start
                    // restarts it.
                    self.put_file(&mark, RESTART_DUE, UNIT_MODE)?;
                    self.put_file(&path, text.as_bytes(), UNIT_MODE)?;
                }
                // The running unit may still use the old unit file.
                let restarts = is_other || !self.has_file(&mark, &[])?;
                self.systemctl(&["daemon-reload"], &[])?;
                self.systemctl(&["add-wants", TARGET], &[name])?;
                self.change(if restarts { "restart" } else { "start" }, *no_block, name)?;
                if restarts {
                    self.put_file(&mark, &[], UNIT_MODE)?;
                }
                Ok(())
            }
            // The unit is not installed in systemd, or another program's unit has its name.
            Step::Stop { .. } if !self.is_loaded(name) => Ok(()),
            Step::Restart { .. } if !self.is_loaded(name) => Err(fault(
                format!("{name} is submitted but not started"),
                format!("start it: `corediscover fleet start {name}`"),
            )),
            Step::Stop { no_block } => {
                self.remove(&format!("{SYSTEM}/{TARGET}.wants/{name}"))?;
                self.systemctl(&["daemon-reload"], &[])?;
                self.change("stop", *no_block, name)
            }
            Step::Restart { no_block } => self.change("restart", *no_block, name),
            Step::Destroy => {
                if self.is_loaded(name) {
                    self.carry_out(name, &Step::Stop { no_block: false })?;
                    self.remove(&format!("{SYSTEM}/{name}"))?;
                    self.systemctl(&["daemon-reload"], &[])?;
                    // Fails if the unit has never failed, which does not matter.
                    self.run_as_root(&["systemctl", "reset-failed", "--", name], &[])?;
                }
                self.remove(&format!("{LOADED}/{name}"))?;
                self.remove(&format!("{UNITS}/{name}"))
            }
        }
    }

    /// Whether fleet has installed the unit in systemd.
    fn is_loaded(&self, name: &str) -> bool {
        self.survey.units.iter().any(|unit| unit.name == name && unit.desired > Desired::Inactive)
    }

    fn submit(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let (path, mark) = (format!("{SYSTEM}/{name}"), format!("{LOADED}/{name}"));
        let output = self.run_as_root(&["sh", "-c", OWNER_SCRIPT, "sh", &path, &mark], &[])?;
        if output.code == NOT_OURS {
            return Err(fault(
                format!("{path} exists already and was not created by fleet"),
                "give the unit another name, or remove that file if it is not needed",
            ));
        }
        output.expect_success("checking the unit's file")?;
        self.put_file_if_other(&format!("{UNITS}/{name}"), text.as_bytes(), UNIT_MODE).map(|_| ())
    }

    fn remove(&self, path: &str) -> anyhow::Result<()> {
        self.run_as_root(&["rm", "-f", "--", path], &[])?.expect_success(&format!("rm {path}")).map(|_| ())
    }

    /// Runs systemctl as root.
    pub(super) fn systemctl(&self, words: &[&str], units: &[&str]) -> anyhow::Result<String> {
        let mut line = vec!["systemctl"];
        line.extend(words);
        if !units.is_empty() {
            line.push("--");
            line.extend(units);
        }
        self.run_as_root(&line, &[])?.expect_success(&format!("`{}`", line.join(" ")))
    }

    fn change(&self, verb: &str, no_block: bool, name: &str) -> anyhow::Result<()> {
        let words: &[&str] = if no_block { &["--no-block", verb] } else { &[verb] };
        let Err(error) = self.systemctl(words, &[name]) else { return Ok(()) };
        self.fail_with_log(name, error)
    }

    /// Returns `error` with the last lines of the unit's log.
    pub(super) fn fail_with_log(&self, name: &str, error: anyhow::Error) -> anyhow::Result<()> {
        let journal = self.journal(name, JOURNAL_LINES)?;
        Err(error).context(format!("{name}: {}", journal.trim().replace('\n', "\n    "))).hint(format!(
            "`corediscover fleet journal {name}` and `corediscover fleet status {name}` show more"
        ))
    }

    /// The last lines of a unit's log.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn journal(&self, name: &str, lines: &str) -> anyhow::Result<String> {
        let words = ["journalctl", "--no-pager", "--output=cat", "--lines", lines, "--unit", name];
        Ok(self.run_as_root(&words, &[])?.text())
    }
}
