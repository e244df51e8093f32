//! Adds the last lines of a failed unit's log to its reported state.
//!
//! The journal is read once for each failure, so that further output does not change the report.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_catalog::schedule::detail::{self, NO_IMAGE, PULL_FAILED};
use corediscover_catalog::schedule::messages::{Health, UnitState};
use tokio::time::timeout;

use super::jobs::{Jobs, query};
use super::unit_files::installed_at;
use crate::model::attach::usage::may_read_files;
use crate::model::executor::{ATTACHMENTS_FAILED, Installed};

/// Only the latest failures keep their logs, because a report over the size limit would end the machine's lease.
const LOGS_MAX: usize = 16;
/// After this time, a failure is reported without its log.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The beginnings of systemd's messages that contain only an exit status.
const EXIT_MESSAGES: [&str; 2] = ["Main process exited, code=", "Control process exited, code="];
const OMITTED: &str = "(other lines could quote attached files; read them with `corediscover fleet journal`)";

/// Identifies one failure.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    unit: String,
    assignment: [u64; 3],
    cause: String,
}

#[derive(Default)]
pub(super) struct Logs {
    reads: Jobs<Failure, String>,
    /// Each current failure with its complete detail, the oldest first.
    details: Vec<(Failure, String)>,
}

impl Logs {
    /// A unit keeps its `previous` state until its log has been read, because commands exit at the first failure
    /// that they see.
    pub(super) fn attach(
        &mut self,
        states: &mut BTreeMap<String, UnitState>,
        previous: &BTreeMap<String, UnitState>,
        installed: &[Installed],
    ) {
        for (failure, result) in self.reads.take_finished() {
            let log = result.unwrap_or_else(|error| format!("(cannot read the journal: {error})"));
            let complete = detail::with_log(&failure.cause, &log);
            self.details.push((failure, complete));
        }
        let failures: Vec<Failure> = states
            .iter()
            .filter(|(_, state)| {
                state.health == Health::Failed
                    && !state.waits_for_data()
                    && ![NO_IMAGE, PULL_FAILED, ATTACHMENTS_FAILED].contains(&detail::cause(&state.detail))
            })
            .map(|(unit, state)| Failure {
                unit: unit.clone(),
                assignment: [state.token, state.version, state.restarts],
                cause: state.detail.clone(),
            })
            .collect();
        self.details.retain(|(failure, _)| failures.contains(failure));
        for (failure, complete) in self.details.iter().rev().take(LOGS_MAX) {
            if let Some(state) = states.get_mut(&failure.unit) {
                state.detail.clone_from(complete);
            }
        }
        let mut unread = failures;
        unread.retain(|failure| self.details.iter().all(|(known, _)| known != failure));
        for Failure { unit, .. } in &unread {
            if let Some(state) = previous.get(unit) {
                states.insert(unit.clone(), state.clone());
            }
        }
        self.reads.run_only(unread, |failure| {
            let mut units = installed.iter().map(|record| &record.assignment.unit);
            let has_secrets = units.any(|unit| unit.name == failure.unit && may_read_files(&unit.text));
            read(failure, has_secrets)
        });
    }
}

async fn read(failure: Failure, has_secrets: bool) -> anyhow::Result<String> {
    let unit = format!("--unit={}", failure.unit);
    // An earlier version may have had attached files, and logged their content.
    let installed = installed_at(&failure.unit)?;
    let since = format!("--since=@{}.{:06}", installed.as_second(), installed.subsec_microsecond());
    // With `--since`, older versions of journalctl print the first lines instead of the last, unless they run in reverse.
    let arguments =
        ["--reverse", "--lines=40", "--output=short", "--all", "--quiet", "--no-pager", &since, &unit];
    let reading = async {
        // This waits for the lines that journald has yet to store. systemd 219 does not have the option.
        drop(query("journalctl", &["--sync"]).await);
        query("journalctl", &arguments).await
    };
    let journal = timeout(READ_TIMEOUT, reading).await??;
    let messages = detail::journal_messages(&failure.unit, &oldest_first(&journal));
    Ok(if has_secrets { only_exit_statuses(&messages) } else { messages })
}

/// Reverses the entries, but not the indented lines within an entry.
fn oldest_first(journal: &str) -> String {
    let lines: Vec<&str> = journal.lines().collect();
    lines.chunk_by(|_, next| next.starts_with(' ')).rev().collect::<Vec<_>>().concat().join("\n")
}

/// Programs and systemd itself quote the lines of a file that they reject. Masking the files' content would miss an
/// escaped secret, and that of an earlier version.
fn only_exit_statuses(messages: &str) -> String {
    let statuses = messages.lines().filter(|line| EXIT_MESSAGES.iter().any(|start| line.starts_with(start)));
    statuses.chain([OMITTED]).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::{OMITTED, oldest_first, only_exit_statuses};

    #[test]
    fn entry_with_several_lines_keeps_their_order() {
        assert_eq!(oldest_first("c\nb1\n  b2\na\n"), "a\nb1\n  b2\nc");
    }

    #[test]
    fn lines_that_could_quote_an_attached_file_are_omitted() {
        let exit = "Main process exited, code=exited, status=1/FAILURE";
        let log =
            format!("Ignoring invalid environment assignment 'export A=b'\n>>> 'requirepass a b'\n{exit}");
        assert_eq!(only_exit_statuses(&log), format!("{exit}\n{OMITTED}"));
    }
}
