//! Prints a revision's plan, its warnings and its result.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::acme::HostName;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use serde::Serialize;

use super::containers::{self, Placed};
use super::remote::Remote;
use super::revision::Checked;
use super::{Reporter, https};
use crate::model::changes::Contents;
use crate::model::data::{ChangedFile, FirstContent};
use crate::model::exposure::Exposure;
use crate::model::machine_call::Call;
use crate::model::plan_summary::PlanSummary;
use crate::model::record::Outcome;
use crate::model::schemes::Schemes;
use crate::model::stopping::stopped_services;
use crate::model::summary::ReplicaRow;

/// The JSON of a deployment that has been applied.
#[derive(Serialize)]
struct Document<'a> {
    application: &'a str,
    revision: u64,
    outcome: Outcome,
    error: Option<&'a str>,
    https: BTreeSet<HostName>,
    #[serde(flatten)]
    summary: &'a PlanSummary,
    replicas: Vec<ReplicaRow>,
}

impl Checked {
    pub(super) fn summary(&self, remote: &Remote<'_>) -> PlanSummary {
        let mut summary = PlanSummary::new(&self.plan, &self.request.target, &self.differences, &self.claims);
        if self.has_routes() {
            let endpoints = summary.plan.iter_mut().flat_map(|row| &mut row.endpoints);
            https::schemes(remote).after_deployment().correct(endpoints);
        }
        summary
    }

    fn has_routes(&self) -> bool {
        let mut exposures =
            self.request.target.services.values().flat_map(|service| &service.description.exposures);
        exposures.any(|exposure| matches!(exposure, Exposure::Route { .. }))
    }

    /// The contents of the running versions of some services, by service. Only a machine may read them.
    pub(super) fn installed_contents(
        &self,
        remote: &Remote<'_>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, Contents> {
        let mut services = BTreeMap::new();
        for (name, _) in
            self.snapshot.replicas(self.application()).filter(|(name, _)| is_wanted(name.service))
        {
            if self.snapshot.version_of(&name)
                == self.before.services.get(name.service).map(|old| old.state.version.clone())
            {
                services.insert(name.unit(), name.service);
            }
        }
        let mut contents = BTreeMap::new();
        for Placed { host, mut units, .. } in containers::placed(remote, self.application(), &self.snapshot) {
            units.retain(|unit| services.get(unit).is_some_and(|service| !contents.contains_key(*service)));
            // The plan works without these details.
            if !units.is_empty()
                && let Ok(reply) = host.call(&Call::ReadContents { units }, &[])
            {
                let known = reply
                    .contents
                    .into_iter()
                    .filter_map(|(unit, found)| Some(((*services.get(&unit)?).to_owned(), found)));
                contents.extend(known);
            }
        }
        contents
    }

    /// Prints the facts about data and machines that the plan's tables do not show.
    pub(super) fn warn(&self, remote: &Remote<'_>, reporter: &mut Reporter<'_>) {
        self.warnings.iter().chain(&self.plan.warnings).for_each(|warning| reporter.console.note(warning));
        for (service, problem) in &self.plan.unavailable {
            reporter.console.note(&format!(
                "warning: {service} is left as it is: {}\nhint: {}",
                problem.reason, problem.fix
            ));
        }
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

    /// `error` is the cause of a failure that has been reported.
    pub(super) fn report(
        &self,
        remote: &Remote<'_>,
        summary: &PlanSummary,
        is_settled: bool,
        error: Option<&str>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        self.warn_about_proxies(remote, reporter);
        let https = if error.is_none() {
            https::secure(remote, &self.request.target, reporter)
        } else {
            BTreeSet::new()
        };
        let schemes = if self.has_routes() { https::schemes(remote) } else { Schemes::default() };
        let endpoints = self.endpoints(remote, &schemes).concat();
        let (application, revision) = (self.application(), self.revision.number);
        let mut replicas = ReplicaRow::all(application, &self.snapshot);
        schemes.correct(replicas.iter_mut().flat_map(|row| &mut row.endpoints));
        for service in stopped_services(application, &self.snapshot) {
            reporter.console.note(&format!(
                "note: {service} stays stopped. `corediscover app start {service}` starts it"
            ));
        }
        let troubles: Vec<String> = replicas.iter().filter_map(|row| row.trouble(application)).collect();
        troubles.iter().filter(|_| error.is_none()).for_each(|trouble| reporter.console.note(trouble));
        let state = match troubles[..] {
            [] if is_settled => "up to date",
            [] => "healthy",
            _ => "not fully healthy",
        };
        let text = format!("{application} is {state}, at revision {revision}.\n{endpoints}");
        let has_failed_repair = error.is_some() && self.revision.outcome == Outcome::Succeeded;
        let outcome = if has_failed_repair { Outcome::Failed } else { self.revision.outcome };
        let document = Document { application, revision, outcome, error, https, summary, replicas };
        reporter.result(&document, if error.is_some() { "" } else { &text })?;
        Ok(if error.is_some() { EXIT_FAILED } else { EXIT_SUCCESS })
    }

    fn warn_about_proxies(&self, remote: &Remote<'_>, reporter: &mut Reporter<'_>) {
        let services = self.request.target.services.values();
        if services.flat_map(|service| &service.description.exposures).all(Exposure::is_host) {
            return;
        }
        // The state of each proxy is that from before the adoption.
        let adopted = self.request.adoption.as_ref().map(|takeover| &takeover.adoption.node);
        for (node, machine) in remote.nodes(&self.snapshot.overview) {
            if machine.runs_proxy() == Some(false) && adopted != Some(&node) {
                reporter.console.note(&format!(
                    "warning: the proxy is not running on {node}, so the routes and ports do not work there. \
                     Run `corediscover fleet doctor`"
                ));
            }
        }
    }

    /// One line for each URL and port.
    fn endpoints(&self, remote: &Remote<'_>, schemes: &Schemes) -> Vec<String> {
        let address =
            remote.nodes(&self.snapshot.overview).values().next().map_or_default(|machine| machine.ip());
        let host = &if address.contains(':') { format!("[{address}]") } else { address };
        let lines = self.revision.services.iter().flat_map(|(name, state)| {
            let mut endpoints = state.endpoints.clone();
            schemes.correct(endpoints.iter_mut());
            endpoints
                .into_iter()
                .map(move |endpoint| format!("  {name}: {}\n", endpoint.replace("ANY-MACHINE", host)))
        });
        lines.collect()
    }
}
