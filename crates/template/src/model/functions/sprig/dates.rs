//! Sprig date functions. Unless a time zone is given, they use the machine's local zone.

use corediscover_base::duration;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use super::super::super::run::Session;
use super::super::super::value::{Type, Value};
use super::super::{Function, Outcome, fixed, layout, time};
use super::{ANY, STRING, text_of};

const SECOND: i64 = 1_000_000_000;
const DAY: &str = "2006-01-02";
const LOCAL_ZONE: &str = "Local";

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_now", &[], |session, _| {
        let zone = time::zone(session, LOCAL_ZONE);
        Ok(Value::Time(session.facts.now().to_zoned_datetime(zone).into()))
    }),
    fixed("sprig_date", &[STRING, ANY], |session, values| {
        Ok(shown(session, &text_of(&values[0]).lossy(), &values[1], LOCAL_ZONE))
    }),
    fixed("sprig_htmlDate", &[ANY], |session, values| Ok(shown(session, DAY, &values[0], LOCAL_ZONE))),
    fixed("sprig_dateInZone", &[STRING, ANY, STRING], |session, values| Ok(in_zone(session, values))),
    fixed("sprig_date_in_zone", &[STRING, ANY, STRING], |session, values| Ok(in_zone(session, values))),
    fixed("sprig_htmlDateInZone", &[ANY, STRING], |session, values| {
        Ok(shown(session, DAY, &values[0], &text_of(&values[1]).lossy()))
    }),
    fixed("sprig_dateModify", &[STRING, Type::Time], |_, values| {
        Ok(modified(values).unwrap_or_else(|_| values[1].clone()))
    }),
    fixed("sprig_date_modify", &[STRING, Type::Time], |_, values| {
        Ok(modified(values).unwrap_or_else(|_| values[1].clone()))
    }),
    fixed("sprig_mustDateModify", &[STRING, Type::Time], |_, values| modified(values)),
    fixed("sprig_must_date_modify", &[STRING, Type::Time], |_, values| modified(values)),
    fixed("sprig_toDate", &[STRING, STRING], |session, values| {
        Ok(read(session, values).unwrap_or_else(|_| Value::zero(Type::Time)))
    }),
    fixed("sprig_mustToDate", &[STRING, STRING], |session, values| read(session, values)),
    fixed("sprig_unixEpoch", &[Type::Time], |session, values| {
        Ok(moment(session, &values[0]).as_second().to_string().into())
    }),
    fixed("sprig_ago", &[ANY], |session, values| {
        let since = session.facts.now().duration_since(moment(session, &values[0]));
        // Rounded to whole seconds.
        let seconds = since.saturating_add(SignedDuration::from_millis(500)).as_secs();
        Ok(time::duration(seconds.saturating_mul(SECOND)).into())
    }),
    fixed("sprig_duration", &[ANY], |_, values| {
        let seconds = match &values[0] {
            Value::Text(text) => text.lossy().parse().unwrap_or_default(),
            Value::Int64(seconds) => *seconds,
            _ => 0,
        };
        Ok(time::duration(seconds.saturating_mul(SECOND)).into())
    }),
    fixed("sprig_durationRound", &[ANY], |session, values| {
        let nanoseconds = match &values[0] {
            Value::Text(text) => duration::parse(&text.lossy()).unwrap_or_default(),
            Value::Int64(nanoseconds) => *nanoseconds,
            Value::Time(time) => {
                let since = session.facts.now().duration_since(time.timestamp());
                i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
            }
            _ => 0,
        };
        let seconds = nanoseconds.unsigned_abs() / SECOND.unsigned_abs();
        let is_more = |unit: &u64| {
            seconds > *unit || (seconds == *unit && nanoseconds.unsigned_abs() % SECOND.unsigned_abs() > 0)
        };
        let units = [(31_536_000, "y"), (2_592_000, "mo"), (86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
        let unit = units.into_iter().find(|(unit, _)| is_more(unit));
        Ok(unit.map_or("0s".to_owned(), |(unit, name)| format!("{}{name}", seconds / unit)).into())
    }),
];

/// Converts a time or Unix timestamp to an instant. Any other value yields the current time.
fn moment(session: &Session<'_>, value: &Value) -> Timestamp {
    let seconds = match value {
        Value::Time(time) => return time.timestamp(),
        Value::Int(seconds) | Value::Int64(seconds) => Some(*seconds),
        _ => None,
    };
    seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or_else(|| session.facts.now())
}

fn shown(session: &Session<'_>, layout: &str, value: &Value, zone: &str) -> Value {
    layout::format(&moment(session, value).to_zoned_datetime(time::zone(session, zone)), layout).into()
}

fn in_zone(session: &Session<'_>, values: &[Value]) -> Value {
    shown(session, &text_of(&values[0]).lossy(), &values[1], &text_of(&values[2]).lossy())
}

fn modified(values: &[Value]) -> Outcome {
    let nanoseconds = duration::parse(&text_of(&values[0]).lossy()).map_err(|error| error.to_string())?;
    let Value::Time(time) = &values[1] else { return Ok(values[1].clone()) };
    let later: Result<ZonedDateTime, _> = time.checked_add(SignedDuration::from_nanos(nanoseconds));
    later.map(|time| Value::Time(time.into())).map_err(|error| error.to_string())
}

fn read(session: &Session<'_>, values: &[Value]) -> Outcome {
    let (layout, text) = (text_of(&values[0]), text_of(&values[1]));
    let zone: TimeZone = time::zone(session, LOCAL_ZONE);
    let time = layout::parse(&layout.lossy(), &text.lossy(), &zone);
    let wrong = || format!("parsing time {:?} as {:?}: cannot parse", text.lossy(), layout.lossy());
    time.map(|time| Value::Time(time.into())).ok_or_else(wrong)
}
