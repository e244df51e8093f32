//! `deploy` and the subcommands of `app`. They block, and a returned `u8` is the command's exit status.

mod adoption;
pub mod backups;
mod bundles;
mod cleanup;
mod connection;
mod containers;
pub mod control;
pub mod copy;
mod cutover;
mod data;
pub mod deploy;
mod diagnosis;
mod differences;
mod driver;
pub mod enter;
pub mod forward;
mod https;
mod images;
pub mod inspect;
mod process;
mod reach;
mod relocation;
mod remote;
pub mod removal;
mod report;
mod revision;
mod spares;
mod ssh;
pub mod stats;
mod stopping;
mod stored_record;
mod submission;
mod synced;
#[cfg(test)]
mod tests;
mod undo;

use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_host::console::Console;
use corediscover_host::hint::{self, fault};
use serde::Serialize;

use crate::model::Problem;

const UNCHANGED: &str = "nothing was changed";

/// The cluster that a command works on.
pub struct Access {
    pub machines: MachineOptions,
    /// The id of the remembered cluster, which the machines must still have.
    pub cluster_id: Option<String>,
}

/// Writes a command's text to standard output, unless that is reserved for JSON.
pub struct Reporter<'a> {
    pub console: &'a mut dyn Console,
    pub json: bool,
}

impl Reporter<'_> {
    /// A closed pipe must not end a deployment halfway, so errors are ignored.
    fn line(&mut self, text: &str) {
        if self.json || self.console.data(&format!("{}\n", text.trim_end())).is_err() {
            self.console.note(text.trim_end());
        }
    }

    fn result(&mut self, value: &impl Serialize, text: &str) -> anyhow::Result<()> {
        self.console.data(&if self.json {
            serde_json::to_string_pretty(value)? + "\n"
        } else {
            text.to_owned()
        })
    }

    fn refuse(&mut self, problems: Vec<Problem>) -> anyhow::Result<()> {
        if problems.is_empty() { Ok(()) } else { Err(self.refusal(problems)) }
    }

    /// Prints all problems, or returns the only one.
    fn refusal(&mut self, problems: Vec<Problem>) -> anyhow::Error {
        if let [only] = &problems[..] {
            return refusal(only.clone());
        }
        let count = problems.len();
        for problem in problems {
            self.console.note(&hint::report(&refusal(problem)));
        }
        fault(format!("the application has {count} problems"), "see the hints above")
    }
}

fn refusal(Problem { place, reason, fix }: Problem) -> anyhow::Error {
    fault(format!("{place}: {reason}"), fix)
}

fn unknown_application(name: &str) -> anyhow::Error {
    fault(
        format!("the cluster has no application {name}"),
        "`corediscover app list` shows the applications; select one with -p",
    )
}
