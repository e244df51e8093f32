//! The tables and JSON documents that the commands print.

use std::collections::BTreeSet;

use corediscover_base::table::lay_out;
use corediscover_base::table::visible;
use corediscover_catalog::schedule::application::{
    JOB_PREFIX, UnitName, accept_data_command, outdated_copy_advice,
};
use corediscover_catalog::schedule::detail::{self, MISSING_BUNDLES, UNHEALTHY, WAITS_FOR_DATA};
use corediscover_catalog::schedule::jobs::{JobReport, is_scheduled};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::{Progress, progress};
use serde::Serialize;

use super::job_summary::{JobState, JobSummary};
use super::machine_request::ContainerReport;
use super::record::{Record, Revision};
use super::restart::STAND_IN;
use super::snapshot::Snapshot;
use super::stopping::stop_progress;

/// The advice for a machine that lacks an application's sent files.
pub const SEND_BUNDLES: &str = "`corediscover deploy` sends the files of the current version to all machines";

/// A table with a header. Empty cells get a dash.
pub fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows = rows.map(|row| row.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }));
    lay_out(&std::iter::once(header.map(str::to_owned)).chain(rows).collect::<Vec<_>>())
}

/// A unit as the operator knows it, such as `web-2`.
pub fn label(unit: &str) -> String {
    match UnitName::parse(unit).map(|name| (name.service, name.replica())) {
        Some((service, _)) if is_scheduled(unit) => service.to_owned(),
        Some((service, Some((_, STAND_IN)))) => format!("{service}-stand-in"),
        Some((service, Some((_, number)))) => format!("{service}-{number}"),
        Some((service, None)) => service.to_owned(),
        None => unit.to_owned(),
    }
}

/// Whether a replica of another version of the same service was launched after this one.
pub fn is_outdated(overview: &Overview, unit: &str) -> bool {
    let (Some(own), Some(own_view)) = (UnitName::parse(unit), overview.units.get(unit)) else { return false };
    overview.application_units().any(|(other, view)| {
        (other.application, other.service) == (own.application, own.service)
            && other.replica().zip(own.replica()).is_some_and(|((theirs, _), (ours, _))| theirs != ours)
            && view.version > own_view.version
    })
}

/// The warnings for the removed units of these services, or of all if there are none, that have not ended yet.
pub fn still_stopping(overview: &Overview, application: &str, services: &[String]) -> Vec<String> {
    let is_selected = |name: UnitName<'_>| {
        name.application == application
            && (services.is_empty() || services.iter().any(|service| service == name.service))
    };
    let units = overview.stopping.iter().filter(|unit| UnitName::parse(unit).is_some_and(is_selected));
    units.map(|unit| format!("warning: {} was removed, but it is still stopping", label(unit))).collect()
}

/// One copy of a replica or job.
#[derive(Debug, Clone, Serialize)]
pub struct ReplicaRow {
    pub service: String,
    pub replica: Option<u32>,
    pub unit: String,
    /// Whether an unfinished update has yet to replace it.
    pub outdated: bool,
    pub machine: Option<String>,
    /// `healthy`, `finished`, `waiting`, `failed` or `stopped`. A scheduled job is `scheduled` or `running` instead
    /// of `healthy`, whatever the result of its last run.
    pub state: &'static str,
    pub reason: String,
    pub image: String,
    pub endpoints: Vec<String>,
    /// Whether it has backups, and the machine with its data is gone.
    #[serde(skip)]
    pub needs_restore: bool,
    #[serde(flatten)]
    pub job: Option<JobSummary>,
    /// Only `app ps` requests these facts from the machines.
    #[serde(flatten)]
    pub container: Option<ContainerReport>,
}

impl ReplicaRow {
    pub fn is_well(&self) -> bool {
        ["healthy", "finished", "scheduled", "running"].contains(&self.state)
    }

    /// The problem of a replica that is not well, and the next command.
    pub fn trouble(&self, application: &str) -> Option<String> {
        let Self { service, unit, reason, .. } = self;
        if self.state == "stopped" {
            return None;
        }
        if self.is_well() {
            return self.job.as_ref()?.trouble(application, service, unit, self.machine.as_ref()?);
        }
        let logs = format!("`corediscover app -p {application} logs --tail 50 {service}` shows its output");
        let is_running = self.container.as_ref().is_some_and(|container| container.uptime_seconds.is_some());
        let advice = match &self.machine {
            Some(node) if reason.starts_with(WAITS_FOR_DATA) => outdated_copy_advice(unit, reason).unwrap_or_else(|| format!(
                "it starts by itself when the data is back on {node}. To start it with what is there now, run `{}`",
                accept_data_command(unit, node)
            )),
            Some(_) if reason == MISSING_BUNDLES => SEND_BUNDLES.to_owned(),
            Some(_) if reason.starts_with(UNHEALTHY) => {
                format!("{logs}. If it hangs, run `corediscover app -p {application} restart {service}`")
            }
            Some(_) if self.state == "failed" && is_running => {
                format!("it runs again, and counts as healthy once it has stayed up. {logs}")
            }
            Some(_) => logs,
            None if self.needs_restore => format!(
                "bring its machine back, or start it elsewhere from its backup with `corediscover app -p {application} restore {service}`"
            ),
            None => "`corediscover fleet status` shows the state of the machines".to_owned(),
        };
        let output = self.container.as_ref().and_then(|container| container.check_output.as_deref());
        let output: String =
            output.unwrap_or_default().lines().map(|line| format!("\n  | {}", visible(line))).collect();
        Some(format!("warning: {}: {}{output}\nhint: {advice}", label(unit), visible(reason)))
    }

    pub fn all(application: &str, snapshot: &Snapshot) -> Vec<Self> {
        let mut rows = Vec::new();
        for (name, description) in snapshot.units(application) {
            let (unit, is_job) = (name.unit(), name.instance.starts_with(JOB_PREFIX));
            let Some(view) =
                snapshot.overview.units.get(&unit).filter(|_| is_job || name.replica().is_some())
            else {
                continue;
            };
            let nodes: Vec<Option<&String>> = view.current().map(|(node, _)| Some(node)).collect();
            for node in if nodes.is_empty() { vec![None] } else { nodes } {
                let (mut state, mut reason) = state(&snapshot.overview, &unit, node.map(String::as_str));
                let report = || node.map_or_default(|node| JobReport::of(&view.copies[node].state));
                let job = description.schedule.as_ref().map(|cron| JobSummary::new(cron, report()));
                if let Some(job) = job.as_ref().filter(|_| state == "healthy") {
                    JobState { state, reason } = job.state();
                }
                rows.push(Self {
                    service: name.service.to_owned(),
                    replica: name.replica().filter(|_| job.is_none()).map(|(_, number)| number),
                    unit: unit.clone(),
                    outdated: is_outdated(&snapshot.overview, &unit),
                    machine: node.cloned(),
                    state: if is_job && state == "healthy" { "finished" } else { state },
                    reason,
                    image: description.image.source.clone(),
                    job,
                    container: None,
                    needs_restore: description.backup.is_some()
                        && snapshot.overview.pins.get(&unit).is_some_and(|pin| pin.problem.is_some()),
                    endpoints: description.exposures.iter().map(ToString::to_string).collect(),
                });
            }
        }
        rows.sort_by(|one, other| (&one.service, one.replica).cmp(&(&other.service, other.replica)));
        rows
    }

    fn state_cell(&self) -> String {
        if self.reason.is_empty() {
            self.state.to_owned()
        } else {
            format!("{}: {}", self.state, self.reason)
        }
    }

    /// The table of the replicas, and that of the scheduled jobs.
    pub fn table(rows: &[Self]) -> String {
        match rows.iter().filter(|row| row.job.is_some()).count() {
            0 => Self::replica_table(rows),
            jobs if jobs == rows.len() => Self::job_table(rows),
            _ => format!("{}\n{}", Self::replica_table(rows), Self::job_table(rows)),
        }
    }

    fn job_table(rows: &[Self]) -> String {
        let cells = rows.iter().filter_map(|row| {
            let job = row.job.as_ref()?;
            Some([
                row.service.clone(),
                job.schedule.clone(),
                row.machine.clone().unwrap_or_default(),
                job.last_run_cell(),
                job.result_cell(),
                job.next_run_cell(),
                row.state_cell(),
            ])
        });
        table(["JOB", "SCHEDULE", "MACHINE", "LAST RUN", "RESULT", "NEXT RUN", "STATE"], cells)
    }

    fn replica_table(rows: &[Self]) -> String {
        let cells = rows.iter().filter(|row| row.job.is_none()).map(|row| {
            let container = row.container.clone().unwrap_or_default();
            [
                label(&row.unit) + if row.outdated { " (old)" } else { "" },
                row.image.clone(),
                row.machine.clone().unwrap_or_default(),
                row.endpoints.join(", "),
                container.uptime_seconds.map_or_default(uptime),
                container.restarts.map_or_default(|count| count.to_string()),
                container.last_exit.unwrap_or_default(),
                row.state_cell(),
            ]
        });
        table(["REPLICA", "IMAGE", "MACHINE", "PUBLIC", "UP", "RESTARTS", "LAST EXIT", "STATE"], cells)
    }
}

/// A duration in its largest unit.
fn uptime(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn state(overview: &Overview, unit: &str, node: Option<&str>) -> (&'static str, String) {
    let is_launched = overview.application_units().any(|(name, _)| name.unit() == unit);
    let short = |reason: &str| {
        let cause = detail::cause(reason);
        node.and_then(|node| cause.strip_prefix(node)?.strip_prefix(": ")).unwrap_or(cause).to_owned()
    };
    let copy = node.and_then(|node| overview.units.get(unit)?.copies.get(node));
    match progress(overview, unit, node, true) {
        // A stopped replica that could not start again is shown with that problem, which also raises an alarm.
        Progress::Done | Progress::Waiting(_) if !is_launched => match stop_progress(overview, unit) {
            Progress::Done if node.is_some_and(|node| !is_online(overview, node)) => {
                ("stopped", "the machine sends no heartbeats".to_owned())
            }
            Progress::Done => ("stopped", String::new()),
            Progress::Waiting(reason) | Progress::Failed(reason) => ("stopped", short(&reason)),
        },
        Progress::Done if node.is_some_and(|node| !is_online(overview, node)) => {
            ("waiting", "the machine sends no heartbeats".to_owned())
        }
        Progress::Done if copy.is_some_and(|copy| copy.state.has_completed()) => ("finished", String::new()),
        Progress::Done => ("healthy", String::new()),
        Progress::Failed(reason) if copy.is_some_and(|copy| copy.state.waits_for_data()) => {
            ("waiting", short(&reason))
        }
        // The executor reports missing files like a missing image, with the real cause in the log.
        Progress::Failed(_) if copy.is_some_and(|copy| copy.state.lacks_bundles()) => {
            ("failed", MISSING_BUNDLES.to_owned())
        }
        Progress::Waiting(reason) => ("waiting", short(&reason)),
        Progress::Failed(reason) => ("failed", short(&reason)),
    }
}

/// One revision in `app history`.
#[derive(Debug, Clone, Serialize)]
pub struct HistoryRow {
    pub revision: u64,
    pub time: String,
    pub action: String,
    pub user: String,
    pub commit: String,
    pub outcome: &'static str,
    pub reason: String,
    /// The services that differ from the revision that was in effect before, if the record still has it.
    pub changed: BTreeSet<String>,
    pub finished_jobs: BTreeSet<String>,
}

impl HistoryRow {
    pub fn all(record: &Record) -> Vec<Self> {
        let row = |revision: &Revision| {
            let in_effect = record.revisions.iter().filter(|other| !other.was_undone());
            let before = in_effect.take_while(|other| other.number < revision.number).last();
            let is_known = before.is_some() || revision.number == 1 || revision.is_adoption();
            let names =
                revision.services.keys().chain(before.into_iter().flat_map(|before| before.services.keys()));
            let differs = |name: &&String| {
                is_known
                    && before.and_then(|before| before.services.get(*name)) != revision.services.get(*name)
            };
            Self {
                revision: revision.number,
                time: jiff::Timestamp::from_second(revision.time).unwrap_or_default().to_string(),
                action: revision.action.clone(),
                user: revision.user.clone(),
                commit: revision.commit.clone(),
                outcome: revision.outcome.word(),
                reason: revision.reason.clone(),
                changed: names.filter(differs).cloned().collect(),
                finished_jobs: revision.finished_jobs.clone(),
            }
        };
        record.revisions.iter().map(row).collect()
    }

    pub fn table(rows: &[Self]) -> String {
        let cells = rows.iter().map(|row| {
            let changed = row.changed.iter().map(String::as_str).collect::<Vec<_>>().join(",");
            let outcome = if row.reason.is_empty() {
                row.outcome.to_owned()
            } else {
                format!("{}: {}", row.outcome, row.reason)
            };
            [
                row.revision.to_string(),
                row.time.clone(),
                row.user.clone(),
                row.commit.clone(),
                row.action.clone(),
                changed,
                outcome,
            ]
        });
        table(["REVISION", "TIME", "USER", "COMMIT", "COMMAND", "CHANGED", "OUTCOME"], cells)
    }
}
