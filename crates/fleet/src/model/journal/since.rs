//! Converts the times of systemd.time(7) to an instant, so that the machines' time zones do not matter.

use corediscover_base::duration;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

/// Parses a time. One without a zone is in the zone of `now`, and a span without a sign is in the past.
pub fn parse(
    text: &str,
    now: &ZonedDateTime,
    find_zone: impl Fn(&str) -> Option<TimeZone>,
) -> Option<Timestamp> {
    let text = text.trim();
    let instant = if let Some(seconds) = text.strip_prefix('@') {
        Timestamp::UNIX_EPOCH.checked_add(format!("PT{seconds}S").parse::<SignedDuration>().ok()?).ok()
    } else if let Some(future) = text.strip_prefix('+').or(text.strip_suffix(" left")) {
        now.timestamp().checked_add(span(future)?).ok()
    } else if let Some(past) = span(text.strip_prefix('-').or(text.strip_suffix(" ago")).unwrap_or(text)) {
        now.timestamp().checked_sub(past).ok()
    } else {
        absolute(text, now).or_else(|| {
            let (time, zone) = text.rsplit_once(' ')?;
            let zone = if zone == "UTC" { TimeZone::UTC } else { find_zone(zone)? };
            absolute(time, &now.with_time_zone(zone))
        })
    };
    Some(instant?.max(Timestamp::UNIX_EPOCH))
}

/// The flag that passes an instant to journalctl.
pub(crate) fn flag(instant: Timestamp) -> String {
    format!("--since=@{}.{:06}", instant.as_second(), instant.subsec_microsecond())
}

fn span(text: &str) -> Option<SignedDuration> {
    // A bare 0 is no span here.
    duration::parse_typed(text).ok().filter(|_| text.ends_with(char::is_alphabetic))?.try_into().ok()
}

fn absolute(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let is_weekday =
        |word: &str| ["%a", "%A"].iter().any(|form| jiff::fmt::strtime::parse(form, word).is_ok());
    let text = text.split_once(' ').filter(|(first, _)| is_weekday(first)).map_or(text, |(_, rest)| rest);
    if let Ok(instant) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Some(instant);
    }
    let civil: DateTime = match text {
        "now" => return Some(now.timestamp()),
        "today" => now.date().into(),
        "yesterday" => now.date().yesterday().ok()?.into(),
        "tomorrow" => now.date().tomorrow().ok()?.into(),
        _ if text.contains('-') => text.parse().ok()?,
        _ => {
            let time = ["%H:%M", "%H:%M:%S%.f"].iter().find_map(|form| Time::strptime(form, text).ok())?;
            now.date().to_datetime(time)
        }
    };
    now.time_zone().to_timestamp(civil).ok()
}

#[cfg(test)]
mod tests {
    use jiff::tz::offset;

    use super::{TimeZone, Timestamp};

    fn parse(text: &str) -> Option<String> {
        let now = "2026-03-10T12:00:00Z"
            .parse::<Timestamp>()
            .unwrap()
            .to_zoned_datetime(TimeZone::fixed(offset(2)));
        let instant =
            super::parse(text, &now, |name| (name == "Asia/Tokyo").then(|| TimeZone::fixed(offset(9))));
        instant.map(|instant| instant.strftime("%d %T%.f").to_string())
    }

    #[test]
    fn forms_of_journalctl_become_instants() {
        for (text, expected) in [
            ("10m", "10 11:50:00"),
            ("-1h 30min", "10 10:30:00"),
            ("1.5 days ago", "09 00:00:00"),
            ("+5s", "10 12:00:05"),
            ("now", "10 12:00:00"),
            ("yesterday", "08 22:00:00"),
            ("today UTC", "10 00:00:00"),
            ("9:30", "10 07:30:00"),
            ("09:30:05 Asia/Tokyo", "10 00:30:05"),
            ("2026-03-05", "04 22:00:00"),
            ("Thu 2026-03-05 10:00", "05 08:00:00"),
            ("2026-03-05T10:00:00.25-01:00", "05 11:00:00.25"),
            ("@1773144000.5", "10 12:00:00.5"),
            ("100y", "01 00:00:00"),
        ] {
            assert_eq!(parse(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_rejected() {
        for text in ["", "10", "m", "10ü", "25:00", "2026-02-30", "10:00 Mars", "@", "99999999999999999999y"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
