//! Rejects the units that systemd or fleet would refuse to load, before any machine receives them.

mod systemd;

use std::fmt;

use corediscover_base::glob::is_pattern;
use corediscover_base::unit_file::{
    self, LINE_BYTES_LIMIT, Position, Remark, UnitOption, resolve_specifiers, words,
};
use corediscover_base::{size, unit_name};

use super::UNIT_BYTES_MAX;
use super::attachments::{DIGEST_KEY, FILE_KEY, LOGIN_KEY};
use super::requirements::{Requirements, RequirementsError, is_true, needs_instance, unquote};
use super::rows::ParsedUnit;
use super::services::{ServiceMatcher, containers};

/// Leaves room for `.d` and temporary suffixes within a file name.
const NAME_BYTES_MAX: usize = 200;
/// The number of values in `[X-Fleet]`. The leader compares each of them with the other units.
const RULES_MAX: usize = 64;
const RULES: [&str; 13] = [
    "Global",
    "MachineID",
    "MachineOf",
    "MachineMetadata",
    "Conflicts",
    "Replaces",
    "Exclusive",
    "Pinned",
    "StartFirst",
    "ReserveMemory",
    FILE_KEY,
    LOGIN_KEY,
    DIGEST_KEY,
];
const SECTIONS: [&str; 12] = [
    "Unit",
    "Install",
    "X-Fleet",
    "Service",
    "Socket",
    "Timer",
    "Path",
    "Mount",
    "Automount",
    "Swap",
    "Slice",
    "Target",
];
/// The reason includes the fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitError {
    /// `None` if the error concerns the name or the whole file.
    pub line: Option<usize>,
    pub reason: String,
}

impl fmt::Display for UnitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl std::error::Error for UnitError {}

/// An assignment with its position in the unit file.
pub type Entry = (Position, UnitOption);

fn refuse<T>(at: Option<&Entry>, reason: impl Into<String>) -> Result<T, UnitError> {
    Err(UnitError { line: at.map(|(position, _)| position.line), reason: reason.into() })
}

/// The assignments of a unit file, in their original order.
pub struct Options(pub Vec<Entry>);

impl Options {
    fn section(&self, name: &str) -> impl DoubleEndedIterator<Item = &Entry> {
        self.0.iter().filter(move |(_, option)| option.section == name)
    }

    /// The assignments after the last empty one, which resets an option.
    pub fn all(&self, section: &str, key: &str) -> Vec<&Entry> {
        let found: Vec<&Entry> = self.section(section).filter(|(_, option)| option.key == key).collect();
        found.rsplit(|(_, option)| option.value.is_empty()).next().unwrap_or_default().to_vec()
    }

    /// The assignment with the second command. A bare `;` separates commands within a line.
    fn second_command(&self, key: &str) -> Option<&Entry> {
        let all = self.all("Service", key);
        let has_two =
            |(_, option): &&&Entry| systemd::unquoted(&option.value).is_ok_and(|bare| bare.contains(" ; "));
        all.first().filter(has_two).or(all.get(1)).copied()
    }

    /// The effective assignment in `[Service]`, if its value is one of these.
    fn service_has(&self, key: &str, values: &[&str]) -> Option<&Entry> {
        self.all("Service", key).pop().filter(|(_, option)| values.contains(&option.value.as_str()))
    }
}

/// Checks that a name is valid, and safe to use as a file name.
pub fn check_name(name: &str) -> Result<(), UnitError> {
    if let Some(reason) = unit_name::fault(name) {
        return refuse(None, reason);
    }
    match name.rsplit('.').next().unwrap_or_default() {
        _ if name.len() > NAME_BYTES_MAX => {
            refuse(None, format!("a unit name is limited to {NAME_BYTES_MAX} bytes"))
        }
        _ if name.starts_with('.') => refuse(None, "unit name cannot start in \".\""),
        kind @ ("scope" | "device" | "snapshot" | "busname") => {
            refuse(None, format!("systemd cannot start a {kind} unit from a file"))
        }
        _ => Ok(()),
    }
}

pub fn parse_unit(name: &str, text: &str) -> Result<ParsedUnit, UnitError> {
    check_name(name)?;
    if text.len() > UNIT_BYTES_MAX {
        return refuse(
            None,
            format!("a unit is limited to {UNIT_BYTES_MAX} bytes: move long scripts into files or images"),
        );
    }
    // systemd ends lines at these characters too, and would see other options than we do.
    if let Some(at) = unit_file::lines(text).position(|line| line.contains(['\0', '\r'])) {
        return Err(UnitError {
            line: Some(at + 1),
            reason: "remove the NUL or carriage return within this line".to_owned(),
        });
    }
    let mut errors = Vec::new();
    let options = Options(unit_file::parse(text, |position, remark| {
        errors.extend(syntax_error(remark).map(|reason| UnitError { line: Some(position.line), reason }));
    }));
    if let Some(error) = errors.into_iter().next() {
        return Err(error);
    }
    if options.0.is_empty() {
        return refuse(None, "the unit has no options: check that this is the right file");
    }
    let kind = name.rsplit('.').next().unwrap_or_default();
    systemd::check(name, kind, &options)?;
    check_rule_names(&options)?;
    let rules = read_rules(name, text, &options)?;
    if rules.exclusive {
        check_exclusive(kind, &options)?;
        if containers(name, text).iter().any(|container| container.name.is_none()) {
            let reason = "the container of an exclusive unit needs a --name without variables, so that it can be killed";
            return refuse(options.all("Service", "ExecStart").pop(), reason);
        }
    }
    Ok(ParsedUnit { rules, hash: unit_file::hash(text), services: ServiceMatcher::of(name, text).names })
}

fn syntax_error(remark: Remark<'_>) -> Option<String> {
    Some(match remark {
        Remark::Long { .. } => format!("line too long (max {LINE_BYTES_LIMIT} bytes): split it with `\\`"),
        // systemd skips such a comment since version 240, and so does our parser.
        Remark::CommentInContinuation => return None,
        Remark::NotAnOption { after_backslash: true, .. } => {
            "remove the whitespace after the `\\` on the previous line".to_owned()
        }
        Remark::NotAnOption { .. } => {
            "this is not an option: write `Key=value`, or `#` before a comment".to_owned()
        }
        Remark::BeforeSection { key } => {
            format!("`{key}` is before the first section: move it below [Unit] or [Service]")
        }
        Remark::Header { rest } => match rest.split_once(']') {
            Some((name, "")) => {
                let is_misspelt = name.eq_ignore_ascii_case("X-Fleet") || !name.starts_with("X-");
                if SECTIONS.contains(&name) || !is_misspelt {
                    return None;
                }
                format!("the section [{name}] would be ignored: use one of {}", SECTIONS.join(", "))
            }
            _ => "a section header must look like `[Service]`, with nothing after it".to_owned(),
        },
    })
}

/// fleet ignores a misspelt or misplaced rule, so the unit would run without the rule that its author relies on.
fn check_rule_names(options: &Options) -> Result<(), UnitError> {
    for entry @ (_, UnitOption { section, key, .. }) in &options.0 {
        let is_rule = RULES.contains(&key.as_str());
        if is_rule && !section.starts_with("X-") && (section != "Unit" || key != "Conflicts") {
            return refuse(
                Some(entry),
                format!("{key}= has no effect in [{section}]: move it below [X-Fleet]"),
            );
        }
        let is_similar = |rule: &&str| strsim::osa_distance(&rule.to_lowercase(), &key.to_lowercase()) <= 1;
        if section == "X-Fleet"
            && !is_rule
            && let Some(rule) = RULES.into_iter().find(is_similar)
        {
            return refuse(Some(entry), format!("there is no rule {key}=: write {rule}="));
        }
    }
    Ok(())
}

fn read_rules(name: &str, text: &str, options: &Options) -> Result<Requirements, UnitError> {
    let mut count = 0;
    for entry @ (_, UnitOption { key, value, .. }) in options.section("X-Fleet") {
        if [FILE_KEY, LOGIN_KEY].contains(&key.as_str()) {
            continue;
        }
        let values = words(&resolve_specifiers(name, value));
        count += values.len().max(1);
        if count > RULES_MAX {
            return refuse(Some(entry), format!("[X-Fleet] is limited to {RULES_MAX} values: use patterns"));
        }
        if needs_instance(name, value) {
            continue;
        }
        let value = if key == "Global" { unquote(value) } else { value.as_str() };
        let is_false = ["false", "no", "0", "off", "f"].iter().any(|word| value.eq_ignore_ascii_case(word));
        let is_other_unit = |other: &String| other != name && unit_name::fault(other).is_none();
        let is_replaceable =
            |word: &String| is_other_unit(word) || (word.contains(['*', '?', '[']) && is_pattern(word));
        let reason = match key.as_str() {
            "Exclusive" | "Pinned" | "StartFirst" if value.starts_with('"') => {
                "must be true or false, without quotes"
            }
            "Exclusive" | "Global" | "Pinned" | "StartFirst" if !is_true(value) && !is_false => {
                "must be true or false"
            }
            // A smaller amount means that the suffix was forgotten.
            "ReserveMemory"
                if size::parse(unquote(value)).is_none_or(|bytes| (1..1 << 20).contains(&bytes)) =>
            {
                "needs a size of at least 1M, such as 512M or 1.5G"
            }
            "MachineID" if !values.concat().bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                "needs a machine-id from `corediscover fleet list-machines --full`. To name a host, write \
                 MachineMetadata=hostname=NAME"
            }
            "Conflicts" | "X-Conflicts" if !values.iter().all(|word| is_pattern(word)) => {
                "needs patterns such as web@*.service"
            }
            "Replaces" if !values.iter().all(is_replaceable) => {
                "needs the full name of another unit, or a pattern such as web@*.service"
            }
            "MachineOf" | "X-ConditionMachineOf" if !values.iter().all(is_other_unit) => {
                "needs the full name of another unit, such as db.service"
            }
            _ => continue,
        };
        return refuse(Some(entry), format!("{key}= {reason}"));
    }
    Requirements::read(name, text).or_else(|error| {
        let is_cause = |(_, UnitOption { key, value, .. }): &&Entry| match &error {
            RequirementsError::Together(_, "Peers") | RequirementsError::Unresolvable(..) => {
                key.ends_with("MachineOf")
            }
            RequirementsError::Together(_, second) => key.ends_with(second),
            RequirementsError::Metadata(pair) => words(&resolve_specifiers(name, value)).contains(pair),
        };
        refuse(options.section("X-Fleet").rfind(is_cause), error.to_string())
    })
}

/// Rejects the settings with which a unit could still run after its lease has expired.
fn check_exclusive(kind: &str, options: &Options) -> Result<(), UnitError> {
    if kind != "service" {
        return refuse(
            options.all("X-Fleet", "Exclusive").pop(),
            "Exclusive= is only for services: set it in the service that this unit starts",
        );
    }
    let seconds = super::STOP_TIMEOUT.as_secs();
    let is_short =
        |value: &str| value.trim_end_matches('s').parse().is_ok_and(|found| (1..=seconds).contains(&found));
    let slow = options.all("Service", "TimeoutStopSec").pop().filter(|(_, option)| !is_short(&option.value));
    let surviving = options.service_has("KillMode", &["none", "process"]);
    let unkilled = options.all("Service", "SendSIGKILL").pop().filter(|(_, option)| !is_yes(&option.value));
    let reason = format!(
        "an exclusive unit has one ExecStop= at most, and is killed after {seconds}s: remove this line"
    );
    slow.or(options.second_command("ExecStop"))
        .or(surviving)
        .or(unkilled)
        .map_or(Ok(()), |entry| refuse(Some(entry), reason))
}

/// Parses a boolean as systemd does.
pub fn is_yes(value: &str) -> bool {
    is_true(value) || value.eq_ignore_ascii_case("y")
}
