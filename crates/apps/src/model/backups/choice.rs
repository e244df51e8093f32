//! Chooses the backup that a restore takes.

use std::str::FromStr;

use corediscover_base::duration;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::volume_backups::{Backup, Report, SetName, SetReport};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{Refusal, refuse};

const ID_DIGITS: usize = 8;

/// The value of `--at`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Moment {
    #[default]
    Newest,
    Id(String),
    /// The newest backup up to this time.
    Time(i64),
    SecondsAgo(i64),
}

impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        if text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self::Id(text.to_ascii_lowercase()));
        }
        let ago = duration::parse_positive(text.trim_end_matches(" ago")).ok();
        let ago = ago.and_then(|ago| i64::try_from(ago.as_secs()).ok()).map(Self::SecondsAgo);
        let with_offset = || text.parse().ok().map(|time: Timestamp| Self::Time(time.as_second()));
        let in_utc = || {
            let text = text.trim_end_matches(" UTC");
            // A day or a minute includes all of its backups.
            let rest = match text.matches(':').count() {
                0 if !text.contains([' ', 'T']) => 86_399,
                1 => 59,
                _ => 0,
            };
            let time = TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok()?;
            Some(Self::Time(time.as_second() + rest))
        };
        ago.or_else(with_offset)
            .or_else(in_utc)
            .ok_or("write a backup's id, an age such as 2h, or a time in UTC such as \"2027-03-05 14:30\"")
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
        Moment::SecondsAgo(seconds) => backup.time <= report.time.saturating_sub(*seconds),
    };
    let mut wanted = set.backups().iter().filter(is_wanted);
    let Some(newest) = wanted.clone().next_back() else {
        let which = match moment {
            Moment::Newest => "yet".to_owned(),
            Moment::Id(id) => format!("with the id {id}"),
            Moment::Time(_) | Moment::SecondsAgo(_) => "that is old enough".to_owned(),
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

#[cfg(test)]
mod tests {
    use super::Moment;

    #[test]
    fn moment_is_an_id_an_age_or_a_time_in_utc() {
        const DAY: i64 = 1_800_057_600;
        for (text, wanted) in [
            ("1F2e3d4c", Moment::Id("1f2e3d4c".to_owned())),
            ("1h30m", Moment::SecondsAgo(5400)),
            ("2027-01-16", Moment::Time(DAY + 86_399)),
            ("2027-01-16 00:01", Moment::Time(DAY + 119)),
            ("2027-01-16 00:01:05", Moment::Time(DAY + 65)),
            ("2027-01-16T02:00:00+02:00", Moment::Time(DAY)),
        ] {
            assert_eq!(text.parse(), Ok(wanted), "{text}");
        }
        assert!(["", "yesterday", "14:30", "2027-02-30"].iter().all(|text| text.parse::<Moment>().is_err()));
    }
}
