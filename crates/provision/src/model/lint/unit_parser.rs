//! Parses unit files and reports lines that systemd, fleet or Ignition cannot parse.

use corediscover_base::unit_file::{self, LINE_BYTES_LIMIT, Position, Remark, UnitOption, lines};

use super::{Finding, Rule};

/// The program that parses a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// systemd, which ignores a line that it cannot read.
    Systemd,
    /// fleet or Ignition. They share a parser, which rejects the whole unit if it cannot read a line.
    Strict(&'static str),
}

impl Reader {
    /// Returns fleet if the unit has an `[X-Fleet]` section, otherwise systemd.
    pub(super) fn of(text: &str) -> Self {
        let is_for_fleet = lines(text).any(|line| line.trim() == "[X-Fleet]");
        if is_for_fleet { Self::Strict("fleet") } else { Self::Systemd }
    }

    /// Adapts the finding to this parser. For a strict parser it is an error; for systemd it becomes a note
    /// with the message `old_systemd`.
    fn judge(self, finding: Finding, old_systemd: &str) -> Finding {
        match self {
            Self::Strict(name) => {
                let reason = format!("{name} rejects a unit with {}", finding.reason);
                Finding { reason, ..finding }
            }
            Self::Systemd => Finding { reason: old_systemd.to_owned(), ..finding }.into_note(),
        }
    }
}

pub(super) struct Entry {
    pub(super) line: usize,
    column: usize,
    pub(super) section: String,
    pub(super) key: String,
    pub(super) value: String,
}

impl Entry {
    pub(super) fn finding(&self, rule: Rule, reason: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding::new(self.line, self.column, rule, reason, fix)
    }
}

/// The options with their positions.
pub(super) fn entries(text: &str) -> Vec<Entry> {
    parse(text, Reader::Systemd, &mut Vec::new())
}

/// Parses a unit and returns its options. Lines that `reader` rejects or misreads are added to `findings`.
pub(super) fn parse(text: &str, reader: Reader, findings: &mut Vec<Finding>) -> Vec<Entry> {
    let options = unit_file::parse(text, |position, remark| findings.extend(judge(reader, position, remark)));
    let entry = |(Position { line, column }, UnitOption { section, key, value })| Entry {
        line,
        column,
        section,
        key,
        value,
    };
    options.into_iter().map(entry).collect()
}

/// Returns a finding if `reader` rejects or misreads the line.
fn judge(reader: Reader, position: Position, remark: Remark<'_>) -> Option<Finding> {
    let found =
        |rule, reason: String, fix: &str| Finding::new(position.line, position.column, rule, reason, fix);
    Some(match remark {
        Remark::Long { bytes } => {
            let reason = format!("a line of {LINE_BYTES_LIMIT} bytes or more; this one has {bytes}");
            let finding = found(Rule::LineTooLong, reason, "split it into several lines that end with \\");
            reader.judge(finding, "old versions of systemd read only 2047 bytes of a line")
        }
        Remark::CommentInContinuation => {
            let reason = "a comment inside a continued line".to_owned();
            let finding = found(Rule::CommentInContinuation, reason, "put it above the option");
            reader.judge(finding, "systemd before version 240 reads this comment as part of the value")
        }
        Remark::Header { rest } => {
            let (reason, fix) = fault_of_header(rest)?;
            found(Rule::NotAnOption, reason.to_owned(), fix)
        }
        Remark::NotAnOption { text, in_section, .. }
            if is_include(text) && (!in_section || reader == Reader::Systemd) =>
        {
            let reason = "newer versions of systemd ignore `.include`".to_owned();
            found(Rule::OldSyntax, reason, "copy the lines that you need, or write a drop-in")
        }
        Remark::NotAnOption { text, after_backslash, .. } => {
            let fix = if after_backslash {
                "remove the whitespace after the `\\` on the previous line"
            } else {
                "write `Key=value`, or `#` before a comment"
            };
            found(Rule::NotAnOption, format!("`{text}` is not an option"), fix)
        }
        Remark::BeforeSection { key } => {
            let reason = format!("`{key}` is before the first section, so it is ignored");
            found(Rule::OptionBeforeSection, reason, "put it below `[Unit]` or `[Service]`")
        }
    })
}

/// Returns the problem with a section header, and its fix. `rest` is the part of the line after `[`.
fn fault_of_header(rest: &str) -> Option<(&'static str, &'static str)> {
    match rest.split_once(']') {
        None => Some(("the section header has no closing `]`", "write it like `[Service]`")),
        Some((_, "")) => None,
        Some(_) => Some(("there is text after the section header", "end the line with `]`")),
    }
}

fn is_include(line: &str) -> bool {
    line.strip_prefix(".include").is_some_and(|rest| rest.starts_with(char::is_whitespace))
}

#[cfg(test)]
mod tests {
    use super::{Reader, parse};
    use crate::model::lint::{Rule, Severity};

    /// The line, rule and severity of each finding.
    fn found(text: &str, reader: Reader) -> Vec<(usize, Rule, Severity)> {
        let mut findings = Vec::new();
        parse(text, reader, &mut findings);
        findings.into_iter().map(|found| (found.line, found.rule, found.severity)).collect()
    }

    #[test]
    fn strict_parser_rejects_syntax_that_systemd_accepts() {
        let long = format!("[Service]\nExecStart=/a {}\n", "b".repeat(2048 - 13));
        let fits = format!("[Service]\nExecStart=/a {}\n", "b".repeat(2047 - 13));
        let (error, note) = (Severity::Error, Severity::Info);
        for (text, line, rule, in_systemd, in_ignition) in [
            (long.as_str(), 2, Rule::LineTooLong, note, error),
            ("[Service]\nExecStart=/a \\\n# why\n  b\n", 3, Rule::CommentInContinuation, note, error),
            (".include /a.service\n[Service]\nRestart=no\n", 1, Rule::OldSyntax, note, note),
            ("Description=x\n[Unit]\n", 1, Rule::OptionBeforeSection, error, error),
            ("[Unit]\nDescription\n", 2, Rule::NotAnOption, error, error),
            ("[Unit] x\n", 1, Rule::NotAnOption, error, error),
            ("[Unit\n", 1, Rule::NotAnOption, error, error),
            ("[Service]\nExecStart=/a \\ \n  b\n", 3, Rule::NotAnOption, error, error),
        ] {
            assert_eq!(found(text, Reader::Systemd), [(line, rule, in_systemd)], "{text}");
            assert_eq!(found(text, Reader::Strict("Ignition")), [(line, rule, in_ignition)], "{text}");
        }
        for fine in [
            fits.as_str(),
            "# a\n; b\n\n[Service]\nExecStart=/a \\\n  --b \\\n  c=d\nRestart=always\n",
            "\u{feff}[Service]\r\nExecStart=/a \\\r\n  b\r\n",
            "[Service]\rExecStart=/a\r",
            "  [Service]  \n  ExecStart = /a\\\\\nRestart=no\n",
        ] {
            assert_eq!(found(fine, Reader::Strict("fleet")), [], "{fine}");
        }
    }
}
