//! Checks and applies a revision.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::Topology;

use corediscover_catalog::schedule::detail;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint;
use corediscover_scheduler::operations::sealing::Sealer;
use serde_json::json;

use super::data::{self, DataCheck};
use super::driver::Driver;
use super::ledger::Ledger;
use super::remote::Remote;
use super::submission::{self, Signed};
use super::{Reporter, UNCHANGED, cleanup, containers, diagnosis, https, refusal};
use crate::model::clashes;
use crate::model::data::{ChangedFile, Claim, DataOptions, FirstContent, LeftBehind};
use crate::model::exposure::Exposure;
use crate::model::plan::Plan;
use crate::model::record::{Outcome, Revision};
use crate::model::rollout::{Failure, Rollout};
use crate::model::running::Running;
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
    pub data: DataOptions,
    pub timeout: Duration,
}

pub(super) struct Checked {
    pub request: Request,
    pub plan: Plan,
    /// The facts about data that the plan's table does not show.
    pub warnings: Vec<String>,
    pub claims: Vec<Claim>,
    /// The application as it runs.
    pub before: Target,
    pub revision: Revision,
    pub snapshot: Snapshot,
}

impl Request {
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
        ledger: &Ledger,
        snapshot: Snapshot,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Checked> {
        let revision =
            ledger.record.next(&self.action, self.target.states(), remote.process.timestamp().as_second());
        let mut checked = self.plan(revision, snapshot)?;
        reporter.refuse(clashes::with_applications(&checked.request.target, &checked.snapshot))?;
        checked.place(remote)?;
        let Checked { request: Self { target, data, .. }, plan, snapshot, warnings, claims, before, .. } =
            &mut checked;
        reporter.refuse(clashes::with_other_writers(target, plan, snapshot))?;
        let check = DataCheck { remote, target, snapshot, options: data };
        *claims = check.verify(plan, warnings)?;
        *before =
            Running::of(&target.application, snapshot).target(&target.application, &ledger.record, snapshot);
        warnings.extend(LeftBehind::all(before, target, snapshot).iter().map(LeftBehind::warning));
        if !plan.changes_nothing() {
            reporter.refuse(check.check_volume_settings()?)?;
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
    pub(super) fn application(&self) -> &str {
        &self.request.target.application
    }

    pub(super) fn place(&mut self, remote: &Remote<'_>) -> anyhow::Result<()> {
        let Self { request: Request { target, data, .. }, plan, snapshot, warnings, .. } = self;
        let findings = DataCheck { remote, target, snapshot, options: data }.search(plan, warnings)?;
        plan.place(target, snapshot, &findings).map_err(refusal)
    }

    /// Prints the facts about data that the plan's table does not show.
    pub(super) fn warn(&self, remote: &Remote<'_>, reporter: &mut Reporter<'_>) {
        self.warnings.iter().for_each(|warning| reporter.console.note(warning));
        let is_replaced = |unit: &String| {
            self.plan.services.values().any(|part| part.obsolete.contains(unit))
                || self.plan.wanted().any(|wanted| !wanted.is_stored && wanted.unit.name == *unit)
        };
        let is_inherited = |file: &ChangedFile| {
            let mut contents = self.claims.iter().filter_map(|claim| claim.first_content.as_ref());
            contents.any(|content| matches!(content, FirstContent::Changed(other) if other == file))
        };
        if self.snapshot.replicas(self.application()).any(|(name, _)| is_replaced(&name.unit())) {
            let is_affected = |file: &ChangedFile| is_replaced(&file.unit) && !is_inherited(file);
            containers::warn_about_changed_files(
                remote,
                self.application(),
                &self.snapshot,
                is_affected,
                reporter.console,
            );
        }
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
            && !ledger.is_corrected
            && self.claims.is_empty()
            && replicas.iter().all(ReplicaRow::is_well);
        let mut error = None;
        if !is_settled {
            let signed = self.sign(remote, sealer, reporter).context(UNCHANGED)?;
            // An upload can take longer than a lease lasts without a renewal, and does not affect what runs.
            data::claim(remote, &self.snapshot, &self.claims, reporter).context(UNCHANGED)?;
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
            // The result is on record, and an error here would make the operator repeat a command that has succeeded.
            match remote.snapshot(self.application()) {
                Ok(snapshot) => self.snapshot = snapshot,
                Err(cause) => {
                    let (outcome, cause) = (self.revision.outcome.word(), hint::causes(&cause));
                    reporter.console.note(&format!(
                        "WARNING: cannot read the state after revision {} ({outcome}): {cause}",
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
        }
        self.warn_about_proxies(remote, reporter);
        self.report(remote, &rows, is_settled, error.as_deref(), reporter)
    }

    fn report(
        &self,
        remote: &Remote<'_>,
        rows: &[PlanRow],
        is_settled: bool,
        error: Option<&str>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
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
        let replicas = ReplicaRow::all(application, &self.snapshot);
        let troubles: Vec<String> = replicas.iter().filter_map(|row| row.trouble(application)).collect();
        troubles.iter().filter(|_| error.is_none()).for_each(|trouble| reporter.console.note(trouble));
        let state = match troubles[..] {
            [] if is_settled => "up to date",
            [] => "healthy",
            _ => "not fully healthy",
        };
        let text = format!("{application} is {state}, at revision {number}.\n{endpoints}");
        let has_failed_repair = error.is_some() && self.revision.outcome == Outcome::Succeeded;
        let document = json!({
            "application": application,
            "revision": number,
            "outcome": if has_failed_repair { Outcome::Failed } else { self.revision.outcome },
            "error": error,
            "https": secured,
            "plan": rows,
            "replicas": replicas,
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
        let mut rollout = self.rollout();
        let last = driver.ledger.record.revisions.last();
        // A repair and a continued command are responsible for the replicas that they find.
        if !self.plan.changes_nothing()
            && !is_repair
            && last.is_some_and(|last| {
                last.outcome != Outcome::Unfinished && last.number != self.revision.number
            })
        {
            rollout.ignore_unready(&self.plan, &self.snapshot.overview);
        }
        if let Some(previous) = previous.as_ref().filter(|_| self.request.runs_jobs) {
            rollout.monitor_updates(&self.plan, &self.request.target, previous);
        }
        driver.ledger.record.store(self.revision.clone());
        driver.ledger.save(remote)?;
        let failure = self.roll_out(driver, signed, &mut rollout)?;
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
        let pruned =
            cleanup::prune(remote, self.application(), &driver.ledger.record, driver.reporter.console);
        if let Err(error) = pruned.and_then(|()| self.release_left_behind(remote)) {
            driver
                .reporter
                .console
                .note(&format!("WARNING: cannot remove old versions: {}", hint::causes(&error)));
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
        driver.run(rollout, signed)
    }
}
