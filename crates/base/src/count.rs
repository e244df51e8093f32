//! Formats counts and durations for messages.

use std::fmt::Display;
use std::time::Duration;

/// Formats a count with its noun in the singular or plural: `1 key`, `2 keys`.
pub fn counted(count: impl Display, thing: &str) -> String {
    let count = count.to_string();
    let plural = if count == "1" { "" } else { "s" };
    format!("{count} {thing}{plural}")
}

/// A duration in its largest whole unit, rounded down: `5 minutes`.
pub fn roughly(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [("day", 86_400), ("hour", 3_600), ("minute", 60)];
    let unit = units.into_iter().find(|(_, length)| seconds >= *length);
    let (thing, length) = unit.unwrap_or(("second", 1));
    counted(seconds / length, thing)
}

/// Describes a time that is this many seconds in the future, or in the past if the number is negative.
pub fn relative(seconds: i64) -> String {
    let length = roughly(Duration::from_secs(seconds.unsigned_abs()));
    match seconds {
        ..0 => format!("{length} ago"),
        0 => "now".to_owned(),
        1.. => format!("in {length}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::roughly;

    #[test]
    fn roughly_rounds_down_to_the_largest_whole_unit() {
        let texts = [0, 1, 59, 60, 7_300, 86_400 * 3].map(|seconds| roughly(Duration::from_secs(seconds)));
        assert_eq!(texts, ["0 seconds", "1 second", "59 seconds", "1 minute", "2 hours", "3 days"]);
    }
}
