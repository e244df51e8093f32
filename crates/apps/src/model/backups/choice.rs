//! Chooses the backup that a restore takes.

use std::ops::Range;
use std::sync::Arc;

use corediscover_base::{duration, size};
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::volume_backups::{Backup, BackupSet, Report, SetName, SetReport};
use corediscover_fleet::model::journal::since;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::{Refusal, refuse};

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
    /// The last backup of a day, which begins at this time.
    Day(i64),
    SecondsAgo(i64),
}

impl Moment {
    /// Accepts the times of `logs --since`, so one without a zone is in the zone of `now`.
    pub fn parse(
        text: &str,
        now: &ZonedDateTime,
        find_zone: impl Fn(&str) -> Option<TimeZone>,
    ) -> Result<Self, &'static str> {
        let text = text.trim();
        if text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self::Id(text.to_ascii_lowercase()));
        }
        // An age counts from the cluster's time.
        if let Ok(age) = duration::parse_typed(text.trim_end_matches(" ago")) {
            return Ok(Self::SecondsAgo(age.as_secs().try_into().unwrap_or(i64::MAX)));
        }
        let time = since::parse(text, now, find_zone)
            .ok_or("write a backup's id, an age such as 2h, or a time such as \"2027-03-05 14:30\"")?
            .as_second();
        let Some((_, minutes)) = text.split_once(':') else {
            return Ok(if text == "now" { Self::Time(time) } else { Self::Day(time) });
        };
        // A minute includes all of its backups.
        Ok(Self::Time(if minutes.get(2..3) == Some(":") { time } else { time + 59 }))
    }

    /// A time in the wrong zone would select a backup that already has the mistake.
    pub fn check_past(&self, now: i64) -> Result<(), Refusal> {
        match self {
            Self::Time(time) | Self::Day(time) if *time > now + 60 => refuse(
                format!("--at is in the future, because it is now {}", shown_time(now)),
                "a time without a zone is in that of this computer. Add one, as in \"2027-03-05 14:30 UTC\"",
            ),
            _ => Ok(()),
        }
    }
}

pub fn shown_time(time: i64) -> String {
    Timestamp::from_second(time).unwrap_or_default().strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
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

/// The newest instant of which a set and all that were captured with it on `node` have a backup. A machine can die between two
/// of its uploads. A set whose backups were failing does not hold the others back.
pub fn last_common_instant(report: &Report, set: &SetReport, node: &str) -> Moment {
    let (Some(own), Some(newest)) = (&set.declared, report.newest(set)) else { return Moment::Newest };
    let companions = report.sets.values().filter(|other| {
        let is_sound = |stored: &Arc<BackupSet>| {
            stored.node == node && stored.last_attempt.as_ref().is_some_and(|attempt| attempt.error.is_none())
        };
        other.declared.as_ref().is_some_and(|theirs| theirs.shares_instant_with(own))
            && other.stored.as_ref().is_some_and(is_sound)
    });
    let oldest = newest.time - 2 * i64::from(own.policy.interval_seconds);
    let times = companions.filter_map(|other| Some(other.current_until(report.newest(other)?)));
    let has_backup =
        |time: &i64| set.backups().iter().any(|one| one.time <= *time && report.is_restorable(one));
    times.filter(|time| *time >= oldest).min().filter(has_backup).map_or(Moment::Newest, Moment::Time)
}

/// The backup with the data that the old version has left to a revision. `attempt` lasts from the revision's start to its failure,
/// because the return to the old version captures the data again.
pub fn before_update(set: &SetReport, revision: u64, attempt: Range<i64>) -> Option<&Backup> {
    let (mut backups, since) = (set.backups().iter(), attempt.start);
    let captured = backups.clone().find(|backup| backup.is_before_update && attempt.contains(&backup.time));
    captured.or_else(|| {
        backups.rfind(|backup| backup.time < since && (backup.is_before_update || backup.revision < revision))
    })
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
        format!("`--at {}` ({}, {})", backup.id, shown_time(backup.time), size::format(backup.bytes()))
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
    use jiff::tz::offset;

    use super::{Moment, TimeZone, Timestamp, shown_time};

    /// 2027-01-16 00:00 UTC
    const DAY: i64 = 1_800_057_600;

    fn parse(text: &str) -> Result<Moment, &'static str> {
        let now = Timestamp::from_second(DAY + 3600).unwrap().to_zoned_datetime(TimeZone::fixed(offset(1)));
        Moment::parse(text, &now, |_| None)
    }

    #[test]
    fn moment_is_an_id_an_age_or_a_local_time() {
        for (text, wanted) in [
            ("1F2e3d4c", Moment::Id("1f2e3d4c".to_owned())),
            ("1h30m", Moment::SecondsAgo(5400)),
            ("3d", Moment::SecondsAgo(259_200)),
            ("2 hours ago", Moment::SecondsAgo(7200)),
            ("2027-01-16", Moment::Day(DAY - 3600)),
            ("yesterday", Moment::Day(DAY - 3600 - 86_400)),
            ("2027-01-16 01:01", Moment::Time(DAY + 119)),
            ("01:01", Moment::Time(DAY + 119)),
            ("2027-01-16T02:00+02:00", Moment::Time(DAY + 59)),
            ("2027-01-16T02:00:00+02:00", Moment::Time(DAY)),
            (&shown_time(DAY + 65), Moment::Time(DAY + 65)),
        ] {
            assert_eq!(parse(text), Ok(wanted), "{text}");
        }
        assert!(["", "soon", "2027-02-30"].iter().all(|text| parse(text).is_err()));
        let is_past = |text: &str| parse(text).unwrap().check_past(DAY + 3600).is_ok();
        assert_eq!(["2027-01-16", "2027-01-16 02:00", "2027-01-16T02:00+01:00"].map(is_past), [true; 3]);
        assert_eq!(["2027-01-17", "2027-01-16 02:00 UTC"].map(is_past), [false; 2]);
    }
}
