//! Starts a job for each name that is due, the most urgent names first.

use std::collections::BTreeMap;

use corediscover_catalog::acme::{Acme, HostName, OrderKind};
use corediscover_host::clock;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::TICK;
use super::status::AccountStatus;
use crate::cluster::Cluster;
use crate::job::Job;
use crate::model;

/// This limits the rate of requests. There is no limit on running jobs, because slow names would then delay the others.
const STARTS_PER_TICK: usize = 4;

pub(super) async fn run(cluster: &dyn Cluster) -> ! {
    let admission = Mutex::new(());
    let mut jobs = FuturesUnordered::new();
    let mut queue = JobQueue::default();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some((name, delay)) = jobs.next() => queue.finish(name, Instant::now() + delay),
            _ = ticks.tick() => {
                let table = cluster.table();
                queue.forget_removed_names(&table);
                let Some(account) = AccountStatus::of(&table).usable_account() else { continue };
                for name in queue.start_due(&table, clock::now(), Instant::now()) {
                    let (settings, account) = (table.settings.clone(), account.clone());
                    jobs.push(Job { cluster, admission: &admission, settings, account, name }.run());
                }
            }
        }
    }
}

/// Selects the names whose jobs start next.
#[derive(Debug, Default)]
pub(super) struct JobQueue {
    /// A name has no entry until this leader starts its first job.
    names: BTreeMap<HostName, NameState>,
}

#[derive(Debug, Clone, Copy)]
enum NameState {
    Running,
    /// An order that becomes due does not wait for `next_check`.
    Waiting {
        next_check: Instant,
    },
}

/// A job that could start now. The derived order is the order of urgency, so the order of the fields matters.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DueJob<'a> {
    purpose: Purpose,
    /// The name that has waited longest comes first, after the names that have never had a job.
    next_check: Option<Instant>,
    name: &'a HostName,
}

/// The most urgent purpose comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Order(OrderKind),
    /// A probe, or a query for renewal information.
    Check,
}

impl JobQueue {
    /// Returns the most urgent names, and marks them as running. Orders are due by the wall clock (`unix_time`), and
    /// checks by the monotonic clock (`now`).
    pub(super) fn start_due(&mut self, table: &Acme, unix_time: i64, now: Instant) -> Vec<HostName> {
        let mut due = Vec::new();
        for (name, host) in table.hosts.iter().filter(|(_, host)| host.routed) {
            let next_check = match self.names.get(name) {
                Some(NameState::Running) => continue,
                Some(NameState::Waiting { next_check }) => Some(*next_check),
                None => None,
            };
            let purpose = match model::may_order(table, host, unix_time) {
                Some(kind) => Purpose::Order(kind),
                None if next_check.is_none_or(|time| time <= now) => Purpose::Check,
                None => continue,
            };
            if table.settings.covers(name) {
                due.push(DueJob { purpose, next_check, name });
            }
        }
        due.sort_unstable();
        let started: Vec<_> = due.into_iter().take(STARTS_PER_TICK).map(|job| job.name.clone()).collect();
        self.names.extend(started.iter().map(|name| (name.clone(), NameState::Running)));
        started
    }

    pub(super) fn finish(&mut self, name: HostName, next_check: Instant) {
        self.names.insert(name, NameState::Waiting { next_check });
    }

    /// A running name stays, so that it cannot get a second job if it returns to the table.
    pub(super) fn forget_removed_names(&mut self, table: &Acme) {
        self.names
            .retain(|name, state| matches!(state, NameState::Running) || table.hosts.contains_key(name));
    }
}
