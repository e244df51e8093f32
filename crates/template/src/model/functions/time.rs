//! Formatting and methods for times and durations.

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use super::super::run::Session;
use super::super::value::numbers::float;
use super::super::value::{Type, Value};
use super::layout::{self, RFC3339};
use super::{Function, fixed, open};

pub(super) const FUNCTIONS: &[Function] = &[open("timestamp", &[], Type::String, |session, values| {
    let now = session.facts.now().to_zoned_datetime(TimeZone::UTC);
    match values {
        [] => Ok(layout::format(&now, RFC3339).into()),
        [Value::Text(layout)] if **layout == *b"unix" => Ok(now.timestamp().as_second().to_string().into()),
        [Value::Text(layout)] => Ok(layout::format(&now, &layout.lossy()).into()),
        _ => {
            let count = values.len();
            Err(format!("timestamp: wrong number of arguments, expected 0 or 1, but got {count}"))
        }
    }
})];

/// Formats a time like Go's `Time.String`.
pub(crate) fn shown(time: &ZonedDateTime) -> String {
    layout::format(time, "2006-01-02 15:04:05.999999999 -0700 MST")
}

/// Formats a duration like Go's `Duration.String`, for example `1h0m0.5s`.
pub(crate) fn duration(nanoseconds: i64) -> String {
    const SECOND: u64 = 1_000_000_000;
    let size = nanoseconds.unsigned_abs();
    let sign = if nanoseconds < 0 { "-" } else { "" };
    if size == 0 {
        return "0s".to_owned();
    }
    let fraction = |number: u64, unit: u64| {
        let width = unit.ilog10() as usize;
        let digits = if width == 0 { String::new() } else { format!("{:0width$}", number % unit) };
        let digits = digits.trim_end_matches('0');
        if digits.is_empty() { (number / unit).to_string() } else { format!("{}.{digits}", number / unit) }
    };
    if size < SECOND {
        let (unit, name) = [(1_000_000, "ms"), (1_000, "µs"), (1, "ns")]
            .into_iter()
            .find(|(unit, _)| size >= *unit)
            .unwrap_or((1, "ns"));
        return format!("{sign}{}{name}", fraction(size, unit));
    }
    let minutes = size / SECOND / 60;
    let seconds = fraction(size % (60 * SECOND), SECOND);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{sign}{seconds}s"),
        (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
    }
}

fn of_time(values: &[Value], read: impl FnOnce(&ZonedDateTime) -> Value) -> Value {
    match &values[0] {
        Value::Time(time) => read(time),
        _ => Value::Nothing,
    }
}

pub(super) static TIME_METHODS: &[Function] = &[
    fixed("Format", &[Type::Time, Type::String], |_, values| {
        let Value::Text(layout) = &values[1] else { return Ok(Value::Nothing) };
        Ok(of_time(values, |time| layout::format(time, &layout.lossy()).into()))
    }),
    fixed("String", &[Type::Time], |_, values| Ok(of_time(values, |time| shown(time).into()))),
    fixed("Unix", &[Type::Time], |_, values| {
        Ok(of_time(values, |time| Value::Int64(time.timestamp().as_second())))
    }),
    fixed("UTC", &[Type::Time], |_, values| {
        Ok(of_time(values, |time| Value::Time(time.with_time_zone(TimeZone::UTC).into())))
    }),
    fixed("Year", &[Type::Time], |_, values| Ok(of_time(values, |time| Value::Int(time.year().into())))),
    fixed("Day", &[Type::Time], |_, values| Ok(of_time(values, |time| Value::Int(time.day().into())))),
    fixed("Hour", &[Type::Time], |_, values| Ok(of_time(values, |time| Value::Int(time.hour().into())))),
    fixed("Minute", &[Type::Time], |_, values| Ok(of_time(values, |time| Value::Int(time.minute().into())))),
    fixed("Second", &[Type::Time], |_, values| Ok(of_time(values, |time| Value::Int(time.second().into())))),
    fixed("Month", &[Type::Time], |_, values| {
        Ok(of_time(values, |time| layout::format(time, "January").into()))
    }),
    fixed("Weekday", &[Type::Time], |_, values| {
        Ok(of_time(values, |time| layout::format(time, "Monday").into()))
    }),
];

fn of_duration(values: &[Value], unit: i64) -> Value {
    match &values[0] {
        Value::Duration(nanoseconds) => Value::Float(float(*nanoseconds) / float(unit)),
        _ => Value::Nothing,
    }
}

pub(super) static DURATION_METHODS: &[Function] = &[
    fixed("String", &[Type::Duration], |_, values| match &values[0] {
        Value::Duration(nanoseconds) => Ok(duration(*nanoseconds).into()),
        _ => Ok(Value::Nothing),
    }),
    fixed("Hours", &[Type::Duration], |_, values| Ok(of_duration(values, 3_600_000_000_000))),
    fixed("Minutes", &[Type::Duration], |_, values| Ok(of_duration(values, 60_000_000_000))),
    fixed("Seconds", &[Type::Duration], |_, values| Ok(of_duration(values, 1_000_000_000))),
    fixed("Milliseconds", &[Type::Duration], |_, values| match &values[0] {
        Value::Duration(nanoseconds) => Ok(Value::Int64(nanoseconds / 1_000_000)),
        _ => Ok(Value::Nothing),
    }),
];

/// Looks up a time zone by name, falling back to UTC.
pub(super) fn zone(session: &Session<'_>, name: &str) -> TimeZone {
    if matches!(name, "" | "UTC") {
        return TimeZone::UTC;
    }
    let file = session.facts.time_zone(name);
    file.and_then(|file| TimeZone::tzif(name, &file).ok()).unwrap_or(TimeZone::UTC)
}

#[cfg(test)]
mod tests {
    use super::duration;

    #[test]
    fn formats_durations_like_go() {
        for (nanoseconds, want) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (2_000_000, "2ms"),
            (1_000_000_000, "1s"),
            (-90_500_000_000, "-1m30.5s"),
            (3_600_000_000_000, "1h0m0s"),
        ] {
            assert_eq!(duration(nanoseconds), want);
        }
    }
}
