//! Splits a unit file into its options, as systemd does, and finds the lines that the machine's parser does not read.

use super::{Finding, LINE_BYTES_LIMIT, Rule};

/// The program that parses a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// systemd, which ignores a line that it cannot read.
    Systemd,
    /// fleet or Ignition. They share a parser, which refuses the whole unit for such a line.
    Strict(&'static str),
}

impl Reader {
    /// fleet for a unit with its section, otherwise systemd.
    pub(super) fn of(text: &str) -> Self {
        let is_for_fleet = lines(text).any(|line| line.trim() == "[X-Fleet]");
        if is_for_fleet { Self::Strict("fleet") } else { Self::Systemd }
    }

    /// An error if this parser refuses the unit. Otherwise, a note about versions of systemd that misread it.
    fn judge(self, finding: Finding, old_systemd: &str) -> Finding {
        match self {
            Self::Strict(name) => {
                let reason = format!("{name} refuses a unit with {}", finding.reason);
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

/// An option of a unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitOption {
    /// Its section; empty before the first one.
    pub section: String,
    /// Its name.
    pub key: String,
    /// Its value. Continued lines are joined with spaces.
    pub value: String,
}

/// The options of a unit file, in order.
pub fn options(text: &str) -> Vec<UnitOption> {
    let option = |entry: Entry| UnitOption { section: entry.section, key: entry.key, value: entry.value };
    entries(text).into_iter().map(option).collect()
}

/// The options with their positions.
pub(super) fn entries(text: &str) -> Vec<Entry> {
    parse(text, Reader::Systemd, &mut Vec::new())
}

/// The lines of a text. Some old editors end them with a carriage return alone, which systemd accepts.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let end = if text.contains('\n') { '\n' } else { '\r' };
    text.strip_prefix('\u{feff}')
        .unwrap_or(text)
        .split(end)
        .map(|line| line.strip_suffix('\r').unwrap_or(line))
}

/// Whether the next line belongs to this one: it ends with a backslash that is not escaped by another one.
fn is_continued(line: &str) -> bool {
    (line.len() - line.trim_end_matches('\\').len()) % 2 == 1
}

/// The part of a value that is in this line.
fn part(line: &str) -> &str {
    if is_continued(line) { line.strip_suffix('\\').unwrap_or(line).trim() } else { line.trim() }
}

/// Parses a unit. Returns its options, and adds the lines that `reader` does not read as written to `findings`.
pub(super) fn parse(text: &str, reader: Reader, findings: &mut Vec<Finding>) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut section: Option<String> = None;
    let mut continues = false;
    for (number, line) in (1..).zip(lines(text)) {
        let column = line.chars().take_while(|character| character.is_whitespace()).count() + 1;
        let found = |rule, reason: String, fix: &str| Finding::new(number, column, rule, reason, fix);
        if line.len() >= LINE_BYTES_LIMIT {
            let reason = format!("a line of {LINE_BYTES_LIMIT} bytes or more; this one has {}", line.len());
            let finding = Finding::new(
                number,
                1,
                Rule::LineTooLong,
                reason,
                "split it into several lines that end with \\",
            );
            findings.push(reader.judge(finding, "old versions of systemd read only 2047 bytes of a line"));
        }
        let trimmed = line.trim();
        let is_comment = trimmed.starts_with(['#', ';']);
        if continues && is_comment {
            let reason = "a comment inside a continued line".to_owned();
            let finding = found(Rule::CommentInContinuation, reason, "put it above the option");
            findings.push(
                reader.judge(finding, "systemd before version 240 reads this comment as part of the value"),
            );
            continue;
        }
        if continues {
            if let Some(entry) = entries.last_mut() {
                let part = part(line);
                if !part.is_empty() {
                    entry.value.push(' ');
                    entry.value.push_str(part);
                }
            }
            continues = is_continued(line);
            continue;
        }
        if trimmed.is_empty() || is_comment {
            continue;
        }
        if let Some(rest) = trimmed.strip_prefix('[') {
            let name = rest.split_once(']').map(|(name, _)| name);
            if let Some((reason, fix)) = fault_of_header(rest) {
                findings.push(found(Rule::NotAnOption, reason.to_owned(), fix));
            }
            section = name.map(str::to_owned).or(section);
            continue;
        }
        let Some((key, value)) = line.split_once('=') else {
            findings.push(if is_include(trimmed) && (section.is_none() || reader == Reader::Systemd) {
                let reason = "newer versions of systemd ignore `.include`".to_owned();
                found(Rule::OldSyntax, reason, "copy the lines that you need, or write a drop-in")
            } else {
                let before = entries.last().filter(|entry| entry.line + 1 == number);
                found(Rule::NotAnOption, format!("`{trimmed}` is not an option"), advice(before))
            });
            continue;
        };
        let key = key.trim();
        if section.is_none() {
            let reason = format!("`{key}` is before the first section, so it is ignored");
            findings.push(found(Rule::OptionBeforeSection, reason, "put it below `[Unit]` or `[Service]`"));
        }
        continues = is_continued(value);
        entries.push(Entry {
            line: number,
            column,
            section: section.clone().unwrap_or_default(),
            key: key.to_owned(),
            value: part(value).to_owned(),
        });
    }
    entries
}

/// What is wrong with a section's header, and the fix. `rest` is the line after its `[`.
fn fault_of_header(rest: &str) -> Option<(&'static str, &'static str)> {
    match rest.split_once(']') {
        None => Some(("the section's name has no `]`", "write it like `[Service]`")),
        Some((_, "")) => None,
        Some(_) => Some(("there is text after the section's name", "end the line with `]`")),
    }
}

/// The fix for a line that is not an option. `before` is the option in the line above, if there is one.
fn advice(before: Option<&Entry>) -> &'static str {
    if before.is_some_and(|entry| is_continued(&entry.value)) {
        "remove the blanks after the `\\` of the line above"
    } else {
        "write `Key=value`, or `#` before a comment"
    }
}

fn is_include(line: &str) -> bool {
    line.strip_prefix(".include").is_some_and(|rest| rest.starts_with(char::is_whitespace))
}

#[cfg(test)]
mod tests {
    use super::{Reader, options, parse};
    use crate::provision::lint::{Rule, Severity};

    /// The line, rule and severity of each finding.
    fn found(text: &str, reader: Reader) -> Vec<(usize, Rule, Severity)> {
        let mut findings = Vec::new();
        parse(text, reader, &mut findings);
        findings.into_iter().map(|found| (found.line, found.rule, found.severity)).collect()
    }

    #[test]
    fn only_the_strict_parser_refuses_what_systemd_reads() {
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

    #[test]
    fn options_are_the_same_however_the_file_was_saved() {
        let text = "[Unit]\n# first\nDescription = a b \n[Service]\nExecStart=/a \\\n  # why\n  --b\\\n  c\n";
        let wanted = options(text);
        let values: Vec<_> =
            wanted.iter().map(|option| (option.key.as_str(), option.value.as_str())).collect();
        assert_eq!(values, [("Description", "a b"), ("ExecStart", "/a --b c")]);
        for saved in [format!("\u{feff}{text}"), text.replace('\n', "\r\n"), text.replace('\n', "\r")] {
            assert_eq!(options(&saved), wanted, "{saved:?}");
        }
    }
}
