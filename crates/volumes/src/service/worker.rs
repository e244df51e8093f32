//! Backs up one set whenever a backup is due or requested.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::volume_backups::{DeclaredSet, Policy, SetName};
use corediscover_host::clock;
use corediscover_scheduler::model::run_status::Check;
use corediscover_scheduler::{installed_assignments, run_files};

use super::{ErrorLog, Service, TICK};
use crate::backup::Backer;
use crate::capture::Capturer;
use crate::model::timing::LastAttempt;

/// A database creates its files after its first start, and a backup of that state would be of no use.
const STARTED_SECONDS: i64 = 10;
/// A service that does not come up is backed up all the same after this time.
const START_TIMEOUT: Duration = Duration::from_mins(3);
/// The delay after the cluster has not let an attempt begin.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A set whose units are installed on this machine.
#[derive(Clone)]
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
        self.is_launched && !status.is_finished && !is_up
    }
}

/// Returns when the set's units have left this machine.
pub(super) fn run(service: &Service, name: &SetName) {
    let (mut capturer, mut log) = (Capturer::new(name.clone()), ErrorLog::default());
    let (mut last, mut last_policy, mut due_since) = (None::<LastAttempt>, None::<Policy>, None::<Instant>);
    let mut has_row = false;
    loop {
        std::thread::sleep(TICK / 4);
        let Some(local) = service.local.lock().get(name).cloned() else { return capturer.discard() };
        capturer.make_room();
        let (access, policy) = (service.access(), &local.declared.policy);
        // Until the table has this machine's certificate, no holder accepts its uploads.
        let own = access.peers.get(&service.node).and_then(|peer| peer.machine.as_ref());
        if own.is_none_or(|machine| machine.certificate != service.certificate) {
            continue;
        }
        let row = access.sets.get(name).map(|row| &**row);
        let backer = Backer { agent: &service.agent, node: &service.node, set: &local.declared };
        // An operator can request a backup only once the row exists, and the first one may have to wait.
        if !has_row {
            has_row = log.check(&format!("cannot register {name}"), backer.begin()).is_some();
            std::thread::sleep(TICK);
            continue;
        }
        last = last.or_else(|| LastAttempt::recorded(row?, &service.node));
        let is_requested = row.is_some_and(|row| last.unwrap_or_default().is_requested(row));
        let is_due = last.is_none_or(|last| last.is_due(row, policy.interval_seconds, clock::now()))
            || last_policy.get_or_insert_with(|| policy.clone()) != policy;
        // A dump needs the running service, whose data does not change while it is stopped.
        let is_due = is_due && (local.is_launched || !policy.has_dump);
        let must_wait = is_due
            && local.is_starting()
            && due_since.get_or_insert_with(Instant::now).elapsed() < START_TIMEOUT;
        if !is_requested && (!is_due || must_wait) {
            continue;
        }
        let permit = service.agent.runtime.block_on(service.attempts.acquire());
        let result = backer.run(&mut capturer, last.map_or(0, |last| last.failures));
        drop(permit);
        match log.check(&format!("cannot back up {name}"), result) {
            Some(attempt) => (last, last_policy, due_since) = (Some(attempt), Some(policy.clone()), None),
            None => std::thread::sleep(RETRY_DELAY),
        }
    }
}
