//! Checks and applies a revision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::Topology;
use corediscover_catalog::schedule::cutovers::CutoverKind;
use corediscover_catalog::schedule::detail;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::volume_backups::SetName;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint;
use corediscover_scheduler::operations::sealing::Sealer;
use serde_json::json;

use super::adoption::Takeover;
use super::cutover::{self, OwnCutover};
use super::data::{self, DataCheck};
use super::driver::Driver;
use super::remote::Remote;
use super::stored_record::StoredRecord;
use super::submission::{self, Signed};
use super::{Reporter, UNCHANGED, backups, cleanup, diagnosis, refusal};
use crate::model::adoption::Adoption;
use crate::model::changes::Contents;
use crate::model::clashes;
use crate::model::data::{Claim, DataOptions, LeftBehind};
use crate::model::pinning::Survey;
use crate::model::plan::Plan;
use crate::model::record::{Outcome, Revision};
use crate::model::rollout::{Failure, Rollout};
use crate::model::running::Running;
use crate::model::snapshot::Snapshot;
use crate::model::summary::{ReplicaRow, label};
use crate::model::target::Target;
use crate::{relay, workstation};

pub(super) struct Request {
    /// The command, for the history.
    pub action: String,
    /// The git commit of the target; empty if there is none.
    pub commit: String,
    pub target: Target,
    pub runs_jobs: bool,
    /// See [`Survey::has_resolved_images`].
    pub has_resolved_images: bool,
    /// The services to change and to wait for; `None` for all.
    pub only: Option<BTreeSet<String>>,
    pub data: DataOptions,
    /// The attachments of the new versions, by service.
    pub contents: BTreeMap<String, Contents>,
    pub adoption: Option<Takeover>,
    pub timeout: Duration,
}

pub(super) struct Checked {
    pub request: Request,
    pub plan: Plan,
    /// The facts about data that the plan's table does not show.
    pub warnings: Vec<String>,
    pub claims: Vec<Claim>,
    /// The changes of each service, for the plan.
    pub differences: BTreeMap<String, Vec<String>>,
    /// The sets whose first backup must succeed, because their data exists already.
    pub unproven: Vec<SetName>,
    /// The application as it runs.
    pub before: Target,
    pub revision: Revision,
    pub snapshot: Snapshot,
}

impl Request {
    /// A request that changes all services, and runs no jobs.
    pub(super) fn new(action: String, target: Target, timeout: Duration) -> Self {
        Self {
            action,
            commit: String::new(),
            target,
            runs_jobs: false,
            has_resolved_images: false,
            only: None,
            data: DataOptions::default(),
            contents: BTreeMap::new(),
            adoption: None,
            timeout,
        }
    }

    fn adopted(&self) -> Option<&Adoption> {
        self.adoption.as_ref().map(|takeover| &takeover.adoption)
    }

    pub(super) fn plan(self, revision: Revision, snapshot: Snapshot) -> anyhow::Result<Checked> {
        let mut planned = revision.clone();
        if !self.runs_jobs || revision.outcome == Outcome::Succeeded {
            planned.finished_jobs = self.target.services.keys().cloned().collect();
        }
        let is_selected = |name: &str| self.only.as_ref().is_none_or(|only| only.contains(name));
        let plan = Plan::new(&self.target, &planned, &snapshot, &is_selected).map_err(refusal)?;
        Ok(Checked {
            request: self,
            plan,
            warnings: Vec::new(),
            claims: Vec::new(),
            differences: BTreeMap::new(),
            unproven: Vec::new(),
            before: Target::default(),
            revision,
            snapshot,
        })
    }

    pub(super) fn unchecked(self, snapshot: Snapshot) -> anyhow::Result<Checked> {
        self.plan(Revision::default(), snapshot)
    }

    pub(super) fn check(
        self,
        remote: &Remote<'_>,
        stored: &StoredRecord,
        snapshot: Snapshot,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Checked> {
        cutover::refuse_during_restore(&self.target.application, &snapshot.overview)?;
        let revision = stored.record.next(Revision {
            time: remote.process.timestamp().as_second(),
            action: self.action.clone(),
            user: workstation::operator(),
            commit: self.commit.clone(),
            services: self.target.states(),
            ..Revision::default()
        });
        let mut checked = self.plan(revision, snapshot)?;
        reporter.refuse(clashes::with_applications(&checked.request.target, &checked.snapshot))?;
        checked.place(remote)?;
        let Checked { request, plan, snapshot, warnings, claims, before, .. } = &mut checked;
        let (target, adoption) = (&request.target, request.adopted());
        reporter.refuse(clashes::with_other_writers(target, plan, snapshot))?;
        let check = DataCheck { remote, target, snapshot, options: &request.data, adoption };
        *claims = check.verify(plan, warnings)?;
        *before =
            Running::of(&target.application, snapshot).target(&target.application, &stored.record, snapshot);
        warnings.extend(LeftBehind::all(before, target, snapshot).iter().map(LeftBehind::warning));
        if !plan.changes_nothing() {
            reporter.refuse(check.check_volume_settings()?)?;
            let mut surroundings = remote.surroundings(&snapshot.overview)?;
            adoption.inspect(|adoption| surroundings.remove_adopted(target, adoption));
            reporter.refuse(clashes::with_surroundings(target, plan, snapshot, &surroundings))?;
        }
        Ok(checked)
    }
}

impl Checked {
    pub(super) fn application(&self) -> &str {
        &self.request.target.application
    }

    pub(super) fn place(&mut self, remote: &Remote<'_>) -> anyhow::Result<()> {
        let Self { request, plan, snapshot, warnings, .. } = self;
        let (target, adoption) = (&request.target, request.adopted());
        let images = plan.services.iter().filter(|(_, part)| part.starts_replicas());
        let images = Vec::from_iter(images.map(|(name, _)| &target.services[name].description.image));
        let survey = Survey {
            findings: DataCheck { remote, target, snapshot, options: &request.data, adoption }
                .search(plan, warnings)?,
            locations: remote.locations(&snapshot.overview, plan.resources(target), &images)?,
            adopted_node: adoption.map(|adoption| adoption.node.clone()),
            has_resolved_images: request.has_resolved_images,
        };
        plan.place(target, snapshot, &survey).map_err(refusal)
    }

    pub(super) fn sign(
        &self,
        remote: &Remote<'_>,
        sealer: &Sealer,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Signed> {
        let inactive = self.plan.inactive.iter().map(|wanted| (wanted, Phase::Inactive));
        let replicas =
            self.plan.wanted().filter(|wanted| !wanted.is_stored).map(|wanted| (wanted, Phase::Launched));
        let overview = &self.snapshot.overview;
        let amended =
            self.plan.amended.iter().map(|wanted| (wanted, overview.units[&wanted.unit.name].desired));
        Signed::new(remote, overview, inactive.chain(replicas).chain(amended), sealer, reporter.console)
    }

    /// The caller has printed the plan.
    pub(super) fn apply(
        mut self,
        remote: &Remote<'_>,
        stored: &mut StoredRecord,
        sealer: &Sealer,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let summary = self.summary(remote);
        let replicas = ReplicaRow::all(self.application(), &self.snapshot);
        let is_settled = self.plan.changes_nothing()
            && self.revision.outcome == Outcome::Succeeded
            && stored.record.lease.is_none()
            && !stored.is_corrected
            && self.claims.is_empty()
            && !self.snapshot.overview.cutovers.contains_key(self.application())
            && replicas
                .iter()
                .filter(|row| self.plan.services.contains_key(&row.service))
                .all(ReplicaRow::is_well);
        let mut error = None;
        if !is_settled {
            let signed = self.sign(remote, sealer, reporter).context(UNCHANGED)?;
            // An upload can take longer than a lease lasts without a renewal, and does not affect what runs.
            data::claim(remote, &self.snapshot, &self.claims, reporter).context(UNCHANGED)?;
            let interruption = remote.process.defer_signals()?;
            let result = stored.locked(remote, |stored| {
                self.execute_or_give_back(
                    &mut Driver { remote, stored, interruption: &*interruption, reporter },
                    &signed,
                )
            });
            if let Err(error) = &result
                && interruption.is_pending()
            {
                reporter.console.note(&hint::report(error));
            }
            interruption.deliver()?;
            error = result?;
            // The result is on record, and an error here would make the operator repeat a command that has succeeded.
            match remote.snapshot(self.application()) {
                Ok(snapshot) => {
                    self.snapshot = snapshot;
                    self.finish_sync(remote, reporter.console);
                }
                Err(cause) => {
                    let (outcome, cause) = (self.revision.outcome.word(), hint::causes(&cause));
                    reporter.console.note(&format!(
                        "warning: cannot read the state after revision {} ({outcome}): {cause}",
                        self.revision.number
                    ));
                    let document = json!({"application": self.application(), "revision": self.revision.number, "outcome": self.revision.outcome, "error": error});
                    reporter.result(&document, "")?;
                    return Ok(if error.is_some() { EXIT_FAILED } else { EXIT_SUCCESS });
                }
            }
        }
        if error.is_none() && self.request.runs_jobs {
            cleanup::sign_again(remote, self.application(), &self.snapshot, reporter.console)?;
            error = backups::deployment::take_first(remote, &self.unproven, reporter)?;
        }
        self.report(remote, &summary, is_settled, error.as_deref(), reporter)
    }

    /// After a failed adoption, Compose's containers run again. An interrupted one continues when it is repeated.
    fn execute_or_give_back(
        &mut self,
        driver: &mut Driver<'_, '_>,
        signed: &Signed,
    ) -> anyhow::Result<Option<String>> {
        let (remote, application) = (driver.remote, self.application().to_owned());
        let Some(takeover) = &self.request.adoption else {
            // An adoption may have been interrupted after its success.
            let leftover = cutover::removal(&application, &self.snapshot.overview);
            let error = self.execute(driver, signed)?;
            return remote
                .cluster
                .change(Vec::from_iter(leftover.filter(|_| error.is_none())))
                .map(|()| error);
        };
        let kind = CutoverKind::Adoption { node: takeover.adoption.node.clone() };
        let row =
            OwnCutover::begin(remote, &application, &self.snapshot.overview, kind).context(UNCHANGED)?;
        let result =
            takeover.stop_compose(driver, &self.snapshot).and_then(|()| self.execute(driver, signed));
        let Some(takeover) = &self.request.adoption else { return result };
        let resume = "to finish, repeat `corediscover deploy --adopt`. To return to Compose, run `corediscover app rm`, and \
                      see \"The way back\" in the manual";
        match &result {
            Ok(None) => {
                row.end(Vec::new())?;
                driver.reporter.console.note(&takeover.success_note());
            }
            Err(_) if driver.interruption.is_pending() => {
                driver
                    .reporter
                    .console
                    .note(&format!("warning: Compose's containers are stopped\nhint: {resume}"));
            }
            _ => {
                if let Err(error) =
                    takeover.give_back(driver, self.request.timeout).and_then(|()| row.end(Vec::new()))
                {
                    let cause = hint::causes(&error);
                    driver.reporter.console.note(&format!(
                        "warning: the return to Compose is incomplete: {cause}\nhint: {resume}"
                    ));
                }
            }
        }
        result
    }

    /// Returns the cause of a failure that has been reported.
    fn execute(&mut self, driver: &mut Driver<'_, '_>, signed: &Signed) -> anyhow::Result<Option<String>> {
        let remote = driver.remote;
        let begin = remote.process.timestamp().as_second();
        // A revision that has succeeded before is only being repaired, so there is nothing to undo.
        let is_repair = self.revision.outcome == Outcome::Succeeded;
        let previous = driver.stored.record.current().filter(|_| !is_repair).cloned();
        let mut rollout = self.rollout();
        let last = driver.stored.record.revisions.last();
        // A repair and a continued command are responsible for the replicas that they find.
        if !self.plan.changes_nothing()
            && !is_repair
            && last.is_some_and(|last| {
                last.outcome != Outcome::Unfinished && last.number != self.revision.number
            })
        {
            rollout.ignore_unready(&self.plan, &self.snapshot.overview);
        }
        if let Some(previous) = &previous {
            // A command without changes is meant to make all services healthy, and a later revision may have broken one.
            if !self.plan.changes_nothing() {
                let since = driver.stored.record.revisions.iter().filter(|one| one.number >= previous.number);
                rollout.tolerate_unchanged(&self.plan, &self.request.target, &since.collect::<Vec<_>>());
            }
            if self.request.runs_jobs {
                rollout.monitor_updates(&self.plan, &self.request.target, previous);
            }
        }
        let origin = self.origin(remote, &driver.stored.record, previous)?;
        let mut services =
            [&self.request.target, &self.before].into_iter().flat_map(|one| one.services.values());
        driver.stored.record.has_settings = services.any(|service| {
            service.description.backup.is_some() || service.description.login_digest.is_some()
        });
        driver.stored.record.store(self.revision.clone());
        driver.stored.save(remote)?;
        let failure = self.roll_out(driver, signed, &mut rollout)?;
        let reason = failure
            .as_ref()
            .map(|failure| format!("{}: {}", label(&failure.unit), detail::cause(&failure.reason)));
        self.revision = driver.stored.record.revisions.last().cloned().unwrap_or_default();
        if let Some(failure) = &failure {
            driver.reporter.console.note(&hint::report(&diagnosis::explain(remote, failure, begin)));
            if is_repair {
                return Ok(reason);
            }
            (self.revision.outcome, self.revision.reason) =
                (Outcome::Failed, reason.clone().unwrap_or_default());
            driver.stored.record.store(self.revision.clone());
            driver.stored.save(remote)?;
            if self.undo(driver, origin.as_ref(), &rollout, failure).context("the rollback has failed too")? {
                self.revision.outcome = Outcome::RolledBack;
            }
        } else {
            self.revision.outcome = Outcome::Succeeded;
        }
        driver.stored.record.store(self.revision.clone());
        driver.stored.save(remote)?;
        let pruned =
            cleanup::prune(remote, self.application(), &driver.stored.record, driver.reporter.console);
        if let Err(error) = pruned.and_then(|()| self.release_left_behind(remote)) {
            driver
                .reporter
                .console
                .note(&format!("warning: cannot remove old versions: {}", hint::causes(&error)));
        }
        Ok(reason)
    }

    /// Lets the operator delete the volumes that no service mounts any more.
    fn release_left_behind(&self, remote: &Remote<'_>) -> anyhow::Result<()> {
        let left = LeftBehind::all(&self.before, &self.request.target, &self.snapshot);
        if left.is_empty() || self.revision.outcome != Outcome::Succeeded {
            return Ok(());
        }
        let anchored = self.snapshot.anchors(self.application()).flat_map(|(_, anchor)| anchor.written(""));
        let kept = anchored.filter(|store| left.iter().all(|one| one.store != *store)).collect();
        data::release(remote, self.application(), &self.snapshot, &kept)
    }

    pub(super) fn rollout(&self) -> Rollout {
        Rollout::new(&self.plan, &self.request.target, &self.snapshot, self.request.timeout)
    }

    pub(super) fn roll_out(
        &self,
        driver: &mut Driver<'_, '_>,
        signed: &Signed,
        rollout: &mut Rollout,
    ) -> anyhow::Result<Option<Failure>> {
        let Self { request: Request { target, .. }, plan, snapshot, .. } = self;
        let topology: Topology = driver.remote.get("/v1/network/topology", &[])?;
        for network in target.networks().into_iter().filter(|name| !topology.networks.contains_key(*name)) {
            let request =
                relay::Request::Put { path: format!("/v1/network/networks/{network}"), body: String::new() };
            let response = driver.remote.request(&request)?;
            anyhow::ensure!(response.status == 200, "cannot create the network {network}: {}", response.body);
        }
        submission::update_anchors(driver.remote, &target.application, snapshot)?;
        signed.store(driver.remote, &snapshot.overview, &plan.inactive)?;
        signed.store(driver.remote, &snapshot.overview, &plan.amended)?;
        driver.run(rollout, signed)
    }
}
