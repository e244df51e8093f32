//! Returns to the previous revision after a failure.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::detail::PULL_FAILED;
use corediscover_host::hint;
use corediscover_scheduler::operations::sealing::Sealer;

use super::driver::Driver;
use super::remote::Remote;
use super::revision::{Checked, Request};
use super::submission::{self, Signed};
use super::{diagnosis, refusal};
use crate::model::backups::{before_update, find_set, shown_time};
use crate::model::compose::FailureAction;
use crate::model::plan::{Action, Wanted};
use crate::model::record::{Outcome, Record, Revision};
use crate::model::rollout::{Failure, Rollout};
use crate::model::target::Target;

/// The service is down while its first backup is uploaded.
const UPLOAD_WAIT: Duration = Duration::from_secs(20);

/// The state to which a failed revision returns.
pub(super) struct Origin {
    revision: Revision,
    /// The cluster's time before the first service with backups stopped.
    since: i64,
    /// Whether only an earlier attempt at this revision can have replaced a service since `revision`.
    is_direct: bool,
}

impl Checked {
    /// `record` does not have this attempt yet.
    pub(super) fn origin(
        &self,
        remote: &Remote<'_>,
        record: &Record,
        previous: Option<Revision>,
    ) -> anyhow::Result<Option<Origin>> {
        let Some(revision) = previous else { return Ok(None) };
        let mut later = record.revisions.iter().filter(|other| other.number > revision.number);
        let is_direct =
            later.all(|other| other.number == self.revision.number || other.outcome == Outcome::RolledBack);
        Ok(Some(Origin { revision, since: self.cluster_time(remote)?, is_direct }))
    }

    /// The time on the clock of the backups, if the application has any.
    fn cluster_time(&self, remote: &Remote<'_>) -> anyhow::Result<i64> {
        Ok(if self.request.target.policies().next().is_some() { remote.backups()?.time } else { 0 })
    }

    /// The updated services whose backups begin with this revision, and whose earlier data has not reached one.
    fn unsaved(&self, remote: &Remote<'_>, attempt: &Range<i64>) -> anyhow::Result<BTreeSet<String>> {
        let is_updated = |service: &String| {
            self.plan.services.get(service).is_some_and(|part| part.action == Action::Update)
        };
        let (begin, mut services) = (remote.process.now(), BTreeSet::new());
        while !self.unproven.is_empty() {
            let report = remote.backups()?;
            let sets = self.unproven.iter().filter_map(|name| report.sets.get(name));
            let lacking =
                sets.filter(|set| before_update(set, self.revision.number, attempt.clone()).is_none());
            let units = lacking.flat_map(|set| &set.declared).flat_map(|declared| &declared.units);
            services = units
                .filter_map(|unit| Some(UnitName::parse(unit)?.service.to_owned()))
                .filter(is_updated)
                .collect();
            if services.is_empty() || remote.process.since(begin) >= UPLOAD_WAIT {
                break;
            }
            remote.process.sleep(Duration::from_secs(1));
        }
        Ok(services)
    }

    /// Whether a service with data may return to its old version after the new one has run.
    fn may_return(&self, service: &str, unsaved: &BTreeSet<String>) -> bool {
        let target = &self.request.target;
        match self.request.data.failure_actions.get(service) {
            Some(action) => *action == FailureAction::Rollback,
            None => {
                target.services.contains_key(service)
                    && target.has_backups_of(service)
                    && !unsaved.contains(service)
                    && !injected!(DataUpdateKept)
            }
        }
    }

    /// Names the backup with the data that the old version of a failed replica can read.
    fn with_backup(
        &self,
        remote: &Remote<'_>,
        error: anyhow::Error,
        unit: &str,
        attempt: Range<i64>,
    ) -> anyhow::Error {
        let advice = || {
            let (name, report) = (UnitName::parse(unit)?, remote.backups().ok()?);
            let (set_name, set) = find_set(&report, name.application, name.service, name.replica()?.1)?;
            let backup = before_update(set, self.revision.number, attempt)?;
            Some(format!(
                "the new version may have changed the data. `corediscover app -p {} restore {} --at {}` returns to the data \
                 from before the update ({})",
                name.application,
                set_name.arguments(),
                backup.id,
                shown_time(backup.time)
            ))
        };
        match advice() {
            Some(advice) => hint::advise(error, advice),
            None => error,
        }
    }

    /// The services with data whose new version may have run, and stays.
    fn kept(&self, rollout: &Rollout, failure: &Failure, unsaved: &BTreeSet<String>) -> BTreeSet<String> {
        let has_run = |wanted: &Wanted| {
            let name = &wanted.unit.name;
            !wanted.is_stored
                && rollout.has_launched(name)
                && !(*name == failure.unit && failure.reason.contains(PULL_FAILED))
        };
        let changed = self.plan.services.iter().filter(|(name, part)| {
            matches!(part.action, Action::Create | Action::Update)
                && self.request.target.services[*name].description.keeps_data()
                && !self.may_return(name, unsaved)
        });
        changed.filter(|(_, part)| part.replicas.iter().any(has_run)).map(|(name, _)| name.clone()).collect()
    }

    /// Lets the running jobs finish, and destroys the failed ones, which systemd would run again after a reboot.
    fn end_jobs(&self, driver: &mut Driver<'_, '_>) -> anyhow::Result<()> {
        let jobs = self
            .plan
            .services
            .values()
            .filter(|part| part.action == Action::Run)
            .flat_map(|part| &part.replicas);
        let overview = driver.remote.cluster.overview()?;
        for job in jobs.map(|wanted| &wanted.unit.name).filter(|job| overview.units.contains_key(*job)) {
            let failure =
                driver.run(&mut Rollout::wait_for(job, self.request.timeout), &Signed::default())?;
            if failure.is_some_and(|failure| !failure.is_timeout) {
                submission::destroy(driver.remote, &overview, [job.clone()])?;
            }
        }
        Ok(())
    }

    /// Returns whether the application is back at its previous revision, apart from the pinned services.
    pub(super) fn undo(
        &self,
        driver: &mut Driver<'_, '_>,
        origin: Option<&Origin>,
        failed: &Rollout,
        failure: &Failure,
    ) -> anyhow::Result<bool> {
        let (remote, application) = (driver.remote, self.application());
        let is_job = UnitName::parse(&failure.unit).is_some_and(|name| name.instance.starts_with(JOB_PREFIX));
        if self.request.adoption.is_some() {
            return Ok(false);
        }
        if is_job && failure.is_timeout {
            driver.reporter.console.note(
                "note: the job keeps running, and nothing is rolled back. Repeat the command to wait for it",
            );
            return Ok(false);
        }
        self.end_jobs(driver)?;
        let Some(Origin { revision: previous, since, is_direct }) = origin else {
            let note = format!(
                "note: there is no earlier revision, so the services stay for inspection. `corediscover app -p {application} rm` removes them"
            );
            driver.reporter.console.note(&note);
            return Ok(false);
        };
        // A rollback to the current revision has nothing to return to.
        if previous.services == self.revision.services {
            return Ok(false);
        }
        let attempt = *since..self.cluster_time(remote)?;
        let unsaved = self.unsaved(remote, &attempt)?;
        let (snapshot, kept) = (remote.snapshot(application)?, self.kept(failed, failure, &unsaved));
        let before = Target::of_revision(application, previous, &snapshot)
            .map_err(refusal)?
            .with_pinned_as_they_run(&self.snapshot, |service| {
                !(*is_direct && self.may_return(service, &unsaved))
            })
            .with_present_settings(&snapshot);
        let target = before.fallback(&self.request.target, &kept);
        // An earlier attempt may already have replaced a service with data.
        let newer = target.services.iter().filter(|(name, service)| {
            service.description.keeps_data()
                && previous.services.get(*name).is_none_or(|old| old.version != service.state.version)
        });
        let newer: Vec<String> = newer.map(|(name, _)| name.clone()).collect();
        // An interrupted command may have changed further services.
        let differs = |name: &&String| previous.services.get(*name) != self.revision.services.get(*name);
        let names = self.plan.services.keys().filter(differs).chain(&failed.touched);
        let only = names
            .filter(|name| !kept.contains(*name) && self.plan.services[*name].action != Action::Run)
            .cloned()
            .collect();
        let request =
            Request { only: Some(only), ..Request::new(String::new(), target, self.request.timeout) };
        let mut back = request.plan(previous.clone(), snapshot)?;
        // A stopped service that the failed command has not reached stays stopped.
        back.plan.services.retain(|_, part| !matches!(part.action, Action::Keep | Action::Start));
        if newer.is_empty() || !back.plan.services.is_empty() {
            driver.reporter.line(&format!("rolling back to revision {}", previous.number));
        }
        back.place(remote)?;
        let (signed, begin) =
            (back.sign(remote, &Sealer::default(), driver.reporter)?, remote.process.timestamp().as_second());
        let mut rollout = back.rollout();
        rollout.ignore_unready(&back.plan, &back.snapshot.overview);
        if let Some(failure) = back.roll_out(driver, &signed, &mut rollout)? {
            return Err(self.with_backup(
                remote,
                diagnosis::explain(remote, &failure, begin),
                &failure.unit,
                attempt,
            ));
        }
        if newer.is_empty() {
            driver.reporter.line(&format!("{application} runs revision {} again.", previous.number));
        } else {
            driver.reporter.console.note(&format!(
                "warning: the new version of {} stays, because it may have changed its data. \
                 To return to the old one, run `corediscover app -p {application} rollback`",
                newer.join(", ")
            ));
        }
        Ok(newer.is_empty())
    }
}
