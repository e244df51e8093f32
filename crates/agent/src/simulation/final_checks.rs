//! The final phase of each simulation run: all faults are removed, and the cluster must recover completely.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::time::Duration;

use corediscover_agent_core::testing::poll;
use corediscover_catalog::sync::servers::REPLACEMENTS_PER_HOUR_MAX;
use corediscover_host::disk::simulated::Faults;
use corediscover_host::simulation::network::NetworkConditions;
use corediscover_host::simulation::running;
use tokio::time::Instant;

use super::World;

/// Timeout for the cluster to recover after all faults are removed.
const QUIET_MAX: Duration = Duration::from_secs(90);
/// Time before an operator recovers a cluster that lost its quorum, and between two attempts.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for which the hourly replacement limit can delay a replacement.
const HELD_BACK_MAX: Duration = Duration::from_mins(61);
/// Timeout for user requests to finish after recovery. Requests to an unresponsive machine fail after 7 s.
/// Requests to a server's old address fail as soon as gossip has spread the new one.
const SERVED_MAX: Duration = Duration::from_secs(10);

impl World {
    /// After all faults are removed there must be one leader, the right voters, and the same data everywhere, and
    /// user requests must succeed.
    pub(super) async fn check_at_the_end(&mut self) {
        self.net.heal();
        self.net.weather(NetworkConditions::default());
        let (mut begin, mut waited) = (Instant::now(), false);
        let mut recovering = Duration::ZERO;
        loop {
            for number in 0..self.machines.len() {
                if let Some(process) = &self.machines[number].process {
                    running::resume(process.number);
                }
                self.machines[number].disk.set(|faults| *faults = Faults::default());
                if self.machines[number].process.is_none()
                    && let Some(error) = self.start(number).await
                {
                    panic!("{} does not start on a healthy disk: {error}", self.machines[number].name);
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.check_invariants().await;
            let wrong = self.what_is_wrong();
            if wrong.is_some() && self.ruin.is_some() && begin.elapsed() >= recovering + RECOVERY_INTERVAL {
                recovering = begin.elapsed();
                self.recover(0, None).await;
            }
            match wrong {
                None => break,
                Some(_) if begin.elapsed() < QUIET_MAX => {}
                Some(_) if !waited && self.is_held_back() => {
                    tokio::time::advance(HELD_BACK_MAX).await;
                    (waited, begin) = (true, Instant::now());
                }
                Some(wrong) => panic!("after {QUIET_MAX:?} without faults: {wrong}"),
            }
        }
        let before = self.users.acknowledged();
        let served = || self.users.acknowledged() != before;
        poll(SERVED_MAX, self.but_pending("no request succeeds"), served).await;
        self.users.stop();
        let received = || !self.users.are_at_work();
        poll(SERVED_MAX, self.but_pending("a request gets no response"), received).await;
        self.check_invariants().await;
        self.users.check(&self.oracle);
    }

    /// Describes a failure, with the requests that are pending at that moment.
    fn but_pending(&self, what: &str) -> impl Display {
        fmt::from_fn(move |text| write!(text, "{what} although no fault is active: {}", self.users.pending()))
    }

    /// Whether the hourly limit of replacements may be the reason for the delay.
    fn is_held_back(&self) -> bool {
        self.oracle.catalog().is_some_and(|catalog| {
            let table = catalog.servers();
            let failed = if self.last_order.is_some() {
                // Several servers may have been missing, so one that was added since does not prove that no
                // nomination failed.
                self.oracle.had_failures()
            } else {
                table.failure.is_some()
            };
            failed || table.history.len() >= REPLACEMENTS_PER_HOUR_MAX
        })
    }

    /// Describes the first deviation from a healthy cluster. A healthy cluster has the wanted number of live
    /// voters, only clients besides them, one leader, and the same data and keyring everywhere.
    fn what_is_wrong(&self) -> Option<String> {
        let mut leaders = 0;
        let mut servers = BTreeSet::new();
        for machine in &self.machines {
            let Some(process) = &machine.process else {
                return Some(format!("{} is not running", machine.name));
            };
            if process.leave.is_cancelled() {
                return Some(format!("{} is leaving", machine.name));
            }
            if let Some(server) = process.server() {
                let view = server.view();
                leaders += usize::from(view.leads);
                servers.insert(view.id);
            }
            let (index, cluster) = {
                let catalog = process.replica.load();
                (catalog.index(), catalog.cluster().cloned())
            };
            if cluster.as_ref() != self.oracle.cluster() {
                return Some(format!(
                    "{} is in {cluster:?}, not in {:?}",
                    machine.name,
                    self.oracle.cluster()
                ));
            }
            if index + 20 < self.oracle.last() {
                return Some(format!("{} is at index {index} of {}", machine.name, self.oracle.last()));
            }
        }
        if let Some(wrong) = self.keyring_mismatch() {
            return Some(wrong);
        }
        if leaders != 1 {
            return Some(format!("there are {leaders} leaders"));
        }
        for (machine, server) in
            self.machines.iter().filter_map(|machine| Some((machine, machine.process.as_ref()?.server()?)))
        {
            let voters: BTreeSet<u64> = server.view().voters.into_iter().collect();
            if voters != servers {
                let name = &machine.name;
                return Some(format!("{name} has voters {voters:x?}, and servers are {servers:x?}"));
            }
        }
        let wanted = self.wanted();
        if servers.len() != wanted {
            return Some(format!("{} servers vote, not {wanted}", servers.len()));
        }
        let nomination = self.oracle.catalog().and_then(|catalog| catalog.servers().nomination.clone());
        nomination.map(|nomination| format!("{} is still nominated", nomination.node))
    }
}
