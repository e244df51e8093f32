//! A machine whose real executor and guard control simulated containers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::inventory::{
    APPLICATIONS, ATTACHMENTS, LASTING_CONTAINERS, REPLICA_RULES,
};
use corediscover_catalog::schedule::jobs;
use corediscover_catalog::schedule::messages::{Assignment, Plan, Report};
use corediscover_catalog::schedule::pins::Marker;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::volume_backups::UNIT as BACKUP_UNIT;
use corediscover_scheduler::model::executor::{Executor, Inputs, Observed};
use corediscover_scheduler::model::guard::{self, CopyReport, Records};
use corediscover_scheduler::model::run_status::{Obstacle, RunStatus};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::signing::check_signers;

use super::backups::Staged;
use super::container::{Container, State, seconds, systemd_state};
use super::disk::MemoryDisk;

/// A time in which a machine runs, but reaches no other one.
#[derive(Clone)]
pub(super) struct Isolation {
    pub since: Duration,
    /// The last plan that it has received.
    pub plan: Plan,
}

/// The start of a container.
pub(super) struct Start {
    pub unit: String,
    pub image: String,
    /// Whether the unit has run another image before.
    pub is_update: bool,
}

#[derive(Clone)]
pub(super) struct Machine {
    pub signer: Signer,
    pub report: Report,
    /// By unit name.
    pub containers: BTreeMap<String, Container>,
    pub disk: MemoryDisk,
    /// The references of the images that commands have pulled.
    pub images: BTreeSet<String>,
    /// When the machine lost its power, if it is off.
    pub off_since: Option<Duration>,
    pub accepts_ssh: bool,
    pub isolation: Option<Isolation>,
    /// Whether it may have missed the order to stop a container.
    pub has_been_isolated: bool,
    /// When its backup service was started, if that runs.
    pub backups_since: Option<Duration>,
    pub staged: BTreeMap<Store, Staged>,
    /// The image of each unit's last container.
    last_images: BTreeMap<String, String>,
    records: Records,
    statuses: BTreeMap<String, RunStatus>,
    executor: Executor,
    /// The last accepted assignment of each unit that the machine has ever had.
    accepted: BTreeMap<String, Assignment>,
}

impl Machine {
    pub(super) fn new(id: u128, signer: Signer) -> Self {
        let mut report = Report { machine_id: format!("{id:032x}"), ..Report::default() };
        report.signers.insert(signer.fingerprint());
        report.markers.system = Some(Marker::from_u128(id));
        report.inventory.abilities =
            [APPLICATIONS, ATTACHMENTS, LASTING_CONTAINERS, REPLICA_RULES, jobs::ABILITY]
                .map(str::to_owned)
                .into();
        let mut disk = MemoryDisk::default();
        disk.id_prefix = id.to_string();
        Self {
            signer,
            report,
            containers: BTreeMap::new(),
            disk,
            images: BTreeSet::new(),
            off_since: None,
            accepts_ssh: true,
            isolation: None,
            has_been_isolated: false,
            backups_since: None,
            staged: BTreeMap::new(),
            last_images: BTreeMap::new(),
            records: Records::default(),
            statuses: BTreeMap::new(),
            executor: Executor::default(),
            accepted: BTreeMap::new(),
        }
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.off_since.is_none() && self.accepts_ssh
    }

    /// The time of its last heartbeat, if the servers get none.
    pub(super) fn silent_since(&self) -> Option<Duration> {
        self.isolation.as_ref().map(|isolation| isolation.since).or(self.off_since)
    }

    pub(super) fn is_heard(&self) -> bool {
        self.silent_since().is_none()
    }

    pub(super) fn power_off(&mut self, now: Duration) {
        // It gets no plan after a reboot until it reaches the servers.
        self.off_since = Some(self.silent_since().unwrap_or(now));
        (self.isolation, self.backups_since) = (None, None);
        self.executor = Executor::default();
        self.containers.clear();
        self.statuses.clear();
        self.report.units.clear();
    }

    /// Returns whether the registry has the image.
    pub(super) fn pull(&mut self, reference: &str) -> bool {
        let exists = !reference.ends_with(":missing");
        self.images.extend(exists.then(|| reference.to_owned()));
        exists
    }

    pub(super) fn guard(&mut self, request: &guard::Request) -> Vec<CopyReport> {
        self.records.serve(request, &mut self.disk).unwrap()
    }

    pub(super) fn is_written(&self, store: &Store) -> bool {
        self.containers.values().any(|one| one.is_running() && one.writes.contains(store))
    }

    /// Whether Docker would refuse to delete the volume. A container in a crash loop is stopped most of the time.
    pub(super) fn is_in_use(&self, store: &Store) -> bool {
        let mut containers =
            self.containers.values().filter(|one| one.is_running() && one.state != State::CrashLoop);
        self.records.held_volumes(|_| false).contains(store.source())
            || containers.any(|one| one.writes.contains(store))
    }

    /// Returns the reasons for the units that are older than accepted ones. Panics for an invalid signature.
    fn accept(&mut self, plan: &Plan) -> BTreeMap<String, String> {
        let mut refusals = BTreeMap::new();
        for assignment in &plan.units {
            let unit = &assignment.unit;
            let earlier = self.accepted.get(&unit.name).map(|earlier| &earlier.unit);
            if earlier.is_some_and(|earlier| earlier.version > unit.version) {
                refusals.insert(unit.name.clone(), "its version is older than an accepted one".to_owned());
            } else if earlier != Some(unit) {
                check_signers(unit, &plan.cluster, std::slice::from_ref(&self.signer)).unwrap();
                self.accepted.insert(unit.name.clone(), assignment.clone());
            }
        }
        self.report.epoch = plan.epoch;
        refusals
    }

    /// Does the work of the units' main processes, and returns the units whose containers have started.
    fn supervise(&mut self, now: Duration) -> Vec<String> {
        let mut started = Vec::new();
        for (unit, container) in &mut self.containers {
            let status = self.statuses.entry(unit.clone()).or_default();
            if matches!(container.state, State::Waiting | State::CrashLoop) {
                status.obstacle =
                    self.records.obstacle(&container.guarded, &self.disk).unwrap().map(Obstacle::Data);
                if status.obstacle.is_some() {
                    container.state = State::Waiting;
                    continue;
                }
                for store in &container.writes {
                    self.disk.copies.entry(store.clone()).or_default();
                }
                self.records.record(unit, &container.guarded, &mut self.disk).unwrap();
            }
            if container.state == State::Waiting {
                container.start(status, now);
                started.push(unit.clone());
            }
            container.tick(status, now);
        }
        self.containers.retain(|_, one| !matches!(one.state, State::Stopping { until } if now >= until));
        started
    }

    /// Runs one step of the executor, and returns the containers that have started.
    pub(super) fn step(&mut self, plan: Plan, now: Duration) -> Vec<Start> {
        let started = self.supervise(now).into_iter().map(|unit| {
            let image = self.containers[&unit].image.clone();
            let is_update =
                self.last_images.insert(unit.clone(), image.clone()).is_some_and(|last| last != image);
            Start { unit, image, is_update }
        });
        let started = started.collect();
        let refusals = self.accept(&plan);
        let assignments =
            plan.units.into_iter().map(|assignment| (assignment.unit.name.clone(), assignment)).collect();
        let observe = |unit: String| {
            let observed = match self.backups_since.filter(|_| unit == BACKUP_UNIT) {
                Some(since) => Some(Observed {
                    activation: since.as_secs().to_string(),
                    ..systemd_state("active", "running", "success")
                }),
                None => self.containers.get(&unit).map(Container::observed),
            };
            (unit, observed.unwrap_or_else(|| systemd_state("inactive", "dead", "success")))
        };
        let services: Vec<_> =
            self.containers.iter().filter_map(|(unit, one)| one.registration(unit)).collect();
        let inputs = Inputs {
            now,
            assignments: Some(&assignments),
            refusals: &refusals,
            has_lease: self.isolation.is_none(),
            systemd: &self.executor.units_to_observe().into_iter().map(observe).collect(),
            services: Some(&services),
        };
        self.executor.set_run_statuses(&self.statuses, seconds(now));
        let mut actions = self.executor.step(&inputs);
        self.report.units = self.executor.states(&inputs);
        for request in self.executor.image_requests() {
            self.executor.finish_request(&request, Ok(()), now);
        }

        self.containers.retain(|unit, one| one.is_running() || self.report.units.contains_key(unit));
        self.statuses.retain(|unit, _| self.report.units.contains_key(unit));
        for (unit, container) in &mut self.containers {
            container.is_withdrawn = actions.withdrawn.contains(&container.name);
            if actions.stop.iter().any(|name| name == unit || Some(name) == jobs::timer_of(unit).as_ref()) {
                container.stop(now);
            }
        }
        self.backups_since.take_if(|_| actions.stop.contains(BACKUP_UNIT));
        if actions.start.remove(BACKUP_UNIT) {
            self.backups_since = Some(now);
        }
        let installed = self.executor.installed().map(|installed| &installed.assignment);
        for Assignment { unit, restarts, .. } in
            installed.filter(|one| actions.start.contains(&one.unit.name))
        {
            let status = self.statuses.entry(unit.name.clone()).or_default();
            status.prepare(*restarts);
            status.obstacle = None;
            let replaced = self.containers.insert(unit.name.clone(), Container::new(unit, now));
            assert!(replaced.is_none_or(|old| !old.is_running()), "{} was started twice", unit.name);
        }
        started
    }
}
