//! The systemd timer of a scheduled job.
//!
//! The scheduler's table has only the job's service. The executor derives the timer from that signed text, and treats
//! both as one unit, which is active while the timer is set or a run is in progress. A second unit in the table could
//! have another version or another machine than the first, and every command would have to keep the two together.

use corediscover_catalog::schedule::application::Declaration;
use corediscover_catalog::schedule::cron::Cron;
use corediscover_catalog::schedule::jobs::{self, BETWEEN_RUNS, SCHEDULE_KEY};

use super::executor::Observed;

/// The sub-state of a job while a run is in progress.
pub(crate) const IN_RUN: &str = "running";

/// Returns `None` unless the unit is a scheduled job.
pub(crate) fn schedule_of(name: &str, text: &str) -> Option<Cron> {
    jobs::timer_of(name)?;
    Declaration::read(name, text)?.get(SCHEDULE_KEY)?.parse().ok()
}

/// The file of the timer. systemd never starts a service that is still active, so runs cannot overlap. Without
/// `Persistent=`, a machine that gets the job back does not repeat a run that another machine has made.
pub fn timer_text(cron: &Cron) -> String {
    let events: Vec<String> =
        cron.calendar_events().iter().map(|event| format!("OnCalendar={event}\n")).collect();
    format!(
        "# Written by corediscover's scheduler. Change x-schedule in the Compose file instead.\n\
         [Unit]\nDescription=Schedule of %N\n\n[Timer]\n{}AccuracySec=1s\n",
        events.concat()
    )
}

/// The state of a job's service and timer as one unit. The result is that of the last run.
pub(crate) fn combine(service: Observed, timer: &Observed) -> Observed {
    let is_set = timer.active == "active";
    let (active, sub) = match service.active.as_str() {
        "deactivating" if !is_set => ("deactivating", IN_RUN),
        _ if !service.is_down() => ("active", IN_RUN),
        _ if is_set => ("active", BETWEEN_RUNS),
        _ => ("inactive", "dead"),
    };
    Observed {
        active: active.to_owned(),
        sub: sub.to_owned(),
        has_job: timer.has_job,
        activation: String::new(),
        ..service
    }
}
