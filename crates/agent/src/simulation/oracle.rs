//! The test oracle: tracks committed entries and leaders across the cluster, and checks every machine against
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{Catalog, Departure, Purpose, Swap};
use corediscover_catalog::sync::servers::REPLACEMENTS_PER_HOUR_MAX;
use corediscover_host::simulation::running::{self, Applied, Founded, RecordedEvent};
use tokio::time::Instant;

use super::cluster_history::ClusterHistory;
use super::machine::Machine;

/// The one-hour window of the replacement limit, minus the duration of a step, because commits are only
/// checked after each step.
const LIMITED: Duration = Duration::from_mins(58);

/// All committed entries in order, for the original cluster and each successor.
pub(super) struct Oracle {
    /// One log per cluster. The first is that of the original cluster.
    histories: Vec<ClusterHistory>,
    /// The last index that each process applied.
    applied: BTreeMap<u64, u64>,
    /// The index at which each process was last compared, for each cluster.
    compared: BTreeMap<(u64, usize), u64>,
    /// Last term and index of the remaining servers' logs when an operator recovered a cluster.
    survivors: BTreeMap<ClusterId, Vec<(u64, u64)>>,
    /// The dead servers replaced in each cluster, with the time.
    replaced: BTreeMap<usize, Vec<(Swap, Instant)>>,
    /// Raft ids of servers that were asked to leave.
    pub(super) leavers: BTreeSet<u64>,
}

impl Default for Oracle {
    fn default() -> Self {
        Self {
            histories: vec![ClusterHistory::default()],
            applied: BTreeMap::new(),
            compared: BTreeMap::new(),
            survivors: BTreeMap::new(),
            replaced: BTreeMap::new(),
            leavers: BTreeSet::new(),
        }
    }
}

impl Oracle {
    /// Records newly applied entries. All members of a cluster must apply the same ones in order.
    pub(super) fn absorb(&mut self) {
        for seen in running::take_seen() {
            match seen {
                RecordedEvent::Applied(applied) => self.apply(applied),
                RecordedEvent::Founded(founded) => self.found(*founded),
            }
        }
    }

    fn apply(&mut self, applied: Applied) {
        let (process, index) = (applied.process, applied.index);
        let last = self.applied.insert(applied.machine, index);
        assert!(last.is_none_or(|last| last < index), "process {process} applied {index} after {last:?}");
        let history = self.history_of(applied.cluster.as_ref());
        if self.histories[history].knows(&applied) {
            return;
        }
        let siblings = self
            .histories
            .iter()
            .filter(|one| one.parent.is_some() && one.parent == self.histories[history].parent);
        let begun = siblings
            .filter(|one| one.has_begun && one.cluster() != self.histories[history].cluster())
            .count();
        assert_eq!(begun, 0, "two successors of one cluster commit");
        let past = self.past_voters(history);
        self.histories[history].commit(applied, &past, &self.leavers);
        self.count_replaced(history);
    }

    /// Checks the hourly limit, which keeps a fault that kills one server after another from consuming all machines.
    fn count_replaced(&mut self, history: usize) {
        let Some(catalog) = self.histories[history].catalog() else { return };
        let known = self.replaced.entry(history).or_default();
        for swap in &catalog.servers().history {
            let dead = matches!(swap.purpose, Purpose::Replace { why: Departure::Dead, .. });
            if !dead || known.iter().any(|(one, _)| one == swap) {
                continue;
            }
            known.push((swap.clone(), Instant::now()));
            let recent = known.iter().filter(|(_, at)| at.elapsed() < LIMITED).count();
            assert!(recent <= REPLACEMENTS_PER_HOUR_MAX, "{recent} dead servers were replaced in an hour");
        }
    }

    /// The index of a cluster in `histories`. Before bootstrap, only index 0 exists.
    fn history_of(&self, cluster: Option<&ClusterId>) -> usize {
        let Some(cluster) = cluster else { return 0 };
        let found = self.histories.iter().position(|history| history.cluster() == Some(cluster));
        let unborn = self.histories[0].cluster().is_none();
        found.unwrap_or_else(|| {
            assert!(unborn, "cluster {cluster} is neither the original cluster nor a successor");
            0
        })
    }

    /// A cluster and all its predecessors, the oldest first.
    fn ancestry(&self, history: usize) -> Vec<usize> {
        let mut found: Vec<usize> =
            std::iter::successors(Some(history), |history| self.histories[*history].parent).collect();
        found.reverse();
        found
    }

    fn past_voters(&self, history: usize) -> BTreeSet<u64> {
        let ancestors = self.ancestry(history);
        ancestors
            .iter()
            .filter(|past| **past != history)
            .flat_map(|past| self.histories[*past].ever.clone())
            .collect()
    }

    /// Records a successor. It must start with all the data of its initial server, and with every committed
    /// entry that any reachable server had.
    fn found(&mut self, founded: Founded) {
        let predecessor =
            super::cluster_history::first_catalog(&founded).servers().predecessors.last().cloned();
        let predecessor = predecessor.expect("a predecessor");
        let parent = self.history_of(Some(&predecessor));
        let history = self.histories[parent].succeeded(parent, founded);
        let survivors = self.survivors.get(&predecessor).map_or_default(Vec::as_slice);
        if let Some(lost) = self.histories[parent].first_lost(&history, survivors) {
            panic!(
                "entry {lost} is missing from the successor although a survivor had it; logs: {survivors:?}"
            );
        }
        self.histories.push(history);
    }

    /// Requires that a successor of this cluster keeps every committed entry in these logs, given by last term and
    /// index.
    pub(super) fn will_keep(&mut self, cluster: &ClusterId, logs: Vec<(u64, u64)>) {
        self.survivors.insert(cluster.clone(), logs);
    }

    /// The latest successor.
    fn present(&self) -> &ClusterHistory {
        let mut history = 0;
        while let Some(next) = (0..self.histories.len())
            .find(|next| self.histories[*next].parent == Some(history) && self.histories[*next].has_begun)
        {
            history = next;
        }
        &self.histories[history]
    }

    /// The number of recoveries between the original cluster and this one.
    pub(super) fn depth(&self, cluster: Option<&ClusterId>) -> usize {
        self.ancestry(self.history_of(cluster)).len()
    }

    /// The catalog after the last committed entry.
    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.present().catalog()
    }

    /// Whether a nomination was withdrawn. The operator command that caused the nomination may still be
    /// pending.
    pub(super) fn had_failures(&self) -> bool {
        self.present().withdrawn
    }

    pub(super) fn cluster(&self) -> Option<&ClusterId> {
        self.present().cluster()
    }

    pub(super) fn last(&self) -> u64 {
        self.present().last()
    }

    pub(super) fn is_born(&self) -> bool {
        self.cluster().is_some()
    }

    /// The logs that may have served a request sent to this cluster: its own and those of its successors.
    pub(super) fn histories_since(
        &self,
        cluster: Option<&ClusterId>,
    ) -> impl Iterator<Item = &ClusterHistory> {
        let from = self.history_of(cluster);
        let later = move |history: &usize| self.ancestry(*history).contains(&from);
        let begun = move |history: &usize| *history == from || self.histories[*history].has_begun;
        (0..self.histories.len()).filter(later).filter(begun).map(|history| &self.histories[history])
    }

    /// Checks that each term has one leader, that no server has forgotten a term, and that each replica equals the
    /// committed data at its index.
    pub(super) fn compare(&mut self, machines: &[Machine]) {
        for machine in machines {
            let Some(process) = &machine.process else { continue };
            if let Some(server) = process.server() {
                let view = server.view();
                let history = self.history_of(view.cluster.as_ref());
                if view.leads {
                    let leader = *self.histories[history].leaders.entry(view.term).or_insert(view.id);
                    assert_eq!(leader, view.id, "two leaders in term {}: {}", view.term, machine.name);
                }
                // A server that forgets its term can vote twice in it. That seldom yields two leaders, because of
                // pre-votes, so the check above would rarely notice.
                if let Some(written) = self.histories[history].term_at(view.applied) {
                    assert!(
                        view.term >= written,
                        "{} has forgotten its term: it is in {}, but has applied an entry of {written}",
                        machine.name,
                        view.term
                    );
                }
            }
            let catalog = process.replica.snapshot();
            let index = catalog.index();
            let history = self.history_of(catalog.cluster());
            let before = self.compared.insert((process.number, history), index);
            assert!(before.is_none_or(|before| before <= index), "{} goes back to {index}", machine.name);
            if index == 0 || before == Some(index) {
                continue;
            }
            let Some(committed) = self.histories[history].catalog_at(index) else {
                panic!(
                    "{} is at index {index}, but the last committed index is {}",
                    machine.name,
                    self.histories[history].last()
                );
            };
            if process.has_all() {
                assert!(*catalog == *committed, "{} has the wrong catalog at {index}", machine.name);
            } else {
                let same = catalog.nodes().eq(committed.nodes())
                    && catalog.services().eq(committed.services())
                    && catalog.cluster() == committed.cluster();
                assert!(same, "the replica of {} differs from the committed state at {index}", machine.name);
            }
        }
    }
}
