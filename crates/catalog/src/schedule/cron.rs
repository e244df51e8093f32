//! Cron expressions: their five fields, their next time, and the calendar events with which systemd follows them.
//!
//! The rules are those of crontab(5) in Vixie cron. All times are in UTC, where no hour is skipped or repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

pub const EXPRESSION_BYTES_MAX: usize = 256;
/// The 29th of February falls on each day of the week within this many years.
const SEARCHED_YEARS: usize = 40;
const LEAP_YEAR: i16 = 2000;
const FORM: &str = "write the minute, hour, day of the month, month and day of the week, as in \"0 3 * * *\", or a name such as @daily";
const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

struct Field {
    name: &'static str,
    first: i8,
    last: i8,
    /// The names of the values from `first` on.
    words: &'static [&'static str],
}

const MINUTE: Field = Field { name: "minute", first: 0, last: 59, words: &[] };
const HOUR: Field = Field { name: "hour", first: 0, last: 23, words: &[] };
const DAY: Field = Field { name: "day of the month", first: 1, last: 31, words: &[] };
const MONTH: Field = Field {
    name: "month",
    first: 1,
    last: 12,
    words: &["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"],
};
/// Both 0 and 7 are Sunday.
const WEEKDAY: Field = Field {
    name: "day of the week",
    first: 0,
    last: 7,
    words: &["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"],
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; {fix}")]
pub struct CronError {
    pub reason: String,
    pub fix: String,
}

fn error(reason: impl Into<String>, fix: impl Into<String>) -> CronError {
    CronError { reason: reason.into(), fix: fix.into() }
}

impl Field {
    fn parse(&self, text: &str) -> Result<BTreeSet<i8>, CronError> {
        let mut values = BTreeSet::new();
        for item in text.split(',') {
            let (range, step) =
                item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
            let (from, to) = match range.split_once('-') {
                _ if range == "*" => (self.first, self.last),
                Some((from, to)) => self.range(self.value(from)?, self.value(to)?, range)?,
                None if step.is_some() => (self.value(range)?, self.last),
                None => (self.value(range)?, self.value(range)?),
            };
            values.extend((from..=to).step_by(step.map_or(Ok(1), |step| self.step(step))?));
        }
        Ok(values)
    }

    fn value(&self, text: &str) -> Result<i8, CronError> {
        let Self { name, first, last, words } = *self;
        let named = (first..=last).zip(words).find(|(_, word)| word.eq_ignore_ascii_case(text));
        let value = named.map(|(value, _)| value).or_else(|| number(text));
        value.filter(|value| (first..=last).contains(value)).ok_or_else(|| {
            let names = words.first().map_or_default(|word| format!(" or a name such as {word}"));
            error(
                format!("{text:?} is not a valid {name}"),
                format!(
                    "write a number from {first} to {last}{names}; `*`, lists, ranges and steps work too"
                ),
            )
        })
    }

    fn range(&self, from: i8, to: i8, text: &str) -> Result<(i8, i8), CronError> {
        let Self { name, first, last, .. } = *self;
        match to {
            _ if from <= to => Ok((from, to)),
            0 if name == WEEKDAY.name => Ok((from, last)),
            _ => Err(error(
                format!("the range {text:?} for the {name} runs backwards"),
                format!("write {from}-{last},{first}-{to}"),
            )),
        }
    }

    /// Cron accepts a step that exceeds the field, but `*/90` then means every hour.
    fn step(&self, text: &str) -> Result<usize, CronError> {
        let Self { name, first, last, .. } = *self;
        let count = (first..=last).count();
        number(text).filter(|step| (1..=count).contains(step)).ok_or_else(|| {
            error(
                format!("{text:?} is not a valid step for the {name}"),
                format!(
                    "write a number from 1 to {count}, because a step does not carry over to the next field"
                ),
            )
        })
    }

    fn is_complete(&self, values: &BTreeSet<i8>) -> bool {
        (self.first..=self.last).all(|value| values.contains(&value))
    }

    /// The values as a component of a calendar event.
    fn component(&self, values: &BTreeSet<i8>) -> String {
        if self.is_complete(values) {
            return "*".to_owned();
        }
        values.iter().map(|value| format!("{value:02}")).collect::<Vec<_>>().join(",")
    }
}

/// Unlike `parse`, it accepts no sign.
fn number<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A valid expression. It matches at least one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    /// The expression as it was written, with single spaces.
    text: String,
    minutes: BTreeSet<i8>,
    hours: BTreeSet<i8>,
    days: BTreeSet<i8>,
    months: BTreeSet<i8>,
    /// Sunday is 0.
    weekdays: BTreeSet<i8>,
    /// Whether a date needs to match only one of the two day fields. That is so if neither begins with `*`.
    matches_either_day: bool,
}

impl FromStr for Cron {
    type Err = CronError;

    fn from_str(written: &str) -> Result<Self, CronError> {
        if written.len() > EXPRESSION_BYTES_MAX {
            let reason = format!("a schedule is limited to {EXPRESSION_BYTES_MAX} bytes");
            return Err(error(reason, "use ranges and steps instead of lists"));
        }
        let text = written.split_whitespace().collect::<Vec<_>>().join(" ");
        let [minute, hour, day, month, weekday] = fields(&text)?;
        let cron = Self {
            minutes: MINUTE.parse(minute)?,
            hours: HOUR.parse(hour)?,
            days: DAY.parse(day)?,
            months: MONTH.parse(month)?,
            weekdays: WEEKDAY.parse(weekday)?.into_iter().map(|weekday| weekday % 7).collect(),
            matches_either_day: !day.starts_with('*') && !weekday.starts_with('*'),
            text: text.clone(),
        };
        let exists = |month: &i8| cron.days.iter().any(|day| Date::new(LEAP_YEAR, *month, *day).is_ok());
        if !cron.months.iter().any(exists) {
            let reason = format!("the day {day} does not exist in the month {month}");
            return Err(error(reason, "choose an earlier day, or the first day of the next month"));
        }
        Ok(cron)
    }
}

fn fields(text: &str) -> Result<[&str; 5], CronError> {
    if text.starts_with("TZ=") || text.starts_with("CRON_TZ=") {
        return Err(error("a schedule cannot have a time zone", "remove it, and write the time in UTC"));
    }
    let nickname = NICKNAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    if nickname.is_none() && text.starts_with('@') {
        let fix = "write @hourly, @daily, @weekly, @monthly, @yearly, or five fields as in \"*/15 * * * *\"";
        return Err(error(format!("{text:?} is not a schedule"), fix));
    }
    let words: Vec<&str> = nickname.map_or(text, |(_, fields)| fields).split_whitespace().collect();
    let count = words.len();
    words.try_into().map_err(|_| {
        let extra = if count > 5 { ", without seconds, a year or a command" } else { "" };
        error(format!("a schedule has 5 fields{extra}, but {text:?} has {count}"), FORM)
    })
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Cron {
    /// The first matching time after `time`. It is `None` only at the end of the calendar.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let after = Offset::UTC.to_datetime(time);
        let dates = std::iter::successors(Some(after.date()), |date| date.tomorrow().ok());
        let next = dates.take(SEARCHED_YEARS * 366).filter(|date| self.matches(*date)).find_map(|date| {
            let in_hour = |hour: i8| self.minutes.iter().map(move |minute| date.at(hour, *minute, 0, 0));
            self.hours.iter().copied().flat_map(in_hour).find(|candidate| *candidate > after)
        })?;
        Offset::UTC.to_timestamp(next).ok()
    }

    fn matches(&self, date: Date) -> bool {
        let has_day = self.days.contains(&date.day());
        let has_weekday = self.weekdays.contains(&date.weekday().to_sunday_zero_offset());
        self.months.contains(&date.month())
            && if self.matches_either_day { has_day || has_weekday } else { has_day && has_weekday }
    }

    /// Whether the job runs on more days than a reader may expect, because both day fields are restricted.
    pub fn matches_either_day(&self) -> bool {
        self.matches_either_day
    }

    /// The values of `OnCalendar=`. One event has to match both kinds of day, so cron's alternative needs two.
    pub fn calendar_events(&self) -> Vec<String> {
        let (months, days) = (MONTH.component(&self.months), DAY.component(&self.days));
        let time = format!("{}:{}:00 UTC", HOUR.component(&self.hours), MINUTE.component(&self.minutes));
        let named = (0..7).zip(WEEKDAY.words).filter(|(weekday, _)| self.weekdays.contains(weekday));
        let names: Vec<&str> = named.map(|(_, name)| *name).collect();
        let weekdays = if names.len() == 7 { String::new() } else { names.join(",") + " " };
        if self.matches_either_day {
            vec![format!("*-{months}-{days} {time}"), format!("{weekdays}*-{months}-* {time}")]
        } else {
            vec![format!("{weekdays}*-{months}-{days} {time}")]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Cron;

    /// The next three times after Monday, 1 January 2024, at noon.
    fn times(expression: &str) -> String {
        let cron: Cron = expression.parse().unwrap();
        let first = cron.next_after("2024-01-01T12:00:00Z".parse().unwrap());
        let all = std::iter::successors(first, |time| cron.next_after(*time)).take(3);
        all.map(|time| time.strftime("%y-%m-%d %H:%M").to_string()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn names_ranges_steps_and_nicknames_match_the_times_of_cron() {
        for (expression, wanted) in [
            ("0 12 * * *", "24-01-02 12:00, 24-01-03 12:00, 24-01-04 12:00"),
            (" */25  *\t* * * ", "24-01-01 12:25, 24-01-01 12:50, 24-01-01 13:00"),
            ("5/30 9-17/4 * * *", "24-01-01 13:05, 24-01-01 13:35, 24-01-01 17:05"),
            ("0 0 * FEB fri-Sun", "24-02-02 00:00, 24-02-03 00:00, 24-02-04 00:00"),
            ("0 0 * * 7", "24-01-07 00:00, 24-01-14 00:00, 24-01-21 00:00"),
            ("0 0 31 * *", "24-01-31 00:00, 24-03-31 00:00, 24-05-31 00:00"),
            ("0 0 29 2 *", "24-02-29 00:00, 28-02-29 00:00, 32-02-29 00:00"),
            ("@monthly", "24-02-01 00:00, 24-03-01 00:00, 24-04-01 00:00"),
        ] {
            assert_eq!(times(expression), wanted, "{expression}");
        }
    }

    #[test]
    fn either_day_field_suffices_unless_one_begins_with_a_star() {
        assert_eq!(times("0 0 13 * fri"), "24-01-05 00:00, 24-01-12 00:00, 24-01-13 00:00");
        assert_eq!(times("0 0 */2 * fri"), "24-01-05 00:00, 24-01-19 00:00, 24-02-09 00:00");
        assert_eq!(times("0 0 29 2 */7"), "32-02-29 00:00, 60-02-29 00:00, 88-02-29 00:00");
    }

    #[test]
    fn invalid_expression_is_refused_with_its_field_and_a_fix() {
        for (expression, wanted) in [
            ("", "5 fields, but \"\" has 0"),
            ("0 0 3 * * *", "without seconds, a year or a command, but \"0 0 3 * * *\" has 6"),
            ("60 * * * *", "\"60\" is not a valid minute; write a number from 0 to 59"),
            ("0 +3 * * *", "\"+3\" is not a valid hour"),
            ("0 0 L * *", "\"L\" is not a valid day of the month"),
            ("0 0 1, * *", "\"\" is not a valid day of the month"),
            ("0 0 * * monday", "day of the week; write a number from 0 to 7 or a name such as Sun"),
            ("0 22-2 * * *", "runs backwards; write 22-23,0-2"),
            ("*/0 * * * *", "\"0\" is not a valid step for the minute"),
            ("*/90 * * * *", "write a number from 1 to 60"),
            ("0 0 30,31 feb *", "the day 30,31 does not exist in the month feb"),
            ("@reboot", "\"@reboot\" is not a schedule"),
            ("CRON_TZ=Europe/Berlin 0 3 * * *", "write the time in UTC"),
            (&"1,".repeat(200), "limited to 256 bytes"),
        ] {
            let error = expression.parse::<Cron>().unwrap_err().to_string();
            assert!(error.contains(wanted), "{expression}: {error}");
        }
    }
}
