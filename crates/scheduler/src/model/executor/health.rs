//! Derives the reported state of each unit from systemd and from the checks of its services.
//!
//! A unit that systemd keeps restarting counts as failed until it has been active for three seconds, or for
//! 30 s after a relapse. A service that exits successfully after those three seconds also counts as failed
//! unless it has `Type=oneshot`, because it looks like a stopped daemon.

use std::collections::BTreeMap;

use corediscover_base::unit_file::unit_options;
use corediscover_catalog::schedule::detail::{
    FINISHED, NO_IMAGE, NOT_REGISTERED, NOT_RUNNING, NOT_STARTED, PULL_FAILED, PULLING, STARTING, STOPPING,
    with_log,
};
use corediscover_catalog::schedule::messages::{Health, UnitState};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::services::LocalService;

use super::{Entry, Executor, Inputs, Observed};

const EXITED: &str = "it has exited, and systemd restarts it";
pub(super) const ENDED_AT_ONCE: &str = "it has ended at once, so its service is not available";
/// The causes for a service that has exited with status 0. Commands compare with these strings, so they must not change.
pub const CLEAN_EXITS: [&str; 3] = [EXITED, ENDED_AT_ONCE, NOT_RUNNING];
const DETACHED: &str =
    "its container runs detached, so systemd considers the unit finished: remove -d from ExecStart=";
/// Keeps the report of a full machine within the size limit of a request.
const DETAIL_BYTES_MAX: usize = 400;
/// The total length of a unit's service names in the report. An image chooses those names, and a report over the size
/// limit would end the machine's lease.
const SERVICE_NAMES_BYTES_MAX: usize = 1024;

impl Entry {
    pub(super) fn observe(&mut self, observed: &Observed, inputs: &Inputs<'_>) {
        let now = inputs.now;
        self.is_changing = false;
        self.observe_job(observed);
        // A unit whose requirement has failed looks like one that has finished, and `Restart=` does not apply to it.
        if !observed.has_job
            && std::mem::take(&mut self.is_starting)
            && observed.active == "inactive"
            && let Some(other) = self
                .bound_to
                .iter()
                .find(|other| inputs.systemd.get(*other).is_some_and(Observed::has_failed))
        {
            (self.installed.started, self.start_error) =
                (false, Some((format!("it requires {other}, which has failed"), now)));
        }
        // Without `Restart=`, systemd would not try again when the data is back.
        if let Some(cause) = self.data_obstacle().filter(|_| self.installed.started && observed.is_down()) {
            (self.installed.started, self.start_error) = (false, Some((cause, now)));
        }
        self.track_runs(observed, now);
    }

    pub(super) fn exit_cause(&self, observed: &Observed) -> String {
        if let Some(cause) = self.data_obstacle().or_else(|| self.container_exit_cause()) {
            return cause;
        }
        let is_service = self.installed.assignment.unit.name.rsplit('.').next() == Some("service");
        let cause = match (observed.active.as_str(), observed.result.as_str()) {
            _ if self.detaches => DETACHED,
            ("inactive", _) if is_service && self.installed.is_first_attempt => self.early_end_cause(),
            ("inactive", _) if is_service => NOT_RUNNING,
            ("inactive", _) => "systemd did not start it, or has stopped it",
            (_, "success") => EXITED,
            (_, "resources") if is_service => {
                "systemd cannot prepare its process, as with a missing EnvironmentFile="
            }
            (_, result) => return format!("it exited with the result `{result}`"),
        };
        cause.to_owned()
    }

    fn early_end_cause(&self) -> &'static str {
        let options = unit_options(&self.installed.assignment.unit.text);
        let has_condition =
            options.iter().any(|option| option.key.starts_with("Condition") || option.key == "ExecCondition");
        if has_condition || !self.matcher.expects_service { FINISHED } else { ENDED_AT_ONCE }
    }

    fn health(
        &self,
        observed: &Observed,
        services: &[&LocalService],
        inputs: &Inputs<'_>,
    ) -> (Health, String) {
        let pending = |detail: &str| (Health::Pending, detail.to_owned());
        let ready = (Health::Ready, String::new());
        if self.stage.is_some() {
            return pending(STOPPING);
        }
        if let Some((error, _)) = &self.start_error {
            return (Health::Failed, error.clone());
        }
        if let Some(health) = self.job_health(observed) {
            return health;
        }
        let is_launched = self.installed.assignment.desired == Phase::Launched;
        if self.installed.started && !self.is_changing {
            let waiting = self.data_obstacle().map(|cause| (Health::Failed, cause));
            if let Some(health) = waiting.or_else(|| self.container_health(observed)) {
                return health;
            }
        }
        if let Some(failure) = &self.runs.failure {
            return (Health::Failed, failure.cause.clone());
        }
        if let Some(preparation) = &self.preparation {
            if let Some(failure) = &preparation.failure {
                return (Health::Failed, with_log(NO_IMAGE, &failure.error));
            }
            if preparation.request.must_pull {
                return pending(PULLING);
            }
        }
        if let Some(other) = self.waits_for.as_ref().filter(|_| is_launched) {
            return pending(&format!("it waits for {other}"));
        }
        if self.is_changing || (is_launched && !self.installed.started) {
            return pending(NOT_STARTED);
        }
        if observed.load != "loaded" {
            return (Health::Failed, format!("systemd cannot load it ({})", observed.load));
        }
        let has_exited = observed.is_down() || observed.sub.starts_with("auto-restart");
        match observed.active.as_str() {
            _ if !is_launched => ready,
            "inactive" if has_exited && self.may_finish => ready,
            _ if has_exited => (Health::Failed, self.exit_cause(observed)),
            "active" if self.awaited.is_some() => pending(PULLING),
            _ if self.runs.is_stable => {
                match services.iter().find_map(|service| service.failing.as_deref()) {
                    Some(check) => pending(check),
                    None if inputs.services.is_none() => pending("the agent does not list its services"),
                    None if services.is_empty() && self.matcher.expects_service => pending(NOT_REGISTERED),
                    None => (Health::Ready, self.restarts().unwrap_or_default()),
                }
            }
            _ => pending(STARTING),
        }
    }

    fn state(&self, observed: Observed, inputs: &Inputs<'_>) -> UnitState {
        let assignment = &self.installed.assignment;
        let services = inputs.services.unwrap_or_default().iter();
        let services: Vec<_> = services.filter(|service| self.matcher.depends_on(service)).collect();
        let (health, detail) = self.health(&observed, &services, inputs);
        let version_after_run = self.version_after_run(&observed);
        let phase = match (self.is_changing, self.stage) {
            (true, _) => Phase::Inactive,
            (false, Some(_)) => assignment.desired,
            (false, None) if self.installed.started => Phase::Launched,
            (false, None) => Phase::Loaded,
        };
        let mut state = UnitState {
            token: assignment.token,
            version: assignment.unit.version,
            restarts: assignment.restarts,
            phase,
            hash: self.hash.clone(),
            load: observed.load,
            active: observed.active,
            sub: observed.sub,
            health,
            detail,
            services: services.iter().map(|service| service.name.clone()).collect(),
            has_changed_files: self.has_changed_files(),
        };
        if let Some(failure) = self.runs.failure.as_ref().filter(|_| self.stage.is_none()) {
            // These fields would change with every attempt to start the unit.
            state.phase = assignment.desired;
            state.active.clone_from(&failure.observed.active);
            state.sub.clone_from(&failure.observed.sub);
            state.services.clear();
        }
        if let Some(version) = version_after_run {
            (state.version, state.phase) = (version, Phase::Launched);
        }
        if let Some(pull) = &self.pull {
            (state.version, state.restarts) = (pull.request.version, pull.request.restarts);
            (state.health, state.detail) = match &pull.result {
                // Podman prints its progress first, which would push the error beyond the length of a detail.
                Some(Err(output)) => {
                    (Health::Failed, with_log(PULL_FAILED, output.lines().next_back().unwrap_or_default()))
                }
                _ => (Health::Pending, PULLING.to_owned()),
            };
        }
        state
    }
}

impl Executor {
    /// The states after the step that had these inputs.
    pub fn states(&self, inputs: &Inputs<'_>) -> BTreeMap<String, UnitState> {
        let mut states = BTreeMap::new();
        for (name, entry) in &self.entries {
            states.insert(
                name.clone(),
                entry.state(inputs.systemd.get(name).cloned().unwrap_or_default(), inputs),
            );
        }
        self.report_shortages(inputs, &mut states);
        for (name, assignment) in inputs.assignments.into_iter().flatten() {
            let Some(reason) = inputs.refusals.get(name) else { continue };
            let state: &mut UnitState = states.entry(name.clone()).or_default();
            (state.token, state.version, state.restarts) =
                (assignment.token, assignment.unit.version, assignment.restarts);
            (state.health, state.detail) = (Health::Refused, reason.clone());
        }
        for UnitState { detail, services, .. } in states.values_mut() {
            let mut bytes = 0;
            services.retain(|name| {
                bytes += serde_json::Value::from(name.as_str()).to_string().len();
                bytes <= SERVICE_NAMES_BYTES_MAX
            });
            detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        }
        states
    }
}
