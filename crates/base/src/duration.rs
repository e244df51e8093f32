//! Parses and formats Go duration strings: `10s`, `1m30s`, `1.5h`.

use std::fmt::Write as _;
use std::time::Duration;

/// Why a string is not a duration. The messages are those of Go's `time.ParseDuration`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// Malformed.
    #[error("time: invalid duration {0:?}")]
    Invalid(String),
    /// A number without a unit.
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    /// An unknown unit.
    #[error("time: unknown unit {unit:?} in duration {text:?}")]
    UnknownUnit {
        unit: String,
        /// The whole input.
        text: String,
    },
}

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// systemd's units of time, with their lengths in seconds.
const SYSTEMD_UNITS: [(&str, f64); 9] = [
    ("us usec", 1e-6),
    ("ms msec", 1e-3),
    ("s sec second seconds", 1.0),
    ("m min minute minutes", 60.0),
    ("h hr hour hours", 3600.0),
    ("d day days", 86_400.0),
    ("w week weeks", 604_800.0),
    ("M month months", 2_629_800.0),
    ("y year years", 31_557_600.0),
];

/// Parses a duration into nanoseconds; it may be negative.
///
/// # Errors
/// Returns Go's error messages.
pub fn parse(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (fraction, after) = match after.strip_prefix('.') {
            Some(after) => split_digits(after),
            None => ("", after),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        if unit.is_empty() {
            return Err(DurationError::MissingUnit(text.to_owned()));
        }
        let Some((_, scale)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(DurationError::UnknownUnit { unit: unit.to_owned(), text: text.to_owned() });
        };
        total = add(total, whole, fraction, *scale).ok_or_else(invalid)?;
        rest = after;
    }
    let total = i64::try_from(total).map_err(|_| invalid())?;
    Ok(if negative { -total } else { total })
}

/// Like [`parse`], but rejects negative durations.
///
/// # Errors
/// Returns Go's error messages.
pub fn parse_positive(text: &str) -> Result<Duration, DurationError> {
    let nanoseconds = u64::try_from(parse(text)?).map_err(|_| DurationError::Invalid(text.to_owned()))?;
    Ok(Duration::from_nanos(nanoseconds))
}

/// Parses a duration that an operator has typed. Besides Go's, it accepts those of systemd.time(7), such as `3d` and `2 hours`.
///
/// # Errors
/// Returns Go's error messages.
pub fn parse_typed(text: &str) -> Result<Duration, DurationError> {
    parse_positive(text).or_else(|error| parse_span(text.trim()).ok_or(error))
}

fn parse_span(mut text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    loop {
        let (number, rest) = text.split_at(text.find(|next: char| !next.is_ascii_digit() && next != '.')?);
        let rest = rest.trim_start();
        let (unit, rest) = rest.split_at(rest.find(|next: char| !next.is_alphabetic()).unwrap_or(rest.len()));
        let (_, length) =
            SYSTEMD_UNITS.iter().find(|(names, _)| names.split(' ').any(|name| name == unit))?;
        seconds += number.parse::<f64>().ok()? * length;
        text = rest.trim_start();
        if text.is_empty() {
            return Duration::try_from_secs_f64(seconds)
                .ok()
                .filter(|span| i64::try_from(span.as_nanos()).is_ok());
        }
    }
}

/// The error message for a number without a unit. It suggests seconds, which is usually what was meant.
pub fn without_unit(number: impl std::fmt::Display) -> String {
    format!("{number} is not a duration: write \"{number}s\"")
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

fn add(total: u64, whole: &str, fraction: &str, scale: u64) -> Option<u64> {
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut part = 0;
    let mut place = scale;
    for digit in fraction.bytes() {
        place /= 10;
        part += u64::from(digit - b'0') * place;
    }
    total.checked_add(whole.checked_mul(scale)?)?.checked_add(part)
}

/// Writes a duration as Go does: `1m30s`, `100ms`, `0s`.
pub fn format(duration: Duration) -> String {
    let nanoseconds = duration.as_nanos();
    if nanoseconds == 0 {
        return "0s".to_owned();
    }
    for (limit, scale, unit) in [(1_000, 1, "ns"), (1_000_000, 1_000, "µs"), (1_000_000_000, 1_000_000, "ms")]
    {
        if nanoseconds < limit {
            return format!("{}{unit}", decimal(nanoseconds, scale));
        }
    }
    let seconds = duration.as_secs();
    let mut text = String::new();
    if seconds >= 3600 {
        write!(text, "{}h", seconds / 3600).expect("writing to a String cannot fail");
    }
    if seconds >= 60 {
        write!(text, "{}m", seconds / 60 % 60).expect("writing to a String cannot fail");
    }
    text + &decimal(nanoseconds % 60_000_000_000, 1_000_000_000) + "s"
}

fn decimal(value: u128, scale: u128) -> String {
    if value.is_multiple_of(scale) {
        return (value / scale).to_string();
    }
    let width = scale.ilog10() as usize;
    let fraction = format!("{:0width$}", value % scale);
    format!("{}.{}", value / scale, fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{format, parse};

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, want) in [
            ("10s", 10_000_000_000),
            ("1m30s", 90_000_000_000),
            ("100ms", 100_000_000),
            ("1.5h", 5_400_000_000_000),
            ("-2s", -2_000_000_000),
            (".5s", 500_000_000),
            ("3µs", 3_000),
            ("0", 0),
        ] {
            assert_eq!(parse(text), Ok(want), "{text}");
        }
        for (text, want) in [
            ("foo", "time: invalid duration \"foo\""),
            ("", "time: invalid duration \"\""),
            ("10", "time: missing unit in duration \"10\""),
            ("1x", "time: unknown unit \"x\" in duration \"1x\""),
            ("9999999999h", "time: invalid duration \"9999999999h\""),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), want);
        }
    }

    #[test]
    fn durations_are_written_as_go_writes_them() {
        for (nanoseconds, want) in [
            (0, "0s"),
            (500, "500ns"),
            (1_500, "1.5µs"),
            (100_000_000, "100ms"),
            (10_000_000_000, "10s"),
            (90_500_000_000, "1m30.5s"),
            (3_600_000_000_000, "1h0m0s"),
        ] {
            assert_eq!(format(Duration::from_nanos(nanoseconds)), want);
        }
    }
}
