//! Checks and applies a revision, and returns to the previous one if it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::Topology;
use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::detail::{self, PULL_FAILED};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint;
use corediscover_scheduler::operations::sealing::Sealer;
use serde_json::json;

use super::driver::Driver;
use super::ledger::Ledger;
use super::remote::Remote;
use super::submission::{self, Signed};
use super::{Reporter, UNCHANGED, cleanup, diagnosis, https, refusal};
use crate::model::clashes;
use crate::model::exposure::Exposure;
use crate::model::plan::{Action, Plan, Wanted};
use crate::model::record::{Outcome, Revision};
use crate::model::rollout::{Failure, Rollout};
use crate::model::snapshot::Snapshot;
use crate::model::summary::{PlanRow, ReplicaRow, label};
use crate::model::target::Target;
use crate::relay;

pub(super) struct Request {
    /// The command, for the history.
    pub action: String,
    pub target: Target,
    pub runs_jobs: bool,
    /// The services to change and to wait for; `None` for all.
    pub only: Option<BTreeSet<String>>,
    pub timeout: Duration,
}

pub(super) struct Checked {
    pub request: Request,
    pub plan: Plan,
    /// The facts about data that the plan's table does not show.
    pub warnings: Vec<String>,
    revision: Revision,
    snapshot: Snapshot,
}

impl Request {
    fn plan(self, revision: Revision, snapshot: Snapshot) -> anyhow::Result<Checked> {
        let mut planned = revision.clone();
        if !self.runs_jobs || revision.outcome == Outcome::Succeeded {
            planned.finished_jobs = self.target.services.keys().cloned().collect();
        }
        let is_selected = |name: &str| self.only.as_ref().is_none_or(|only| only.contains(name));
        let plan = Plan::new(&self.target, &planned, &snapshot, &is_selected).map_err(refusal)?;
        Ok(Checked { request: self, plan, warnings: Vec::new(), revision, snapshot })
    }

    pub(super) fn unchecked(self, snapshot: Snapshot) -> anyhow::Result<Checked> {
        self.plan(Revision::default(), snapshot)
    }

    pub(super) fn check(
        self,
        remote: &Remote<'_>,
        ledger: &Ledger,
        snapshot: Snapshot,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Checked> {
        let revision =
            ledger.record.next(&self.action, self.target.states(), remote.process.timestamp().as_second());
        let mut checked = self.plan(revision, snapshot)?;
        reporter.refuse(clashes::with_applications(&checked.request.target, &checked.snapshot))?;
        checked.place(remote)?;
        let Checked { request: Self { target, .. }, plan, snapshot, .. } = &checked;
        if !plan.changes_nothing() {
            reporter.refuse(clashes::with_surroundings(
                target,
                plan,
                snapshot,
                &remote.surroundings(&snapshot.overview)?,
            ))?;
        }
        Ok(checked)
    }
}

impl Checked {
    fn application(&self) -> &str {
        &self.request.target.application
    }

    fn place(&mut self, remote: &Remote<'_>) -> anyhow::Result<()> {
        let Self { request: Request { target, .. }, plan, snapshot, warnings, .. } = self;
        let (overview, stores) = (&snapshot.overview, plan.unrecorded_stores(target, snapshot));
        let findings = remote.find_stores(overview, &target.application, &stores)?;
        plan.place(target, snapshot, &findings).map_err(refusal)?;
        let asked = remote.nodes(overview);
        for node in overview
            .machines
            .keys()
            .filter(|node| !stores.is_empty() && asked.iter().all(|(other, _)| other != *node))
        {
            warnings.push(format!(
                "WARNING: {node} cannot be asked whether it already has the data of a new volume"
            ));
        }
        for (store, holders) in findings {
            let nodes = holders.into_keys().collect::<Vec<_>>().join(", ");
            warnings.push(format!("note: {store} already exists on {nodes}"));
        }
        let abandoned = target.abandoned(snapshot).into_iter();
        warnings
            .extend(abandoned.map(|store| {
                format!("WARNING: no service mounts {store} any more. It stays on its machine")
            }));
        Ok(())
    }

    fn sign(
        &self,
        remote: &Remote<'_>,
        sealer: &Sealer,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Signed> {
        let inactive = self.plan.inactive.iter().map(|wanted| (wanted, Phase::Inactive));
        let replicas =
            self.plan.wanted().filter(|wanted| !wanted.is_stored).map(|wanted| (wanted, Phase::Launched));
        Signed::new(remote, &self.snapshot.overview, inactive.chain(replicas), sealer, reporter.console)
    }

    pub(super) fn apply(
        mut self,
        remote: &Remote<'_>,
        ledger: &mut Ledger,
        sealer: &Sealer,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let rows = PlanRow::all(&self.plan, &self.request.target);
        reporter.line(&PlanRow::table(&rows));
        let replicas = ReplicaRow::all(self.application(), &self.snapshot);
        let is_settled = self.plan.changes_nothing()
            && self.revision.outcome == Outcome::Succeeded
            && ledger.record.lease.is_none()
            && replicas.iter().all(|row| row.state == "healthy");
        let mut error = None;
        if !is_settled {
            let signed = self.sign(remote, sealer, reporter).context(UNCHANGED)?;
            let interruption = remote.process.defer_signals()?;
            let result = ledger.locked(remote, |ledger| {
                self.execute(&mut Driver { remote, ledger, interruption: &*interruption, reporter }, &signed)
            });
            if let Err(error) = &result
                && interruption.is_pending()
            {
                reporter.console.note(&hint::report(error));
            }
            interruption.deliver()?;
            error = result?;
            self.snapshot = remote.snapshot(self.application())?;
        }
        if error.is_none() && self.request.runs_jobs {
            cleanup::sign_again(remote, self.application(), &self.snapshot, reporter.console)?;
        }
        self.warn_about_proxies(remote, reporter);
        let secured = if error.is_none() {
            https::secure(remote, &self.request.target, reporter)
        } else {
            BTreeSet::new()
        };
        let mut endpoints = self.endpoints(remote).concat();
        for name in &secured {
            endpoints = endpoints.replace(&format!("http://{name}/"), &format!("https://{name}/"));
        }
        let (application, number) = (self.application(), self.revision.number);
        let state = if is_settled { "up to date" } else { "healthy" };
        let text = format!("{application} is {state}, at revision {number}.\n{endpoints}");
        let has_failed_repair = error.is_some() && self.revision.outcome == Outcome::Succeeded;
        let document = json!({
            "application": application,
            "revision": number,
            "outcome": if has_failed_repair { Outcome::Failed } else { self.revision.outcome },
            "error": error,
            "https": secured,
            "plan": rows,
            "replicas": ReplicaRow::all(application, &self.snapshot),
        });
        reporter.result(&document, if error.is_some() { "" } else { &text })?;
        Ok(if error.is_some() { EXIT_FAILED } else { EXIT_SUCCESS })
    }

    fn warn_about_proxies(&self, remote: &Remote<'_>, reporter: &mut Reporter<'_>) {
        let services = self.request.target.services.values();
        if services.flat_map(|service| &service.description.exposures).all(Exposure::is_host) {
            return;
        }
        for (node, machine) in remote.nodes(&self.snapshot.overview) {
            if machine.runs_proxy() == Some(false) {
                reporter.console.note(&format!(
                    "WARNING: the proxy is not running on {node}, so the routes and ports do not work there. \
                     Run `corediscover doctor` on that machine"
                ));
            }
        }
    }

    /// One line for each URL and port.
    fn endpoints(&self, remote: &Remote<'_>) -> Vec<String> {
        let address = remote
            .nodes(&self.snapshot.overview)
            .first()
            .map(|(_, machine)| machine.ip())
            .unwrap_or_default();
        let host = &if address.contains(':') { format!("[{address}]") } else { address };
        let lines = self.revision.services.iter().flat_map(|(name, state)| {
            state
                .endpoints
                .iter()
                .map(move |endpoint| format!("  {name}: {}\n", endpoint.replace("ANY-MACHINE", host)))
        });
        lines.collect()
    }

    /// Returns the cause of a failure that has been reported.
    fn execute(&mut self, driver: &mut Driver<'_, '_>, signed: &Signed) -> anyhow::Result<Option<String>> {
        let remote = driver.remote;
        let begin = remote.process.timestamp().as_second();
        // A revision that has succeeded before is only being repaired, so there is nothing to undo.
        let is_repair = self.revision.outcome == Outcome::Succeeded;
        let previous = driver.ledger.record.current().filter(|_| !is_repair).cloned();
        driver.ledger.record.store(self.revision.clone());
        driver.ledger.save(remote)?;
        let (rollout, failure) = self.roll_out(driver, signed)?;
        let reason = failure
            .as_ref()
            .map(|failure| format!("{}: {}", label(&failure.unit), detail::cause(&failure.reason)));
        self.revision = driver.ledger.record.revisions.last().cloned().unwrap_or_default();
        if let Some(failure) = &failure {
            driver.reporter.console.note(&hint::report(&diagnosis::explain(remote, failure, begin)));
            if is_repair {
                return Ok(reason);
            }
            (self.revision.outcome, self.revision.reason) =
                (Outcome::Failed, reason.clone().unwrap_or_default());
            driver.ledger.record.store(self.revision.clone());
            driver.ledger.save(remote)?;
            if self
                .undo(driver, previous.as_ref(), &rollout, failure)
                .context("the rollback has failed too")?
            {
                self.revision.outcome = Outcome::RolledBack;
            }
        } else {
            self.revision.outcome = Outcome::Succeeded;
        }
        driver.ledger.record.store(self.revision.clone());
        driver.ledger.save(remote)?;
        if let Err(error) =
            cleanup::prune(remote, self.application(), &driver.ledger.record, driver.reporter.console)
        {
            driver
                .reporter
                .console
                .note(&format!("WARNING: cannot remove old versions: {}", hint::causes(&error)));
        }
        Ok(reason)
    }

    fn roll_out(
        &self,
        driver: &mut Driver<'_, '_>,
        signed: &Signed,
    ) -> anyhow::Result<(Rollout, Option<Failure>)> {
        let Self { request: Request { target, timeout, .. }, plan, snapshot, .. } = self;
        let topology: Topology = driver.remote.get("/v1/network/topology", &[])?;
        for network in target.networks().into_iter().filter(|name| !topology.networks.contains_key(*name)) {
            let request =
                relay::Request::Put { path: format!("/v1/network/networks/{network}"), body: String::new() };
            let response = driver.remote.request(&request)?;
            anyhow::ensure!(response.status == 200, "cannot create the network {network}: {}", response.body);
        }
        submission::update_anchors(driver.remote, &target.application, snapshot)?;
        signed.store(driver.remote, &snapshot.overview, &plan.inactive)?;
        let mut rollout = Rollout::new(plan, target, snapshot, *timeout);
        let failure = driver.run(&mut rollout, signed)?;
        Ok((rollout, failure))
    }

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
    fn undo(
        &self,
        driver: &mut Driver<'_, '_>,
        previous: Option<&Revision>,
        rollout: &Rollout,
        failure: &Failure,
    ) -> anyhow::Result<bool> {
        let (remote, application) = (driver.remote, self.application());
        let is_job = UnitName::parse(&failure.unit).is_some_and(|name| name.instance.starts_with(JOB_PREFIX));
        if is_job && failure.is_timeout {
            driver.reporter.console.note(
                "note: the job keeps running, and nothing is rolled back. Repeat the command to wait for it",
            );
            return Ok(false);
        }
        self.end_jobs(driver)?;
        let Some(previous) = previous else {
            let note = format!(
                "note: there is no earlier revision, so the services stay for inspection. `corediscover app rm {application}` removes them"
            );
            driver.reporter.console.note(&note);
            return Ok(false);
        };
        let (snapshot, kept) = (remote.snapshot(application)?, self.kept(rollout, failure));
        let before = Target::of_revision(application, previous, &snapshot)
            .map_err(refusal)?
            .with_pinned_as_they_run(&self.snapshot);
        let target = before.fallback(&self.request.target, &kept);
        // An interrupted command may have changed further services.
        let differs = |name: &&String| previous.services.get(*name) != self.revision.services.get(*name);
        let names = self.plan.services.keys().filter(differs).chain(&rollout.touched);
        let only = names
            .filter(|name| !kept.contains(*name) && self.plan.services[*name].action != Action::Run)
            .cloned()
            .collect();
        driver.reporter.line(&format!("rolling back to revision {}", previous.number));
        let request = Request {
            action: String::new(),
            target,
            runs_jobs: false,
            only: Some(only),
            timeout: self.request.timeout,
        };
        let mut back = request.plan(previous.clone(), snapshot)?;
        back.plan.services.retain(|_, part| part.action != Action::Keep);
        back.place(remote)?;
        let (signed, begin) =
            (back.sign(remote, &Sealer::default(), driver.reporter)?, remote.process.timestamp().as_second());
        if let (_, Some(failure)) = back.roll_out(driver, &signed)? {
            return Err(diagnosis::explain(remote, &failure, begin));
        }
        if kept.is_empty() {
            driver.reporter.line(&format!("{application} runs revision {} again.", previous.number));
        } else {
            driver.reporter.console.note(&format!(
                "WARNING: the new version of {} stays, because it may have changed its data. \
                 To return to the old one, run `corediscover app -p {application} rollback`",
                kept.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            ));
        }
        Ok(kept.is_empty())
    }
}
