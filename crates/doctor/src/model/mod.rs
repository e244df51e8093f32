//! The checks of `corediscover doctor`, which finds common problems on a machine and suggests a command to
//! fix each.
//!
//! Each check has its own file, with the facts that it needs and a `judge` function that evaluates them. If a
//! fact could not be collected, the check reports "not checked" with the reason; see [`coverage`].

pub mod acl_policy;
pub mod address;
pub mod certificates;
pub mod clock;
pub mod cluster;
pub mod cluster_key;
pub mod command_line;
pub mod coverage;
pub mod datacenters;
pub mod diagnosis;
pub mod docker;
pub mod environment;
pub mod etcd;
pub mod exposure;
pub mod files;
pub mod gossip_port;
pub mod identity;
pub mod keys;
pub mod missing_units;
pub mod network;
pub mod open_docker;
pub mod other_cluster;
pub mod ports;
pub mod proxy_exposure;
pub mod resolver;
pub mod scheduler;
pub mod security;
pub mod token_source;
pub mod tokens;
pub mod units;
mod unreadable;
pub mod upkeep;

use std::fmt;

use corediscover_base::shell::quote;
use serde::Serialize;

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Works at present, but will fail later or for some clients.
    Warning,
    /// Broken, or a security hole.
    Error,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

/// A problem that a check found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub level: Level,
    /// The problem as the operator observes it.
    pub symptom: String,
    /// The reason for the problem.
    pub cause: String,
    /// Shell command that fixes the problem. If it must run on another machine, a trailing comment names that
    /// machine. A step for which this machine has no command is only a comment.
    pub fix: String,
}

impl Finding {
    /// Creates a finding at [`Level::Error`].
    pub fn error(symptom: impl Into<String>, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { level: Level::Error, symptom: symptom.into(), cause: cause.into(), fix: fix.into() }
    }

    /// Creates a finding at [`Level::Warning`].
    pub fn warning(symptom: impl Into<String>, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { level: Level::Warning, ..Self::error(symptom, cause, fix) }
    }
}

/// Result of one check. It is fine if there are no findings and nothing was left unchecked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The check's name, as shown in the report.
    pub name: &'static str,
    pub findings: Vec<Finding>,
    /// The parts that could not be checked, with the reasons.
    pub not_checked: Vec<String>,
}

impl Check {
    /// A check that had all the facts it needs.
    pub fn of(name: &'static str, findings: Vec<Finding>) -> Self {
        Self { name, findings, not_checked: Vec::new() }
    }

    /// A check that had none of the facts it needs.
    pub fn not_checked(name: &'static str, why: impl Into<String>) -> Self {
        Self { name, findings: Vec::new(), not_checked: vec![why.into()] }
    }

    /// Records a part that could not be checked.
    #[must_use]
    pub fn but_not(mut self, why: impl Into<String>) -> Self {
        self.not_checked.push(why.into());
        self
    }

    /// Whether everything was checked and nothing is wrong.
    pub fn is_fine(&self) -> bool {
        self.findings.is_empty() && self.not_checked.is_empty()
    }
}

/// Results of all checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Sources of the settings, one sentence each.
    pub settings: Vec<String>,
    /// The checks, in a fixed order.
    pub checks: Vec<Check>,
    /// Informational notes for the operator, one sentence each.
    pub notes: Vec<String>,
}

impl Report {
    /// Rewrites every fix for a non-root user, so that the whole line runs under sudo and not just its first
    /// command.
    #[must_use]
    pub fn with_sudo(mut self) -> Self {
        for finding in self.checks.iter_mut().flat_map(|check| &mut check.findings) {
            finding.fix = with_sudo(&finding.fix);
        }
        self
    }

    /// Counts the findings of this level.
    pub fn count(&self, level: Level) -> usize {
        let findings = self.checks.iter().flat_map(|check| &check.findings);
        findings.filter(|finding| finding.level == level).count()
    }
}

/// Terminal output: the sources of the settings, one line per passed check and one block per finding.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        diagnosis::Diagnosis::from(self.clone()).fmt(f)
    }
}

/// Wraps the command in sudo. The trailing comment, which names the machine to run it on, stays outside the
/// quotes.
fn with_sudo(line: &str) -> String {
    let (command, comment) = split_comment(line);
    let command = format!("sudo sh -c {}", quote(command));
    comment.map_or_else(|| command.clone(), |comment| format!("{command} # {comment}"))
}

/// Splits a command line from its comment. Inside quotes ` # ` is part of a word.
fn split_comment(line: &str) -> (&str, Option<&str>) {
    const MARK: &str = " # ";
    let starts = line.match_indices(MARK).map(|(at, _)| line.split_at(at));
    let quotes = |text: &str| text.replace(r"\'", "").matches('\'').count();
    let mut outside = starts.filter(|(command, _)| quotes(command) % 2 == 0);
    outside.next().map_or((line, None), |(command, comment)| (command, Some(&comment[MARK.len()..])))
}

/// Joins the lines of a message, because each item of the report has one line. Removes control characters,
/// which other users can put into the names of processes.
pub fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join("; ").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::{Check, Finding, Level, Report, with_sudo};

    #[test]
    fn with_sudo_wraps_the_whole_line() {
        for (line, wanted) in [
            ("systemctl restart a", "sudo sh -c 'systemctl restart a'"),
            ("a && b; c # on n1", "sudo sh -c 'a && b; c' # on n1"),
            ("rm 'a b'", r"sudo sh -c 'rm '\''a b'\'''"),
            ("rm 'a # b' # on n1", r"sudo sh -c 'rm '\''a # b'\''' # on n1"),
        ] {
            assert_eq!(with_sudo(line), wanted);
        }
    }

    #[test]
    fn report_has_a_line_per_passed_check_and_a_block_per_finding() {
        let report = Report {
            settings: vec!["from corediscover-agent.service".to_owned()],
            checks: vec![
                Check::of("ports", Vec::new()),
                Check::of("units", vec![Finding::error("it failed", "no disk", "reboot")])
                    .but_not("the rest: why"),
                Check::of("clock", vec![Finding::warning("late", "nobody sets it", "set it")]),
            ],
            notes: vec!["it has no key".to_owned()],
        };
        assert_eq!(
            report.to_string(),
            "settings: from corediscover-agent.service\nok: ports\nerror: it failed\n  cause: no disk\n  fix: reboot\n\
             not checked: units: the rest: why\nwarning: late\n  cause: nobody sets it\n  fix: set it\n\
             note: it has no key\nhint: another problem prevents the check: fix the problem that is named above\n\
             1 error, 1 warning, 1 check skipped: another problem prevents the check (units)\n"
        );
        assert_eq!((report.count(Level::Error), report.count(Level::Warning)), (1, 1));
    }
}
