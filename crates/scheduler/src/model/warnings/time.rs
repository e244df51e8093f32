//! Recognises the time spans and calendar events of systemd.time(7). In doubt, a value counts as valid.

use std::ops::RangeInclusive;

const SPAN_UNITS: &str = "us usec µs μs ms msec s sec second seconds m min minute minutes h hr hour hours d day days \
    w week weeks M month months y year years";
const SHORTHANDS: &str = "minutely hourly daily weekly monthly quarterly yearly annually anually semiannually \
    semi-annually biannually bi-annually";
const WEEKDAYS: &str = "mon monday tue tuesday wed wednesday thu thursday fri friday sat saturday sun sunday";

/// Whether the value is a span such as `90` or `1h 30min`.
pub(super) fn is_span(value: &str) -> bool {
    let is_numeric = |character: char| character.is_ascii_digit() || ".+".contains(character);
    let is_unit = |word: &str| word.is_empty() || SPAN_UNITS.split(' ').any(|unit| unit == word);
    value == "infinity"
        || (value.starts_with(is_numeric) && value.split(is_numeric).map(str::trim).all(is_unit))
}

/// Whether the value is a shorthand such as `daily`, or has the form `[WEEKDAYS] [DATE] [TIME] [ZONE]`.
pub(super) fn is_calendar_event(value: &str) -> bool {
    let mut words = value.split_whitespace().peekable();
    let mut is_valid = words.next_if(|word| is_listed(SHORTHANDS, word) || is_timestamp(word)).is_some();
    if !is_valid {
        is_valid |= words.next_if(|word| is_weekdays(word)).is_some();
        is_valid |= words.next_if(|word| is_date(word)).is_some();
        is_valid |= words.next_if(|word| is_time(word)).is_some();
    }
    // Only the unit's machine has the list of time zones.
    let is_zone = |word: &str| word == "utc" || word.starts_with(char::is_uppercase);
    is_valid && words.next().is_none_or(is_zone) && words.next().is_none()
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

fn is_timestamp(word: &str) -> bool {
    word.strip_prefix('@').is_some_and(|seconds| seconds.parse::<u64>().is_ok())
}

fn is_weekdays(word: &str) -> bool {
    word.split_terminator([',', '-']).flat_map(|range| range.split("..")).all(|day| is_listed(WEEKDAYS, day))
}

fn is_date(word: &str) -> bool {
    let fields: Vec<&str> = word.rsplit(['-', '~']).collect();
    are_within(&fields, &[1..=31, 1..=12, 0..=2199])
}

fn is_time(word: &str) -> bool {
    let fields: Vec<&str> = word.split(':').collect();
    are_within(&fields, &[0..=23, 0..=59, 0..=59])
}

/// The third field, which has the year or the seconds, is optional.
fn are_within(fields: &[&str], ranges: &[RangeInclusive<u32>; 3]) -> bool {
    (2..=3).contains(&fields.len())
        && fields
            .iter()
            .zip(ranges)
            .all(|(field, range)| *field == "*" || field.split(',').all(|item| is_item(item, range)))
}

/// Checks `NUMBER[..NUMBER][/STEP]`. Seconds may have a fraction.
fn is_item(item: &str, range: &RangeInclusive<u32>) -> bool {
    let (bounds, step) = item.split_once('/').unwrap_or((item, "1"));
    let is_within = |bound: &str| {
        let whole = bound.split('.').next().unwrap_or_default();
        whole.parse::<u32>().is_ok_and(|number| range.contains(&number))
    };
    bounds.split("..").all(is_within) && step.parse::<f64>().is_ok_and(|step| step > 0.0)
}
