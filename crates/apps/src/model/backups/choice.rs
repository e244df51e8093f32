//! Chooses the backup that a restore takes.

use std::str::FromStr;

use corediscover_base::size;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::volume_backups::{Backup, Report, SetName, SetReport};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{Refusal, refuse};
use crate::model::compose::parse_with_days;

const ID_DIGITS: usize = 8;
const DAY_SECONDS: i64 = 86_400;
/// Data that has been backed up for this long is taken for the data that the operator wants.
const SETTLED_SECONDS: i64 = DAY_SECONDS;

/// The value of `--at`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Moment {
    #[default]
    Newest,
    Id(String),
    /// The newest backup up to this time.
    Time(i64),
    /// The last backup of a day in UTC, which begins at this time.
    Day(i64),
    SecondsAgo(i64),
}

impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        if text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self::Id(text.to_ascii_lowercase()));
        }
        let ago = parse_with_days(text.trim_end_matches(" ago"));
        let ago = ago.and_then(|ago| i64::try_from(ago.as_secs()).ok()).map(Self::SecondsAgo);
        let with_offset = || text.parse().ok().map(|time: Timestamp| Self::Time(time.as_second()));
        let in_utc = || {
            let text = text.trim_end_matches(" UTC");
            let time = TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok()?.as_second();
            Some(match text.matches(':').count() {
                0 if !text.contains([' ', 'T']) => Self::Day(time),
                // A minute includes all of its backups.
                1 => Self::Time(time + 59),
                _ => Self::Time(time),
            })
        };
        ago.or_else(with_offset)
            .or_else(in_utc)
            .ok_or("write a backup's id, an age such as 2h, or a time in UTC such as \"2027-03-05 14:30\"")
    }
}

impl Moment {
    /// A local time that is taken for UTC would select a backup that already has the mistake.
    pub fn check_past(&self, now: i64) -> Result<(), Refusal> {
        match self {
            Self::Time(time) | Self::Day(time) if *time > now + 60 => refuse(
                format!("--at is in the future, because it is now {} UTC", shown_time(now)),
                "write the time in UTC, or with its offset, as in 2027-03-05T14:30+01:00",
            ),
            _ => Ok(()),
        }
    }
}

pub fn shown_time(time: i64) -> String {
    Timestamp::from_second(time).unwrap_or_default().strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// The set with the backups of a replica. It may be named after another service that shares the data.
pub fn find_set<'a>(
    report: &'a Report,
    application: &str,
    service: &str,
    number: u32,
) -> Option<(&'a SetName, &'a SetReport)> {
    let is_replica = |unit: &String| {
        UnitName::parse(unit).is_some_and(|name| {
            (name.application, name.service) == (application, service)
                && name.replica().is_some_and(|(_, own)| own == number)
        })
    };
    let declared =
        report.sets.iter().find(|(_, set)| set.declared.iter().flat_map(|one| &one.units).any(is_replica));
    let named =
        SetName::of_replica(application, service, number).and_then(|name| report.sets.get_key_value(&name));
    declared.filter(|(_, set)| !set.backups().is_empty()).or(named).or(declared)
}

/// A newer backup that cannot be reached is no reason to take an older one silently, so `notes` names it.
pub fn choose<'a>(
    report: &Report,
    name: &SetName,
    set: &'a SetReport,
    moment: &Moment,
    notes: &mut Vec<String>,
) -> Result<&'a Backup, Refusal> {
    let listing = format!("`corediscover app -p {} backups` lists the backups", name.application());
    let is_wanted = |backup: &&Backup| match moment {
        Moment::Newest => true,
        Moment::Id(id) => backup.id == *id,
        Moment::Time(time) => backup.time <= *time,
        Moment::Day(start) => backup.time < start + DAY_SECONDS,
        Moment::SecondsAgo(seconds) => backup.time <= report.time.saturating_sub(*seconds),
    };
    let mut wanted = set.backups().iter().filter(is_wanted);
    let Some(newest) = wanted.clone().next_back() else {
        // A renamed service has begun a new set.
        let mut others = report.sets.iter().filter(|(other, _)| other.application() == name.application());
        if let Moment::Id(id) = moment
            && let Some((other, _)) =
                others.find(|(_, set)| set.backups().iter().any(|backup| backup.id == *id))
        {
            let advice =
                format!("`corediscover app restore {} --at {id} --into DIR` reads it", other.arguments());
            return refuse(format!("the backup {id} belongs to {other}, and not to {name}"), advice);
        }
        let which = match moment {
            Moment::Newest => "yet".to_owned(),
            Moment::Id(id) => format!("with the id {id}"),
            Moment::Time(_) | Moment::Day(_) | Moment::SecondsAgo(_) => "that is old enough".to_owned(),
        };
        return refuse(format!("{name} has no backup {which}"), listing);
    };
    let places: Vec<String> = newest.copies.iter().map(|copy| copy.repository.place.to_string()).collect();
    let unreachable = format!(
        "the backup {} of {name} is only on {}, which cannot be reached",
        newest.id,
        places.join(" and ")
    );
    let Some(chosen) = wanted.rfind(|backup| report.is_restorable(backup)) else {
        return refuse(unreachable, format!("bring one of these places back; {listing}"));
    };
    notes.extend(
        (chosen.id != newest.id).then(|| format!("warning: {unreachable}, so an older one is taken")),
    );
    Ok(chosen)
}

/// An operator who has just started the service on empty volumes wants the data from before, and not the backup that the schedule has
/// taken since. The generation does not show why it has changed.
pub(super) fn check_unambiguous(report: &Report, name: &SetName, newest: &Backup) -> Result<(), Refusal> {
    let (current, earlier): (Vec<&Backup>, Vec<&Backup>) =
        report.sets[name].backups().iter().partition(|backup| backup.generation == newest.generation);
    let is_settled =
        current.iter().any(|backup| backup.is_manual || report.time - backup.time > SETTLED_SECONDS);
    let Some(before) = earlier.last().filter(|before| before.time <= newest.time && !is_settled) else {
        return Ok(());
    };
    let option = |backup: &Backup| {
        format!("`--at {}` ({} UTC, {})", backup.id, shown_time(backup.time), size::format(backup.bytes()))
    };
    refuse(
        format!(
            "{name} was recently moved, restored or started on other data, so its newest backup may not be the one you need"
        ),
        format!(
            "add {} for the last backup before that, or {} for the newest",
            option(before),
            option(newest)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::Moment;

    #[test]
    fn moment_is_an_id_an_age_or_a_time_in_utc() {
        const DAY: i64 = 1_800_057_600;
        for (text, wanted) in [
            ("1F2e3d4c", Moment::Id("1f2e3d4c".to_owned())),
            ("1h30m", Moment::SecondsAgo(5400)),
            ("3d", Moment::SecondsAgo(259_200)),
            ("2027-01-16", Moment::Day(DAY)),
            ("2027-01-16 00:01", Moment::Time(DAY + 119)),
            ("2027-01-16 00:01:05", Moment::Time(DAY + 65)),
            ("2027-01-16T02:00:00+02:00", Moment::Time(DAY)),
        ] {
            assert_eq!(text.parse(), Ok(wanted), "{text}");
        }
        assert!(["", "yesterday", "14:30", "2027-02-30"].iter().all(|text| text.parse::<Moment>().is_err()));
        let is_past = |text: &str| text.parse::<Moment>().unwrap().check_past(DAY + 3600).is_ok();
        assert_eq!(["2027-01-16", "2027-01-16 01:00", "2027-01-16T02:00+01:00"].map(is_past), [true; 3]);
        assert_eq!(["2027-01-17", "2027-01-16 02:00"].map(is_past), [false; 2]);
    }
}
