//! The value of `x-backup`.

use std::ops::RangeInclusive;
use std::time::Duration;

use corediscover_base::duration;
use serde_json::Value;

use super::extensions::texts;

pub(super) const BACKUP_FORMS: &str =
    "write `x-backup: false`, or a mapping with some of the keys every, pause, exclude, dump and restore";
/// The default of `pause`.
pub const PAUSE_MILLIS: u32 = 2000;
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(7 * 24);
/// Health checks and clients give up on a service that is frozen for longer.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_mins(1);
const WITH_PIPEFAIL: &str = include_str!("with_pipefail.sh");

#[derive(Debug, Clone, Default)]
pub enum BackupChoice {
    /// The service has no `x-backup`, so all of its data that can have backups gets them.
    #[default]
    Unset,
    Off,
    On(Backup),
}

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
            pause: Duration::from_millis(PAUSE_MILLIS.into()),
            exclude: Vec::new(),
            dump: Vec::new(),
            restore: Vec::new(),
        }
    }
}

impl Backup {
    pub(super) fn read(value: &Value) -> Result<BackupChoice, String> {
        let keys = match value {
            Value::Bool(true) => return Ok(BackupChoice::On(Self::default())),
            Value::Bool(false) => return Ok(BackupChoice::Off),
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
        Ok(BackupChoice::On(backup))
    }
}

fn time(key: &str, value: &Value, range: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let time = value.as_str().and_then(|text| duration::parse_typed(text).ok());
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
    let script = words.concat();
    let arguments: &[&str] =
        if script.replace("||", "").contains('|') { &[WITH_PIPEFAIL, "sh", &script] } else { &[&script] };
    Ok(["/bin/sh", "-ec"].iter().chain(arguments).map(|word| (*word).to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::command;

    #[test]
    fn command_fails_if_any_part_of_its_pipe_fails() {
        for (script, succeeds) in
            [("false | cat", false), ("echo | cat", true), ("false || true", true), ("false; true", false)]
        {
            let words = command("dump", &script.into()).unwrap();
            assert_eq!(
                Command::new(&words[0]).args(&words[1..]).output().unwrap().status.success(),
                succeeds,
                "{script}"
            );
        }
    }
}
