//! Returns to the previous revision after a failure.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::detail::PULL_FAILED;
use corediscover_scheduler::operations::sealing::Sealer;

use super::driver::Driver;
use super::revision::{Checked, Request};
use super::submission::{self, Signed};
use super::{diagnosis, refusal};
use crate::model::plan::{Action, Wanted};
use crate::model::record::Revision;
use crate::model::rollout::{Failure, Rollout};
use crate::model::target::Target;

impl Checked {
    /// The services with data whose new version may have run.
    fn kept(&self, rollout: &Rollout, failure: &Failure) -> BTreeSet<String> {
        let has_run = |wanted: &Wanted| {
            let name = &wanted.unit.name;
            !wanted.is_stored
                && rollout.has_launched(name)
                && !(*name == failure.unit && failure.reason.contains(PULL_FAILED))
        };
        let changed = self.plan.services.iter().filter(|(name, part)| {
            matches!(part.action, Action::Create | Action::Update)
                && self.request.target.services[*name].description.keeps_data()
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
        previous: Option<&Revision>,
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
        let Some(previous) = previous else {
            let note = format!(
                "note: there is no earlier revision, so the services stay for inspection. `corediscover app -p {application} rm` removes them"
            );
            driver.reporter.console.note(&note);
            return Ok(false);
        };
        let (snapshot, kept) = (remote.snapshot(application)?, self.kept(failed, failure));
        let before = Target::of_revision(application, previous, &snapshot)
            .map_err(refusal)?
            .with_pinned_as_they_run(&self.snapshot);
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
            return Err(diagnosis::explain(remote, &failure, begin));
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
