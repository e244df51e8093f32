//! The format of a unit's `Detail`: a cause, optionally followed by the last lines of a log.
//!
//! A log can contain secrets, so agents remove that part for callers who may not read the unit files.

use super::messages::{Health, UnitState};
use super::overview::Overview;
use super::rows::Phase;

// Commands compare a cause with these strings, and executors of all releases send them, so they must not change.
/// The unit has not been active for long enough to rule out an early exit.
pub const STARTING: &str = "it is starting";
pub const STOPPING: &str = "it is stopping";
pub const PULLING: &str = "its image is being pulled";
/// A service has exited without an error.
pub const NOT_RUNNING: &str = "it is not running";
/// See [`UnitState::has_finished`].
pub const FINISHED: &str = "it has finished at once, or systemd has skipped it";
pub const NOT_REGISTERED: &str = "its service is not registered";
pub const PULL_FAILED: &str = "the new image cannot be pulled, so the previous version was not stopped";
/// The cause for a copy that has not started, because the machine can neither find nor pull its image.
pub const NO_IMAGE: &str = "the machine cannot obtain its image";
/// The error that follows [`NO_IMAGE`] if a machine lacks the bundles of an application.
pub const MISSING_BUNDLES: &str = "this machine has not received the files of this version";

/// The start of the cause for a copy that the machine does not start on the data that it has. The reason follows.
pub const WAITS_FOR_DATA: &str = "it waits for its data";
pub const NOT_STARTED: &str = "it has not started yet";
/// Docker has no result of the container's healthcheck yet.
pub const CHECK_PENDING: &str = "its healthcheck has not passed yet";
/// The start of the causes for a container that Docker considers unhealthy.
pub const UNHEALTHY: &str = "its healthcheck fails";
/// The machine requests a restart, which the leader grants to one replica of a service at a time.
pub const RESTART_DUE: &str = "its healthcheck fails, so it is about to be restarted";

const LOG_PREFIX: &str = "; last log lines: ";
/// A detail is one line, because it appears in tables.
const SEPARATOR: &str = " | ";
const LINES_MAX: usize = 8;
const LINE_BYTES_MAX: usize = 400;
const LOG_BYTES_MAX: usize = 1024;
/// systemd's messages that accompany every failure, and would displace its cause.
const ROUTINE: [&str; 7] = [
    "Start",
    "Stop",
    "Failed to start ",
    "Failed with result",
    "Scheduled restart job",
    "Deactivated successfully",
    "Consumed ",
];

/// The detail of a ready replica that has restarted since its machine booted. The web interface reads it in `apps.js`.
pub fn restarted(count: u32, last_exit: &str) -> String {
    let times = if count == 1 { "time" } else { "times" };
    format!("it has restarted {count} {times} (last exit: {last_exit})")
}

const OUTDATED: &str = " is outdated here, because the data has moved to ";

/// The reason why a unit must not start on the copy that a move has left behind.
pub fn outdated_copy(store: &str, current_node: &str) -> String {
    format!("{store}{OUTDATED}{current_node} (`move --without-data` to {current_node} uses the data there)")
}

/// The machine that has received the data, if the reason is an [`outdated_copy`].
pub fn moved_to(reason: &str) -> Option<&str> {
    Some(cause(reason).split_once(OUTDATED)?.1.split_once(" (")?.0)
}

/// Appends the last distinct lines of `log` to a cause.
pub fn with_log(cause: &str, log: &str) -> String {
    let (mut lines, mut bytes) = (Vec::new(), 0);
    for line in log.lines().rev().map(str::trim).filter(|line| !line.is_empty()) {
        let line = line[..line.floor_char_boundary(LINE_BYTES_MAX)].replace(char::is_control, " ");
        if !lines.contains(&line) {
            bytes += line.len() + SEPARATOR.len();
            if bytes > LOG_BYTES_MAX || lines.len() == LINES_MAX {
                break;
            }
            lines.push(line);
        }
    }
    lines.reverse();
    if lines.is_empty() { cause.to_owned() } else { format!("{cause}{LOG_PREFIX}{}", lines.join(SEPARATOR)) }
}

/// The part of a message before its log.
pub fn cause(message: &str) -> &str {
    message.split_once(LOG_PREFIX).map_or(message, |(cause, _)| cause)
}

/// The log at the end of a message, as indented lines that each begin with a newline. It is empty if there is no log.
pub fn log_block(message: &str) -> String {
    let lines = message.split_once(LOG_PREFIX).into_iter().flat_map(|(_, log)| log.split(SEPARATOR));
    lines.map(|line| format!("\n  | {line}")).collect()
}

/// A message with its log on separate lines.
pub fn expanded(message: &str) -> String {
    format!("{}{}", cause(message), log_block(message))
}

/// Extracts the informative messages from the output of `journalctl --output=short`.
pub fn journal_messages(unit: &str, journal: &str) -> String {
    let (own_prefix, mut messages) = (format!("{unit}: "), Vec::new());
    for line in journal.lines() {
        match line.split_once(": ") {
            // The further lines of a message are indented, and have no header.
            _ if line.starts_with(' ') => messages.push(line),
            Some((header, message)) if header.ends_with(" systemd[1]") => {
                let message = message.strip_prefix(own_prefix.as_str()).unwrap_or(message);
                if !ROUTINE.into_iter().any(|routine| message.starts_with(routine)) {
                    messages.push(message);
                }
            }
            Some((_, message)) => messages.push(message),
            None => {}
        }
    }
    messages.join("\n")
}

fn remove_log(message: &mut String) {
    let length = cause(message).len();
    message.truncate(length);
}

impl UnitState {
    /// Whether a service has ended without an error before it became ready, which needs no operator. Its health is
    /// still `Failed`, so that an update or a drain does not replace a working copy with it.
    pub fn has_finished(&self) -> bool {
        self.health == Health::Failed && cause(&self.detail) == FINISHED
    }

    /// Whether the unit has run to its end as intended, as a container does that exits with status 0.
    pub fn has_completed(&self) -> bool {
        self.health == Health::Ready && self.phase == Phase::Launched && self.active == "inactive"
    }

    pub fn waits_for_data(&self) -> bool {
        self.detail.starts_with(WAITS_FOR_DATA)
    }

    pub fn lacks_bundles(&self) -> bool {
        cause(&self.detail) == NO_IMAGE && self.detail.contains(MISSING_BUNDLES)
    }

    pub fn is_unhealthy(&self) -> bool {
        self.detail.starts_with(UNHEALTHY)
    }
}

impl Overview {
    pub fn remove_logs(&mut self) {
        for copy in self.units.values_mut().flat_map(|unit| unit.copies.values_mut()) {
            remove_log(&mut copy.state.detail);
        }
        for alarm in &mut self.alarms {
            remove_log(&mut alarm.message);
            remove_log(&mut alarm.cause);
        }
        for pull in self.inventories.values_mut().flat_map(|inventory| inventory.failed_pulls.values_mut()) {
            pull.error.clear();
        }
    }
}

/// Maximum length of a problem or a reason. An overview repeats them for many units.
const MESSAGE_BYTES_MAX: usize = 1024;

/// Turns a message into one line of limited length, which is safe in a log and in a list.
pub(crate) fn short_line(mut message: String) -> String {
    truncate(&mut message, MESSAGE_BYTES_MAX);
    message.replace(char::is_control, " ")
}

pub(crate) fn truncate(text: &mut String, limit: usize) {
    const MARK: &str = " (truncated)";
    if text.len() > limit {
        *text = [&text[..text.floor_char_boundary(limit - MARK.len())], MARK].concat();
    }
}

#[cfg(test)]
mod tests {
    use super::{cause, journal_messages, log_block, with_log};

    #[test]
    fn log_of_a_crash_loop_shows_each_informative_line_once() {
        let run = "Jan 01 10:00:00 h systemd[1]: Started web.service.\n\
            Jan 01 10:00:00 h docker[7]: Failed to start web: no\x1bconfig\n\
            Jan 01 10:00:00 h systemd[1]: web.service: Main process exited, code=exited, status=1/FAILURE\n\
            Jan 01 10:00:00 h systemd[1]: web.service: Scheduled restart job, restart counter is at 1.\n";
        let detail = with_log("it exited", &journal_messages("web.service", &run.repeat(3)));
        assert_eq!(cause(&detail), "it exited");
        assert_eq!(
            log_block(&detail),
            "\n  | Failed to start web: no config\n  | Main process exited, code=exited, status=1/FAILURE"
        );
    }

    #[test]
    fn long_log_is_cut_to_its_end_and_an_empty_log_is_omitted() {
        let log: String = (0..100).map(|number| format!("{number} {}\n", "é".repeat(999))).collect();
        let detail = with_log("it exited", &log);
        assert!(detail.len() < 1100 && detail.contains("99 é"), "{detail}");
        assert_eq!(with_log("it exited", " \n"), "it exited");
    }
}
