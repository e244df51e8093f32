//! The report about the backups of volumes, which has no secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_base::count::relative;
use corediscover_base::shell::quote;
use serde::{Deserialize, Serialize};

use super::access::Access;
use super::policy::{DeclaredSet, SetName};
use super::table::{Backup, BackupSet, Place, RepositoryProblem, VolumeBackups};
use super::{TOLERANCE, UNIT};
use crate::backups::Backups;
use crate::schedule::Schedule;
use crate::schedule::alarms::log_command;
use crate::schedule::jobs::is_scheduled;
use crate::schedule::messages::Health;
use crate::schedule::overview::Alarm;
use crate::schedule::rows::{Phase, Presence};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// The time for which the report was made.
    pub time: i64,
    pub sets: BTreeMap<SetName, SetReport>,
    /// The places whose repositories can be reached.
    pub available: BTreeSet<Place>,
    /// The machines that cannot run restic, each with the reason.
    pub unable: BTreeMap<String, String>,
    /// Whether the snapshots have a bucket that cannot take volumes, because of `--keep-all-uploads`.
    pub has_unusable_bucket: bool,
    pub alarms: Vec<Alarm>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SetReport {
    /// `None` if no replica has backups any more.
    pub declared: Option<DeclaredSet>,
    /// `None` until the first attempt.
    pub stored: Option<Arc<BackupSet>>,
}

impl SetReport {
    /// The oldest comes first.
    pub fn backups(&self) -> &[Backup] {
        self.stored.as_ref().map_or(&[], |stored| &stored.backups)
    }

    /// See [`BackupSet::current_until`].
    pub fn current_until(&self, backup: &Backup) -> i64 {
        self.stored.as_ref().map_or(backup.time, |stored| stored.current_until(backup))
    }
}

impl Report {
    /// Whether one of a backup's copies can be reached.
    pub fn is_restorable(&self, backup: &Backup) -> bool {
        backup.copies.iter().any(|copy| self.available.contains(&copy.repository.place))
    }

    /// The backup that a restore takes by default.
    pub fn newest<'a>(&self, set: &'a SetReport) -> Option<&'a Backup> {
        set.backups().iter().rfind(|backup| self.is_restorable(backup))
    }
}

impl VolumeBackups {
    pub fn report(&self, schedule: &Schedule, snapshots: &Backups, now: i64) -> Report {
        let access = self.places(schedule, snapshots);
        let machines = access.peers.keys().filter_map(|node| access.place_of(node));
        let problems = access
            .peers
            .iter()
            .filter_map(|(node, peer)| Some((node.clone(), peer.machine.as_ref()?.problem.clone()?)));
        let mut report = Report {
            time: now,
            unable: problems.collect(),
            available: machines.chain(access.bucket_place()).collect(),
            has_unusable_bucket: snapshots.settings.upload.is_some() && access.bucket.is_none(),
            ..Report::default()
        };
        for (name, set) in self.sets.iter().filter(|(_, set)| !set.is_deleted) {
            report.sets.entry(name.clone()).or_default().stored = Some(set.clone());
        }
        let active = schedule.units.iter().filter(|(_, unit)| unit.desired > Phase::Inactive);
        for declared in
            DeclaredSet::all(active.map(|(name, unit)| (name.as_str(), unit.signed.text.as_str())))
        {
            let set = report.sets.entry(declared.name.clone()).or_default();
            set.declared = Some(declared);
        }
        let check = Check { report: &report, access: &access, schedule };
        let alarms = report.sets.iter().flat_map(|(name, set)| {
            check
                .of_backups(set)
                .into_iter()
                .chain(check.of_repositories(name, set))
                .chain(of_old_copies(name, set))
        });
        Report { alarms: alarms.collect(), ..report }
    }
}

struct Check<'a> {
    report: &'a Report,
    access: &'a Access,
    schedule: &'a Schedule,
}

fn on_workstation(name: &SetName, command: &str) -> String {
    format!("corediscover app -p {} {command} {} # on your workstation", name.application(), name.arguments())
}

fn of_old_copies<'a>(name: &'a SetName, set: &'a SetReport) -> impl Iterator<Item = Alarm> + 'a {
    set.stored.iter().flat_map(|stored| &stored.diverged).map(move |(node, sources)| {
        let sources: Vec<&str> = sources.iter().map(String::as_str).collect();
        Alarm {
            message: format!("{node} may have writes to {name} that the service lacks"),
            cause: format!(
                "the old copy kept running there after the service was restored elsewhere. Its files are in {}. Take from \
                 them what you need, and then delete them or move them away",
                sources.join(", ")
            ),
            fix: log_command(UNIT, node),
        }
    })
}

impl Check<'_> {
    /// The failures of a set have one message, so that an alert is not repeated when only the cause changes.
    fn of_backups(&self, set: &SetReport) -> Option<Alarm> {
        let DeclaredSet { name, unit, policy, .. } = set.declared.as_ref()?;
        let node = &self.schedule.pins.get(unit)?.node;
        let now = self.report.time;
        let (backup, ago) = (self.report.newest(set), |time: i64| relative((time - now).min(-1)));
        let newest = backup.map(|backup| set.current_until(backup));
        let age = match backup.zip(newest) {
            None => "no backup can be reached".to_owned(),
            Some((backup, time)) if backup.time == time => {
                format!("the newest backup was taken {}", ago(time))
            }
            Some((_, time)) => format!("the newest backup still had all data {}", ago(time)),
        };
        let alarm = |cause: &str, fix| {
            Some(Alarm {
                message: format!("the backups of {name} fail"),
                cause: format!("{cause}; {age}"),
                fix,
            })
        };
        if self.is_lost(unit, node) {
            let is_dead =
                self.schedule.machines.get(node).is_none_or(|machine| machine.presence == Presence::Dead);
            let fix = if is_dead {
                format!(
                    "corediscover fleet replace {} # on your workstation, if that machine is gone for good",
                    quote(node)
                )
            } else {
                on_workstation(name, if newest.is_some() { "restore" } else { "backups" })
            };
            let cause = format!("bring that machine or its disk back, or restore a backup; {age}");
            let message = format!("the data of {name} on {node} is unavailable");
            return Some(Alarm { message, cause, fix });
        }
        if self.schedule.units.get(UNIT).is_none_or(|unit| unit.desired != Phase::Launched) {
            let fix = "corediscover deploy # on your workstation".to_owned();
            return alarm(&format!("{UNIT} is not started"), fix);
        }
        let Some(stored) = &set.stored else {
            // A machine registers a set as soon as it has the unit, which is before that unit is ready.
            let units = &self.schedule.machines.get(node)?.report.units;
            let is_ready = |name: &str| units.get(name).is_some_and(|state| state.health == Health::Ready);
            return alarm(&format!("{node} has not begun them"), log_command(UNIT, node))
                .filter(|_| is_ready(unit) && is_ready(UNIT));
        };
        if let Some(error) = stored.last_attempt.as_ref().and_then(|attempt| attempt.error.as_ref()) {
            return alarm(error, on_workstation(name, "backup"));
        }
        let duration = stored.last_attempt.as_ref().map_or(0, |attempt| attempt.seconds);
        let limit = 2 * (i64::from(policy.interval_seconds) + i64::from(duration)) + TOLERANCE;
        let last = newest.filter(|time| *time <= now + TOLERANCE).unwrap_or_default().max(stored.since);
        // A dump needs the running service, and a job has no data before its first run.
        let is_idle = self.schedule.transfer_of(unit).is_some()
            || (is_scheduled(unit) && stored.last_attempt.is_none())
            || (policy.has_dump && self.schedule.units[unit].desired != Phase::Launched);
        alarm("a backup is overdue", log_command(UNIT, node)).filter(|_| now - last > limit && !is_idle)
    }

    fn is_lost(&self, unit: &str, node: &str) -> bool {
        self.schedule.machines.get(node).is_none_or(|machine| match machine.presence {
            Presence::Dead => true,
            Presence::Online => self.schedule.pins[unit].objection(node, &machine.report).is_some(),
            _ => false,
        })
    }

    fn of_repositories<'a>(
        &'a self,
        name: &'a SetName,
        set: &'a SetReport,
    ) -> impl Iterator<Item = Alarm> + 'a {
        let problems = set.stored.iter().flat_map(|stored| &stored.problems);
        let current = problems.filter(|problem| self.access.is_available(&problem.repository.place));
        current.map(move |RepositoryProblem { repository, message }| Alarm {
            message: format!("the backups of {name} have a problem on {}", repository.place),
            cause: message.clone(),
            fix: on_workstation(name, "backups"),
        })
    }
}
