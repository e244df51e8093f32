//! Finds the lines of a unit that systemd ignores, or that do not have the effect that their author expects.
//!
//! They are not errors, because the unit's machine may have a newer systemd with more options and values.

mod directives;
mod time;

use corediscover_base::unit_file::{self, UnitOption, unit_options, words};
use corediscover_catalog::schedule::validation::{Entry, Options, UnitError, is_yes};

use self::directives::{BOOLEANS, RELEASE, SECTIONS};
use self::time::{is_calendar_event, is_span};
use crate::model::executor::detaches;

const WARNINGS_MAX: usize = 20;
/// Options of `[Service]` with their values.
const CHOICES: [(&str, &str); 4] = [
    ("Restart", "always, on-failure, on-success, on-abnormal, on-watchdog, on-abort, no"),
    ("Type", "simple, exec, forking, oneshot, dbus, notify, notify-reload, idle"),
    ("KillMode", "control-group, mixed, process, none"),
    ("NotifyAccess", "none, main, exec, all"),
];
const DETACHED: &str = "`run -d` exits at once, so systemd stops or restarts the unit instead of supervising the \
                        container: remove -d or --detach";

/// The first warnings about a unit's text, in the order of its lines.
pub fn warnings(text: &str) -> Vec<UnitError> {
    let options = Options(unit_file::parse(text, |_, _| {}));
    // The unit's name only fills in specifiers, which are not options of the engine.
    let is_detached = detaches("unit@1.service", &unit_options(text));
    let main_line = options.all("Service", "ExecStart").pop().map(|(position, _)| position.line);
    let warning = |(position, option): &Entry| {
        let reason = match (option.section.as_str(), option.key.as_str()) {
            ("X-Fleet", "MachineMetadata" | "X-ConditionMachineMetadata") => comparison(&option.value),
            _ if is_detached && main_line == Some(position.line) => Some(DETACHED.to_owned()),
            _ => ignored_option(option),
        };
        reason.map(|reason| UnitError { line: Some(position.line), reason })
    };
    options.0.iter().filter_map(warning).take(WARNINGS_MAX).collect()
}

fn comparison(value: &str) -> Option<String> {
    words(value).iter().find_map(|pair| {
        let (key, _) = pair.split_once('=').filter(|(key, _)| key.ends_with(['<', '>', '!']))?;
        Some(format!(
            "MachineMetadata= has no comparisons, so `{pair}` matches only a machine with the key `{key}`: list the \
             allowed values as key=value pairs"
        ))
    })
}

fn ignored_option(option: &UnitOption) -> Option<String> {
    let UnitOption { section, key, value } = option;
    let (_, lists) = SECTIONS.into_iter().find(|(name, _)| *name == section.as_str())?;
    if key.starts_with("X-") {
        return None;
    }
    if has_option(lists, key) {
        return expected_value(option)
            .map(|expected| format!("systemd ignores {key}={value}: use {expected}"));
    }
    let is_similar = |known: &&str| {
        known.len().abs_diff(key.len()) <= 2
            && strsim::osa_distance(&known.to_lowercase(), &key.to_lowercase()) <= 2
    };
    let similar = lists.iter().flat_map(|list| list.split(' ')).filter(is_similar);
    let fix = if let Some((home, _)) = SECTIONS.into_iter().find(|(_, lists)| has_option(lists, key)) {
        format!("move it below [{home}]")
    } else if let Some(known) = similar.min_by_key(|known| strsim::osa_distance(known, key)) {
        format!("did you mean {known}=?")
    } else {
        "remove it, unless the systemd of your machines has this option".to_owned()
    };
    Some(format!("systemd {RELEASE} ignores {key}= in [{section}]: {fix}"))
}

fn has_option(lists: &[&str], key: &str) -> bool {
    lists.iter().flat_map(|list| list.split(' ')).any(|known| known == key)
}

/// Describes the valid values of an option whose value is invalid.
fn expected_value(UnitOption { section, key, value }: &UnitOption) -> Option<String> {
    if value.is_empty() || value.contains('%') {
        return None;
    }
    if let Some((_, choices)) =
        CHOICES.into_iter().find(|(name, _)| section == "Service" && *name == key.as_str())
    {
        return choices.split(", ").all(|choice| choice != value).then(|| format!("one of {choices}"));
    }
    let is_no = ["no", "n", "false", "f", "off", "0"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let expected = match key.as_str() {
        "OnCalendar" if !is_calendar_event(value) => {
            "an event such as `daily` or `Mon *-*-* 03:00`, which `systemd-analyze calendar` can check"
        }
        // These two names end like those of time spans, but have other formats.
        "TimerSlackNSec" | "IODeviceLatencyTargetSec" => return None,
        key if key.ends_with("Sec") && !is_span(value) => "a time span such as `30s` or `1h 30min`",
        key if has_option(&[BOOLEANS], key) && !is_yes(value) && !is_no => "yes or no",
        _ => return None,
    };
    Some(expected.to_owned())
}
