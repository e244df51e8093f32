//! Rejects the units that systemd or fleet would refuse to load, before any machine receives them.

use std::fmt;

use super::UNIT_BYTES_MAX;
use super::requirements::{Requirements, RequirementsError, is_pattern, is_true, words};
use super::rows::ParsedUnit;
use super::services::ServiceMatcher;
use crate::unit_file::{self, LINE_BYTES_LIMIT, Position, Remark, UnitOption, resolve_specifiers};
use crate::unit_name;

/// Leaves room for `.d` and temporary suffixes within a file name.
const NAME_BYTES_MAX: usize = 200;
/// The number of values in `[X-Fleet]`. The leader compares each of them with the other units.
const RULES_MAX: usize = 64;
const SECTIONS: [&str; 11] = [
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
];
const COMMANDS: [&str; 7] =
    ["ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecReload", "ExecStop", "ExecStopPost"];
/// The letters that may follow `%` in systemd 257 (systemd.unit(5)).
const SPECIFIERS: &str = "aAbBcCdDEfgGhHiIjJlLmMnNopPqrRsStTuUvVwWyY";
/// For each type: its section, the prefixes of which one option must have one, and an example.
const REQUIRED: [(&str, &str, &[&str], &str); 4] = [
    ("timer", "Timer", &["On"], "OnCalendar"),
    ("socket", "Socket", &["Listen"], "ListenStream"),
    ("path", "Path", &["Path", "DirectoryNotEmpty"], "PathChanged"),
    ("mount", "Mount", &["What"], "What"),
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

type Entry = (Position, UnitOption);

fn refuse<T>(at: Option<&Entry>, reason: impl Into<String>) -> Result<T, UnitError> {
    Err(UnitError { line: at.map(|(position, _)| position.line), reason: reason.into() })
}

struct Options(Vec<Entry>);

impl Options {
    fn section(&self, name: &str) -> impl DoubleEndedIterator<Item = &Entry> {
        self.0.iter().filter(move |(_, option)| option.section == name)
    }

    /// The assignments after the last empty one, which resets an option.
    fn all(&self, section: &str, key: &str) -> Vec<&Entry> {
        let found: Vec<&Entry> = self.section(section).filter(|(_, option)| option.key == key).collect();
        found.rsplit(|(_, option)| option.value.is_empty()).next().unwrap_or_default().to_vec()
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
    if kind == "service" {
        check_service(&options)?;
    }
    if let Some((_, section, prefixes, example)) = REQUIRED.iter().find(|(known, ..)| *known == kind)
        && !options
            .section(section)
            .any(|(_, option)| prefixes.iter().any(|prefix| option.key.starts_with(prefix)))
    {
        return refuse(
            options.section(section).next(),
            format!("[{section}] needs an option such as {example}="),
        );
    }
    let rules = read_rules(name, text, &options)?;
    if rules.exclusive {
        check_exclusive(kind, &options)?;
    }
    Ok(ParsedUnit { rules, hash: unit_file::hash(text), services: ServiceMatcher::of(name, text).names })
}

fn syntax_error(remark: Remark<'_>) -> Option<String> {
    Some(match remark {
        Remark::Long { .. } => format!("line too long (max {LINE_BYTES_LIMIT} bytes): split it with `\\`"),
        Remark::CommentInContinuation => {
            "a continued line contains a comment: move it above the option".to_owned()
        }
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

/// The conditions of systemd.service(5).
fn check_service(options: &Options) -> Result<(), UnitError> {
    let starts = options.all("Service", "ExecStart");
    let has = |section, key| !options.all(section, key).is_empty();
    let is_oneshot =
        options.service_has("Type", &["oneshot"]).is_some() || (starts.is_empty() && !has("Service", "Type"));
    let remains =
        options.all("Service", "RemainAfterExit").pop().is_some_and(|(_, option)| is_true(&option.value));
    let needs_no_start =
        is_oneshot && (has("Unit", "SuccessAction") || (remains && has("Service", "ExecStop")));
    if starts.is_empty() && !needs_no_start {
        return refuse(
            options.section("Service").next(),
            "[Service] has no ExecStart=: add the command to run",
        );
    }
    if starts.len() > 1 && !is_oneshot {
        return refuse(Some(starts[1]), "only Type=oneshot allows a second ExecStart=: use ExecStartPre=");
    }
    if let Some(entry) = options.service_has("Restart", &["always", "on-success"]).filter(|_| is_oneshot) {
        return refuse(Some(entry), "Type=oneshot does not allow this value of Restart=: use on-failure");
    }
    if let Some(entry) = options.service_has("Type", &["dbus"]).filter(|_| !has("Service", "BusName")) {
        return refuse(Some(entry), "Type=dbus needs BusName=");
    }
    for entry @ (_, UnitOption { key, value, .. }) in
        options.section("Service").filter(|(_, option)| !option.value.is_empty())
    {
        if key == "WorkingDirectory" && value != "~" && !value.starts_with(['/', '-', '%']) {
            return refuse(Some(entry), "WorkingDirectory= needs an absolute path, without quotes");
        }
        if let Some(reason) = COMMANDS.contains(&key.as_str()).then(|| command_error(value)).flatten() {
            return refuse(Some(entry), reason);
        }
    }
    Ok(())
}

fn command_error(line: &str) -> Option<String> {
    let mut quote = None;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => drop(characters.next_if(|next| *next != '%')),
            '"' | '\'' if quote.is_none() => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            '%' => {
                let next = characters.next_if(|next| *next == '%' || next.is_ascii_alphanumeric());
                if let Some(letter) = next.filter(|letter| *letter != '%' && !SPECIFIERS.contains(*letter)) {
                    return Some(format!("systemd has no specifier %{letter}: write %% for a percent sign"));
                }
            }
            _ => {}
        }
    }
    if let Some(quote) = quote {
        return Some(format!("the command has an opening {quote} without a closing one"));
    }
    let first = unit_file::command_words(line).into_iter().next().unwrap_or_default();
    let program = first.trim_start_matches(['-', '@', ':', '+', '!', '|']);
    let is_relative = program.contains('/') && !program.starts_with(['/', '%']);
    (is_relative || program.is_empty() || program.ends_with('/'))
        .then(|| format!("`{first}` is not the absolute path of a program: write it like /usr/bin/docker"))
}

fn read_rules(name: &str, text: &str, options: &Options) -> Result<Requirements, UnitError> {
    let mut count = 0;
    for entry @ (_, UnitOption { key, value, .. }) in options.section("X-Fleet") {
        let values = words(&resolve_specifiers(name, value));
        count += values.len().max(1);
        if count > RULES_MAX {
            return refuse(Some(entry), format!("[X-Fleet] is limited to {RULES_MAX} values: use patterns"));
        }
        let is_false = ["false", "no", "0", "off", "f"].iter().any(|word| value.eq_ignore_ascii_case(word));
        let is_other_unit = |other: &String| other != name && unit_name::fault(other).is_none();
        let reason = match key.as_str() {
            "Exclusive" if !is_true(value) && !is_false => "must be true or false",
            "Conflicts" | "X-Conflicts" if !values.iter().all(|word| is_pattern(word)) => {
                "needs patterns such as web@*.service"
            }
            "MachineOf" | "X-ConditionMachineOf" | "Replaces" if !values.iter().all(is_other_unit) => {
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
    let slow =
        options.all("Service", "TimeoutStopSec").pop().or(options.all("Service", "ExecStop").get(1).copied());
    let surviving = options.service_has("KillMode", &["none", "process"]);
    let unkilled = options.all("Service", "SendSIGKILL").pop().filter(|(_, option)| !is_true(&option.value));
    let refusing = options.all("Unit", "RefuseManualStop").pop();
    slow.or(surviving).or(unkilled).or(refusing).map_or(Ok(()), |entry| {
        let seconds = super::STOP_TIMEOUT.as_secs();
        refuse(Some(entry), format!("an exclusive unit has one ExecStop= at most, and is killed after {seconds}s: remove this line"))
    })
}
