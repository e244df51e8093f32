//! Decides when the sets of this machine are backed up, and runs each round in a thread that owns its sets meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use corediscover_catalog::schedule::jobs::is_scheduled;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::volume_backups::{BackupSet, DeclaredSet, Policy, SetName};
use corediscover_host::clock;
use corediscover_scheduler::model::run_status::Check;
use corediscover_scheduler::{installed_assignments, run_files};

use super::{ErrorLog, Service};
use crate::capture::Sources;
use crate::model::timing::LastAttempt;
use crate::round::{Member, Occasion, Round};
use crate::update;
use crate::upload::Backer;

/// A database creates its files after its first start, and a backup of that state would be of no use.
const STARTED_SECONDS: i64 = 10;
/// A service that does not come up is backed up all the same after this time.
const START_TIMEOUT: Duration = Duration::from_mins(3);
/// The delay after the cluster has not let an attempt begin.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A set whose units are installed on this machine.
pub(super) struct LocalSet {
    declared: DeclaredSet,
    is_launched: bool,
}

impl LocalSet {
    pub(super) fn all() -> anyhow::Result<BTreeMap<SetName, Self>> {
        let installed = installed_assignments()?;
        let units = installed.iter().map(|one| (one.unit.name.as_str(), one.unit.text.as_str()));
        let local = DeclaredSet::all(units).into_iter().map(|declared| {
            let is_launched =
                installed.iter().any(|one| one.unit.name == declared.unit && one.desired == Phase::Launched);
            (declared.name.clone(), Self { declared, is_launched })
        });
        Ok(local.collect())
    }

    fn is_starting(&self) -> bool {
        let status = run_files::read_status(&self.declared.unit).unwrap_or_default();
        let is_up = status
            .run
            .is_some_and(|run| run.check != Check::Starting && clock::now() - run.started >= STARTED_SECONDS);
        self.is_launched && !status.is_finished && !is_up && !is_scheduled(&self.declared.unit)
    }

    /// Whether it belongs to a scheduled job whose first run will create the data.
    fn awaits_first_run(&self) -> bool {
        let unit = &self.declared.unit;
        is_scheduled(unit) && run_files::read_job_runs(unit).is_none() && Sources::of(&self.declared).is_err()
    }
}

/// The state of one set while no thread has it.
struct Worker {
    member: Member,
    has_row: bool,
    /// The policy of the last round.
    policy: Policy,
    due_since: Option<Instant>,
    not_before: Instant,
    log: ErrorLog,
}

impl Worker {
    fn new(set: &DeclaredSet) -> Self {
        Self {
            member: Member::new(set.clone()),
            has_row: false,
            policy: set.policy.clone(),
            due_since: None,
            not_before: Instant::now(),
            log: ErrorLog::default(),
        }
    }

    fn wants_round(&mut self, local: &LocalSet, row: Option<&BackupSet>, node: &str) -> bool {
        let policy = &local.declared.policy;
        self.member.last = self.member.last.or_else(|| LastAttempt::recorded(row?, node));
        let last = self.member.last;
        let is_requested = row.is_some_and(|row| last.unwrap_or_default().is_requested(row));
        let is_due = last.is_none_or(|last| last.is_due(row, policy.interval_seconds, clock::now()))
            || self.policy != *policy;
        // A dump needs the running service, whose data does not change while it is stopped.
        let is_due = is_due && (local.is_launched || !policy.has_dump) && !local.awaits_first_run();
        let mut must_wait = || {
            local.is_starting() && self.due_since.get_or_insert_with(Instant::now).elapsed() < START_TIMEOUT
        };
        (is_requested || (is_due && !must_wait())) && Instant::now() >= self.not_before
    }
}

struct Job {
    names: Vec<SetName>,
    thread: JoinHandle<Vec<Worker>>,
}

#[derive(Default)]
pub(super) struct Workers {
    local: BTreeMap<SetName, LocalSet>,
    idle: BTreeMap<SetName, Worker>,
    jobs: Vec<Job>,
}

impl Workers {
    pub(super) fn is_busy(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub(super) fn set_local(&mut self, local: BTreeMap<SetName, LocalSet>) {
        self.local = local;
        for (_, mut worker) in self.idle.extract_if(.., |name, _| !self.local.contains_key(name)) {
            worker.member.capturer.remove_copy();
        }
        self.idle.values_mut().for_each(|worker| worker.member.capturer.make_room());
    }

    /// `waiting` are the units whose new version waits for a capture.
    pub(super) fn step(&mut self, service: &Arc<Service>, waiting: &BTreeSet<String>) -> anyhow::Result<()> {
        for Job { names, thread } in self.jobs.extract_if(.., |job| job.thread.is_finished()) {
            let workers = thread.join().map_err(|_| anyhow!("the thread of a backup has failed"))?;
            self.idle.extend(names.into_iter().zip(workers));
        }
        for (name, LocalSet { declared, .. }) in &self.local {
            if !self.jobs.iter().any(|job| job.names.contains(name)) {
                let worker = self.idle.entry(name.clone()).or_insert_with(|| Worker::new(declared));
                worker.member.capturer.set.clone_from(declared);
            }
        }
        let access = service.access();
        // Until the table has this machine's certificate, no holder accepts its uploads.
        let own = access.peers.get(&service.node).and_then(|peer| peer.machine.as_ref());
        if own.is_none_or(|machine| machine.certificate != service.certificate) {
            return Ok(());
        }
        for name in self.local.keys().cloned().collect::<Vec<_>>() {
            let (local, Some(worker)) = (&self.local[&name], self.idle.get_mut(&name)) else { continue };
            let updated: Vec<String> = local.declared.units.intersection(waiting).cloned().collect();
            if !updated.is_empty() {
                self.start_round(service, vec![name], Occasion::Update, updated)?;
            } else if !worker.has_row {
                // An operator can request a backup only once the row exists, and the first one may have to wait.
                if Instant::now() >= worker.not_before {
                    self.start(service, vec![name], register)?;
                }
            } else if worker.wants_round(local, access.sets.get(&name).map(|row| &**row), &service.node) {
                let names = self.captured_with(local);
                if names.iter().all(|name| self.idle.contains_key(name)) {
                    self.start_round(service, names, Occasion::Schedule, Vec::new())?;
                }
            }
        }
        Ok(())
    }

    /// The sets that share an instant with this one. A service in its first start joins them later.
    fn captured_with(&self, first: &LocalSet) -> Vec<SetName> {
        let is_new = |local: &LocalSet| {
            self.idle.get(&local.declared.name).is_some_and(|worker| worker.member.last.is_none())
                && (local.is_starting() || local.awaits_first_run())
        };
        let joins = |other: &&LocalSet| {
            other.declared.name == first.declared.name
                || (other.declared.shares_instant_with(&first.declared) && !is_new(other))
        };
        self.local.values().filter(joins).map(|local| local.declared.name.clone()).collect()
    }

    fn start_round(
        &mut self,
        service: &Arc<Service>,
        names: Vec<SetName>,
        occasion: Occasion,
        updated: Vec<String>,
    ) -> anyhow::Result<()> {
        self.start(service, names, move |service, workers| {
            let Service { agent, node, attempts, .. } = service;
            // A service that is down must not wait for the uploads of other sets.
            let _permit =
                (occasion == Occasion::Schedule).then(|| agent.runtime.block_on(attempts.acquire()));
            let members = workers.iter_mut().map(|worker| &mut worker.member).collect();
            let release = || {
                let has_waited =
                    !updated.is_empty() && updated.iter().all(|unit| update::waiting_units().contains(unit));
                for unit in &updated {
                    update::release(unit);
                }
                has_waited
            };
            Round { agent, node }.run(members, release);
            for worker in workers {
                (worker.policy, worker.due_since) = (worker.member.capturer.set.policy.clone(), None);
                if worker.member.last.is_none() {
                    worker.not_before = Instant::now() + RETRY_DELAY;
                }
            }
        })
    }

    fn start(
        &mut self,
        service: &Arc<Service>,
        names: Vec<SetName>,
        work: impl FnOnce(&Service, &mut [Worker]) + Send + 'static,
    ) -> anyhow::Result<()> {
        let mut workers: Vec<Worker> = names.iter().filter_map(|name| self.idle.remove(name)).collect();
        let thread = service.spawn("backup", move |service| {
            work(service, &mut workers);
            workers
        })?;
        self.jobs.push(Job { names, thread });
        Ok(())
    }
}

fn register(Service { agent, node, .. }: &Service, workers: &mut [Worker]) {
    for worker in workers {
        let set = &worker.member.capturer.set;
        let begun = Backer { agent, node, set }.begin();
        worker.has_row = worker.log.check(&format!("cannot register {}", set.name), begun).is_some();
        // The row reaches this process a moment later.
        worker.not_before = Instant::now() + super::TICK;
    }
}
