//! Formats and parses times with Go layouts, which are written in terms of the reference time
//! `Mon Jan 2 15:04:05 MST 2006`.

use std::fmt::Write as _;

use jiff::ZonedDateTime;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// RFC 3339, the default format of `timestamp`.
pub(super) const RFC3339: &str = "2006-01-02T15:04:05Z07:00";
/// RFC 3339 with fractional seconds.
pub(super) const RFC3339_EXACT: &str = "2006-01-02T15:04:05.999999999Z07:00";

/// An element of a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    MonthName,
    MonthShort,
    Month(Pad),
    DayName,
    DayShort,
    Day(Pad),
    DayOfYear(Pad),
    Hour,
    Hour12(Pad),
    Minute(Pad),
    Second(Pad),
    Year,
    YearShort,
    Noon(&'static str, &'static str),
    ZoneName,
    Offset {
        z: bool,
        colons: bool,
        parts: u8,
    },
    /// Fractional seconds, either with a fixed number of digits or with trailing zeros removed.
    Fraction {
        digits: usize,
        fixed: bool,
        sign: char,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pad {
    No,
    Zero,
    Blank,
}

/// Layout tokens, in the order in which they are tried.
const PARTS: &[(&str, Part)] = &[
    ("January", Part::MonthName),
    ("Jan", Part::MonthShort),
    ("Monday", Part::DayName),
    ("Mon", Part::DayShort),
    ("MST", Part::ZoneName),
    ("002", Part::DayOfYear(Pad::Zero)),
    ("01", Part::Month(Pad::Zero)),
    ("02", Part::Day(Pad::Zero)),
    ("03", Part::Hour12(Pad::Zero)),
    ("04", Part::Minute(Pad::Zero)),
    ("05", Part::Second(Pad::Zero)),
    ("06", Part::YearShort),
    ("15", Part::Hour),
    ("1", Part::Month(Pad::No)),
    ("2006", Part::Year),
    ("2", Part::Day(Pad::No)),
    ("__2", Part::DayOfYear(Pad::Blank)),
    ("_2", Part::Day(Pad::Blank)),
    ("3", Part::Hour12(Pad::No)),
    ("4", Part::Minute(Pad::No)),
    ("5", Part::Second(Pad::No)),
    ("PM", Part::Noon("AM", "PM")),
    ("pm", Part::Noon("am", "pm")),
    ("-07:00:00", Part::Offset { z: false, colons: true, parts: 3 }),
    ("-070000", Part::Offset { z: false, colons: false, parts: 3 }),
    ("-07:00", Part::Offset { z: false, colons: true, parts: 2 }),
    ("-0700", Part::Offset { z: false, colons: false, parts: 2 }),
    ("-07", Part::Offset { z: false, colons: false, parts: 1 }),
    ("Z07:00:00", Part::Offset { z: true, colons: true, parts: 3 }),
    ("Z070000", Part::Offset { z: true, colons: false, parts: 3 }),
    ("Z07:00", Part::Offset { z: true, colons: true, parts: 2 }),
    ("Z0700", Part::Offset { z: true, colons: false, parts: 2 }),
    ("Z07", Part::Offset { z: true, colons: false, parts: 1 }),
];

/// Returns the element at the start of `layout` and the length of its token.
fn part_at(layout: &str) -> Option<(Part, usize)> {
    if let Some(rest) = layout.strip_prefix(['.', ',']) {
        let digit = rest.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
        let digits = rest.len() - rest.trim_start_matches(digit).len();
        let ends = !rest[digits..].starts_with(|next: char| next.is_ascii_digit());
        let sign = if layout.starts_with('.') { '.' } else { ',' };
        return ends.then_some((Part::Fraction { digits, fixed: digit == '0', sign }, digits + 1));
    }
    let (spelling, part) = PARTS.iter().find(|(spelling, _)| {
        let Some(rest) = layout.strip_prefix(spelling) else { return false };
        // `Jan` and `Mon` are not tokens inside words such as `Money`, and `_2006` is an underscore followed
        // by the year.
        let is_word =
            matches!(*spelling, "Jan" | "Mon") && rest.starts_with(|next: char| next.is_ascii_lowercase());
        let is_year = *spelling == "_2" && rest.starts_with("006");
        !is_word && !is_year
    })?;
    Some((*part, spelling.len()))
}

fn number(out: &mut String, number: i64, width: usize, pad: Pad) {
    // Writing to a String cannot fail.
    let _infallible = match pad {
        Pad::No => write!(out, "{number}"),
        Pad::Zero => write!(out, "{number:0width$}"),
        Pad::Blank => write!(out, "{number:width$}"),
    };
}

/// Formats `time` according to `layout`.
pub(super) fn format(time: &ZonedDateTime, layout: &str) -> String {
    let mut out = String::new();
    let mut rest = layout;
    while let Some(first) = rest.chars().next() {
        if let Some((part, length)) = part_at(rest) {
            write_part(&mut out, time, part);
            rest = &rest[length..];
        } else {
            out.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    out
}

fn write_part(out: &mut String, time: &ZonedDateTime, part: Part) {
    let month = MONTHS[usize::try_from(time.month() - 1).unwrap_or_default() % 12];
    let day = DAYS[usize::try_from(time.weekday().to_monday_zero_offset()).unwrap_or_default() % 7];
    let hour12 = (time.hour() + 11) % 12 + 1;
    match part {
        Part::MonthName => out.push_str(month),
        Part::MonthShort => out.push_str(&month[..3]),
        Part::Month(pad) => number(out, time.month().into(), 2, pad),
        Part::DayName => out.push_str(day),
        Part::DayShort => out.push_str(&day[..3]),
        Part::Day(pad) => number(out, time.day().into(), 2, pad),
        Part::DayOfYear(pad) => number(out, time.day_of_year().into(), 3, pad),
        Part::Hour => number(out, time.hour().into(), 2, Pad::Zero),
        Part::Hour12(pad) => number(out, hour12.into(), 2, pad),
        Part::Minute(pad) => number(out, time.minute().into(), 2, pad),
        Part::Second(pad) => number(out, time.second().into(), 2, pad),
        Part::Year => number(out, time.year().into(), 4, Pad::Zero),
        Part::YearShort => number(out, i64::from(time.year()).rem_euclid(100), 2, Pad::Zero),
        Part::Noon(before, after) => out.push_str(if time.hour() < 12 { before } else { after }),
        Part::ZoneName => out.push_str(&zone_name(time)),
        Part::Offset { z, colons, parts } => offset(out, time.offset().seconds(), z, colons, parts),
        Part::Fraction { digits, fixed, sign } => {
            let all = format!("{:09}", time.subsec_nanosecond());
            let digits = &all[..digits.min(all.len())];
            let digits = if fixed { digits } else { digits.trim_end_matches('0') };
            if !digits.is_empty() {
                out.push(sign);
                out.push_str(digits);
            }
        }
    }
}

/// The time zone's abbreviation, or its offset if it has none.
fn zone_name(time: &ZonedDateTime) -> String {
    let info = time.time_zone().to_offset_info(time.timestamp());
    let name = info.abbreviation();
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        return name.to_owned();
    }
    let mut text = String::new();
    offset(
        &mut text,
        time.offset().seconds(),
        false,
        false,
        if time.offset().seconds() % 3600 == 0 { 1 } else { 2 },
    );
    text
}

fn offset(out: &mut String, seconds: i32, z: bool, colons: bool, parts: u8) {
    if z && seconds == 0 {
        out.push('Z');
        return;
    }
    out.push(if seconds < 0 { '-' } else { '+' });
    let size = i64::from(seconds.unsigned_abs());
    number(out, size / 3600, 2, Pad::Zero);
    for part in [size / 60 % 60, size % 60].into_iter().take(usize::from(parts).saturating_sub(1)) {
        if colons {
            out.push(':');
        }
        number(out, part, 2, Pad::Zero);
    }
}

/// The fields parsed so far.
struct ParsedFields {
    year: i16,
    month: i8,
    day: i8,
    hour: i8,
    minute: i8,
    second: i8,
    nanosecond: i32,
    is_afternoon: Option<bool>,
    offset: Option<i32>,
}

/// Parses `text` according to `layout`. A time without an offset is interpreted in `zone`.
pub(super) fn parse(layout: &str, text: &str, zone: &TimeZone) -> Option<ZonedDateTime> {
    let mut read = ParsedFields {
        year: 0,
        month: 1,
        day: 1,
        hour: 0,
        minute: 0,
        second: 0,
        nanosecond: 0,
        is_afternoon: None,
        offset: None,
    };
    let (mut layout, mut text) = (layout, text);
    while let Some(first) = layout.chars().next() {
        if let Some((part, length)) = part_at(layout) {
            read.part(part, &mut text)?;
            layout = &layout[length..];
            // The input may have fractional seconds even if the layout does not.
            if matches!(part, Part::Second(_)) && !layout.starts_with(['.', ',']) && text.starts_with('.') {
                read.part(Part::Fraction { digits: 9, fixed: false, sign: '.' }, &mut text)?;
            }
        } else {
            text = text.strip_prefix(first)?;
            layout = &layout[first.len_utf8()..];
        }
    }
    let hour = match read.is_afternoon {
        Some(is_afternoon) => read.hour % 12 + if is_afternoon { 12 } else { 0 },
        None => read.hour,
    };
    let ParsedFields { year, month, day, minute, second, nanosecond, .. } = read;
    let civil = DateTime::new(year, month, day, hour, minute, second, nanosecond).ok()?;
    let zone = match read.offset {
        Some(seconds) => TimeZone::fixed(Offset::from_seconds(seconds).ok()?),
        None => zone.clone(),
    };
    text.is_empty().then(|| civil.to_zoned_datetime(zone).ok()).flatten()
}

fn digits<T: std::str::FromStr>(text: &mut &str, least: usize, most: usize) -> Option<T> {
    let length = text.bytes().take(most).take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(length);
    *text = rest;
    (length >= least).then(|| digits.parse().ok()).flatten()
}

/// Consumes one of `names` from the start of `text` and returns its index.
fn name(text: &mut &str, names: &[&str], length: Option<usize>) -> Option<usize> {
    let shown = |name: &str| length.map_or(name.len(), |length| length.min(name.len()));
    let is_here = |name: &&str| {
        text.get(..shown(name)).is_some_and(|start| start.eq_ignore_ascii_case(&name[..shown(name)]))
    };
    let position = names.iter().position(is_here)?;
    *text = &text[shown(names[position])..];
    Some(position)
}

impl ParsedFields {
    fn part(&mut self, part: Part, text: &mut &str) -> Option<()> {
        let short = matches!(part, Part::MonthShort | Part::DayShort).then_some(3);
        let width = |pad| if pad == Pad::Zero { 2 } else { 1 };
        match part {
            Part::MonthName | Part::MonthShort => {
                self.month = i8::try_from(name(text, &MONTHS, short)? + 1).ok()?;
            }
            Part::DayName | Part::DayShort => drop(name(text, &DAYS, short)?),
            Part::Month(pad) => self.month = digits(text, width(pad), 2)?,
            Part::Day(pad) => {
                *text = text.trim_start_matches(' ');
                self.day = digits(text, width(pad), 2)?;
            }
            Part::DayOfYear(_) => return None,
            Part::Hour => self.hour = digits(text, 2, 2)?,
            Part::Hour12(pad) => self.hour = digits(text, width(pad), 2)?,
            Part::Minute(pad) => self.minute = digits(text, width(pad), 2)?,
            Part::Second(pad) => self.second = digits(text, width(pad), 2)?,
            Part::Year => self.year = digits(text, 4, 4)?,
            Part::YearShort => {
                let year: i16 = digits(text, 2, 2)?;
                self.year = year + if year >= 69 { 1900 } else { 2000 };
            }
            Part::Noon(before, after) => self.is_afternoon = Some(name(text, &[before, after], None)? == 1),
            Part::ZoneName => {
                let length = text.bytes().take_while(u8::is_ascii_uppercase).count();
                let zone = text.get(..length).filter(|zone| zone.len() >= 3)?;
                if matches!(zone, "UTC" | "GMT") {
                    self.offset = Some(0);
                }
                *text = &text[length..];
            }
            Part::Offset { z, colons, parts } => self.offset = Some(read_offset(text, z, colons, parts)?),
            Part::Fraction { .. } => {
                let Some(rest) = text.strip_prefix(['.', ',']) else { return Some(()) };
                let length = rest.bytes().take_while(u8::is_ascii_digit).count();
                let shown: String = rest[..length].chars().chain("000000000".chars()).take(9).collect();
                self.nanosecond = shown.parse().ok()?;
                *text = &rest[length..];
            }
        }
        Some(())
    }
}

fn read_offset(text: &mut &str, z: bool, colons: bool, parts: u8) -> Option<i32> {
    if z && let Some(rest) = text.strip_prefix('Z') {
        *text = rest;
        return Some(0);
    }
    let sign = if text.starts_with('-') { -1 } else { 1 };
    *text = text.strip_prefix(['+', '-'])?;
    let mut seconds = 0;
    for (position, unit) in [3600, 60, 1].into_iter().take(parts.into()).enumerate() {
        if position > 0 && colons {
            *text = text.strip_prefix(':')?;
        }
        seconds += digits::<i32>(text, 2, 2)? * unit;
    }
    Some(sign * seconds)
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;
    use jiff::tz::{Offset, TimeZone};

    use super::{RFC3339, format, parse};

    #[test]
    fn formats_and_parses_go_layouts() {
        let zone = TimeZone::fixed(Offset::constant(2));
        let time = date(2024, 3, 5).at(14, 7, 9, 120_000_000).to_zoned_datetime(zone).unwrap();
        for (layout, want) in [
            (RFC3339, "2024-03-05T14:07:09+02:00"),
            ("Mon Jan _2 15:04:05 2006", "Tue Mar  5 14:07:09 2024"),
            ("Monday, 2 January 2006", "Tuesday, 5 March 2024"),
            ("3:04PM 06-1-2", "2:07PM 24-3-5"),
            ("15h04 .000 .999 002", "14h07 .120 .12 065"),
            ("Month Money MST -0700", "Month Money +02 +0200"),
            ("20060102150405", "20240305140709"),
        ] {
            assert_eq!(format(&time, layout), want, "{layout}");
        }
        for (layout, text) in [
            (RFC3339, "2024-03-05T14:07:09+02:00"),
            ("2 Jan 2006 3:04:05 PM -0700", "5 Mar 2024 2:07:09.12 PM +0200"),
        ] {
            let read = parse(layout, text, &TimeZone::UTC).unwrap();
            assert_eq!(read.timestamp().as_second(), time.timestamp().as_second(), "{text}");
        }
        assert!(parse("2006-01-02", "2024-3-5", &TimeZone::UTC).is_none());
    }
}
