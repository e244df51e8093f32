//! A machine whose real executor controls simulated containers.
//!
//! The tag of an image selects its behaviour: `crashes` exits with an error, `unhealthy` fails its healthcheck, and
//! `missing` cannot be pulled. All other images work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::inventory::{APPLICATIONS, ATTACHMENTS};
use corediscover_catalog::schedule::messages::{Assignment, Plan, Report};
use corediscover_catalog::schedule::pins::Marker;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::services::LocalService;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_scheduler::model::executor::{Executor, Inputs, Observed};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::signing::check_signers;

use crate::model::unit::Description;

/// A container with data stops slowly, so that a successor that starts too early overlaps with it.
const FLUSH_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq)]
enum State {
    Starting,
    Healthy,
    Unhealthy,
    CrashLoop,
    JobFinished,
    JobFailed,
    Stopping { until: Duration },
}

#[derive(Clone)]
pub(super) struct Container {
    pub name: String,
    pub service: String,
    pub image: String,
    pub writes: Vec<Store>,
    state: State,
    /// The state that follows `Starting`.
    outcome: State,
    started: Duration,
    is_withdrawn: bool,
}

impl Container {
    fn start(unit: &SignedUnit, now: Duration) -> Self {
        let name = UnitName::parse(&unit.name).unwrap();
        let description = Description::parse(&unit.text);
        let stores = description.stores(name.instance);
        Self {
            name: name.container(),
            service: name.service.to_owned(),
            image: description.image.source.clone(),
            writes: stores.filter_map(|(store, is_writable)| is_writable.then_some(store)).collect(),
            state: State::Starting,
            outcome: match description.image.source.rsplit(':').next() {
                Some("crashes") if description.is_job => State::JobFailed,
                _ if description.is_job => State::JobFinished,
                Some("crashes") => State::CrashLoop,
                Some("unhealthy") => State::Unhealthy,
                _ => State::Healthy,
            },
            started: now,
            is_withdrawn: false,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        !matches!(self.state, State::JobFinished | State::JobFailed)
    }

    pub(super) fn is_serving(&self) -> bool {
        self.state == State::Healthy && !self.is_withdrawn
    }

    pub(super) fn is_unhealthy(&self) -> bool {
        self.state == State::Unhealthy
    }

    fn observed(&self) -> Observed {
        let observed = match self.state {
            State::Starting => systemd_state("activating", "start", "success"),
            State::Healthy | State::Unhealthy => systemd_state("active", "running", "success"),
            State::CrashLoop => systemd_state("activating", "auto-restart", "exit-code"),
            State::JobFinished => systemd_state("active", "exited", "success"),
            State::JobFailed => systemd_state("failed", "failed", "exit-code"),
            State::Stopping { .. } => systemd_state("deactivating", "stop", "success"),
        };
        Observed { activation: self.started.as_secs().to_string(), ..observed }
    }

    fn registration(&self, unit: &str) -> Option<LocalService> {
        matches!(self.state, State::Healthy | State::Unhealthy).then(|| LocalService {
            id: self.name.clone(),
            name: self.service.clone(),
            source: unit.to_owned(),
            failing: self.is_unhealthy().then(|| "its check is critical".to_owned()),
            withdrawn: self.is_withdrawn,
        })
    }
}

fn systemd_state(active: &str, sub: &str, result: &str) -> Observed {
    Observed {
        load: "loaded".into(),
        active: active.into(),
        sub: sub.into(),
        result: result.into(),
        ..Observed::default()
    }
}

#[derive(Clone)]
pub(super) struct Machine {
    pub signer: Signer,
    pub report: Report,
    /// By unit name.
    pub containers: BTreeMap<String, Container>,
    pub stores: BTreeSet<Store>,
    /// The images that a command has pulled by their tags.
    pub images: BTreeSet<String>,
    executor: Executor,
    /// The last assignment of each unit that the machine has ever had.
    accepted: BTreeMap<String, Assignment>,
}

impl Machine {
    pub(super) fn new(id: u128, signer: Signer) -> Self {
        let mut report = Report { machine_id: format!("{id:032x}"), ..Report::default() };
        report.signers.insert(signer.fingerprint());
        report.markers.system = Some(Marker::from_u128(id));
        report.inventory.abilities = [APPLICATIONS, ATTACHMENTS].map(str::to_owned).into();
        Self {
            signer,
            report,
            containers: BTreeMap::new(),
            stores: BTreeSet::new(),
            images: BTreeSet::new(),
            executor: Executor::default(),
            accepted: BTreeMap::new(),
        }
    }

    /// Returns whether the registry has the image.
    pub(super) fn pull(&mut self, reference: &str) -> bool {
        let exists = !reference.ends_with(":missing");
        self.images.extend(exists.then(|| reference.to_owned()));
        exists
    }

    /// Panics if the operations have submitted a unit that a real machine would refuse.
    fn accept(&mut self, plan: Plan) -> BTreeMap<String, Assignment> {
        for assignment in &plan.units {
            let unit = &assignment.unit;
            let earlier = self.accepted.get(&unit.name).map(|earlier| &earlier.unit);
            if earlier != Some(unit) {
                check_signers(unit, &plan.cluster, std::slice::from_ref(&self.signer)).unwrap();
                assert!(
                    earlier.is_none_or(|earlier| earlier.version <= unit.version),
                    "{unit:?} is outdated"
                );
                self.accepted.insert(unit.name.clone(), assignment.clone());
            }
        }
        self.report.epoch = plan.epoch;
        plan.units.into_iter().map(|assignment| (assignment.unit.name.clone(), assignment)).collect()
    }

    /// Runs one step of the executor, and returns the images of the containers that it has started.
    pub(super) fn step(&mut self, plan: Plan, now: Duration) -> Vec<String> {
        self.containers.retain(|_, one| !matches!(one.state, State::Stopping { until } if now >= until));
        for container in self.containers.values_mut().filter(|one| one.state == State::Starting) {
            container.state = container.outcome;
        }
        let assignments = self.accept(plan);
        let observe = |unit: String| {
            let observed = self.containers.get(&unit).map(Container::observed);
            (unit, observed.unwrap_or_else(|| systemd_state("inactive", "dead", "success")))
        };
        let services: Vec<_> =
            self.containers.iter().filter_map(|(unit, one)| one.registration(unit)).collect();
        let inputs = Inputs {
            now,
            assignments: Some(&assignments),
            refusals: &BTreeMap::new(),
            has_lease: true,
            systemd: &self.executor.units_to_observe().into_iter().map(observe).collect(),
            services: Some(&services),
        };
        let actions = self.executor.step(&inputs);
        self.report.units = self.executor.states(&inputs);
        for request in self.executor.image_requests() {
            self.executor.finish_request(&request, Ok(()), now);
        }
        self.containers.retain(|unit, one| one.is_running() || self.report.units.contains_key(unit));
        for (unit, container) in &mut self.containers {
            container.is_withdrawn = actions.withdrawn.contains(&container.name);
            if actions.stop.contains(unit) {
                let until = if container.writes.is_empty() { now } else { now + FLUSH_TIME };
                container.state = State::Stopping { until };
            }
        }
        let mut started = Vec::new();
        let installed = self.executor.installed().map(|installed| &installed.assignment.unit);
        for unit in installed.filter(|unit| actions.start.contains(&unit.name)) {
            let container = Container::start(unit, now);
            started.push(container.image.clone());
            self.stores.extend(container.writes.iter().cloned());
            let replaced = self.containers.insert(unit.name.clone(), container);
            assert!(replaced.is_none_or(|old| !old.is_running()), "{} was started twice", unit.name);
        }
        started
    }
}
