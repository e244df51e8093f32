//! The value of `x-backup`.

use std::ops::RangeInclusive;
use std::time::Duration;

use corediscover_base::duration;
use serde_json::Value;

use super::extensions::texts;

pub(super) const BACKUP_FORMS: &str =
    "write `x-backup: true`, or a mapping with some of the keys every, pause, exclude, dump and restore";
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(7 * 24);
/// Health checks and clients give up on a service that is frozen for longer.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_mins(1);

#[derive(Debug, Clone)]
pub struct Backup {
    pub every: Duration,
    pub pause: Duration,
    /// The mounts that are left out, by their paths in the container.
    pub exclude: Vec<String>,
    /// A program and its arguments. Either both commands are empty, or neither is.
    pub dump: Vec<String>,
    pub restore: Vec<String>,
}

impl Default for Backup {
    fn default() -> Self {
        Self {
            every: Duration::from_mins(15),
            pause: Duration::from_secs(2),
            exclude: Vec::new(),
            dump: Vec::new(),
            restore: Vec::new(),
        }
    }
}

impl Backup {
    pub(super) fn read(value: &Value) -> Result<Option<Self>, String> {
        let keys = match value {
            Value::Bool(is_on) => return Ok(is_on.then(Self::default)),
            Value::Object(keys) => keys,
            _ => return Err(format!("{value} is neither true, false nor a mapping")),
        };
        let mut backup = Self::default();
        for (key, value) in keys {
            match key.as_str() {
                "every" => backup.every = time(key, value, &INTERVALS)?,
                "pause" => backup.pause = time(key, value, &PAUSES)?,
                "exclude" => backup.exclude = texts(value)?,
                "dump" => backup.dump = command(key, value)?,
                "restore" => backup.restore = command(key, value)?,
                _ => return Err(format!("it has no key {key:?}")),
            }
        }
        if backup.dump.is_empty() != backup.restore.is_empty() {
            return Err("dump and restore need each other".to_owned());
        }
        if !backup.dump.is_empty() && keys.contains_key("pause") {
            return Err("pause has no effect with dump, which freezes nothing".to_owned());
        }
        Ok(Some(backup))
    }
}

/// Go's durations have no days, but backups are kept for days.
pub fn parse_with_days(text: &str) -> Option<Duration> {
    match text.strip_suffix('d') {
        Some(days) => Some(Duration::from_hours(24) * days.parse::<u32>().ok()?),
        None => duration::parse_positive(text).ok(),
    }
}

fn time(key: &str, value: &Value, range: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let time = value.as_str().and_then(parse_with_days);
    time.filter(|time| range.contains(time)).ok_or_else(|| {
        let (least, most) = (duration::format(*range.start()), duration::format(*range.end()));
        format!("{key} is {value}, but must be a duration from {least} to {most}")
    })
}

/// As in a healthcheck, a string is run by the container's shell, and a list is run directly.
fn command(key: &str, value: &Value) -> Result<Vec<String>, String> {
    let words = texts(value)?;
    if words.first().is_none_or(|program| program.trim().is_empty()) {
        return Err(format!("{key} is empty"));
    }
    if value.is_array() {
        return Ok(words);
    }
    // Older versions of dash lack this option, and would exit.
    let script = format!("(set -o pipefail) 2>/dev/null && set -o pipefail\n{}", words.concat());
    Ok(vec!["/bin/sh".to_owned(), "-ec".to_owned(), script])
}
