//! A machine's executor, with a simulated systemd whose exclusive units use all their time to stop.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Order, OrderReply};
use corediscover_catalog::schedule::messages::{Heartbeat, Plan, Report};
use corediscover_catalog::schedule::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, LEASE, STOP_TIMEOUT};
use corediscover_host::simulation::running;
use corediscover_scheduler::model::executor::{Executor, Inputs, Observed};
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::simulation::workload::Users;

pub(super) struct Process {
    pub(super) token: u64,
    /// Set once the unit is stopping.
    ends: Option<Instant>,
}

#[derive(Default)]
struct Shared {
    report: Report,
    contact: Option<(Plan, Instant)>,
}

/// A machine that has power. Dropping it ends its units.
pub(super) struct Host {
    executor: Executor,
    shared: Arc<Mutex<Shared>>,
    heartbeats: AbortHandle,
    pub(super) processes: BTreeMap<String, Process>,
}

impl Drop for Host {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}

impl Host {
    pub(super) fn boot(number: usize, node: String, address: SocketAddr, users: Users) -> Self {
        let report = Report { machine_id: node.clone(), address: Some(address), ..Report::default() };
        let shared = Arc::new(Mutex::new(Shared { report, contact: None }));
        let theirs = shared.clone();
        let heartbeats = running::spawn(async move {
            loop {
                tokio::join!(heartbeat(&users, number, &node, &theirs), sleep(HEARTBEAT_INTERVAL));
            }
        });
        Self {
            executor: Executor::default(),
            shared,
            heartbeats: heartbeats.abort_handle(),
            processes: BTreeMap::new(),
        }
    }

    /// Returns the names of the units that have started.
    pub(super) fn step(&mut self, now: Duration) -> Vec<String> {
        self.processes.retain(|_, process| process.ends.is_none_or(|end| Instant::now() < end));
        let Shared { report, contact } = &mut *self.shared.lock();
        let Some((plan, lease_end)) = contact else { return Vec::new() };
        let observe = |name: &String| {
            let state = |process: &Process| if process.ends.is_some() { "deactivating" } else { "active" };
            let active = self.processes.get(name).map_or("inactive", state).to_owned();
            (name.clone(), Observed { load: "loaded".to_owned(), active, ..Observed::default() })
        };
        let inputs = Inputs {
            now,
            assignments: Some(&plan.units.iter().map(|one| (one.unit.name.clone(), one.clone())).collect()),
            refusals: &BTreeMap::new(),
            has_lease: Instant::now() < *lease_end,
            systemd: &self.executor.installed().map(|one| observe(&one.assignment.unit.name)).collect(),
            services: Some(&[]),
        };
        let actions = self.executor.step(&inputs);
        (report.units, report.epoch) = (self.executor.states(&inputs), plan.epoch);
        for (name, process) in self.processes.iter_mut().filter(|(name, _)| actions.stop.contains(*name)) {
            let delay = if super::is_exclusive(name) { 2 * STOP_TIMEOUT } else { Duration::ZERO };
            process.ends.get_or_insert(Instant::now() + delay);
        }
        for name in &actions.start {
            self.processes.insert(name.clone(), Process { token: report.units[name].token, ends: None });
        }
        actions.start.into_iter().collect()
    }
}

async fn heartbeat(users: &Users, number: usize, node: &str, shared: &Mutex<Shared>) -> Option<()> {
    let (agent, sent) = (users.access(number)?, Instant::now());
    let heartbeat = {
        let shared = shared.lock();
        Box::new(Heartbeat {
            epoch: shared.contact.as_ref().map_or(0, |(plan, _)| plan.epoch),
            report: shared.report.clone(),
        })
    };
    let request = agent.within(agent.consensus.order(Order::Heartbeat { node: node.to_owned(), heartbeat }));
    let OrderReply::Plan(plan) = timeout(HEARTBEAT_TIMEOUT, request).await.ok()??.ok()? else { return None };
    let contact = &mut shared.lock().contact;
    *contact = Some((plan.or(contact.take().map(|(plan, _)| plan))?, sent + LEASE));
    Some(())
}
