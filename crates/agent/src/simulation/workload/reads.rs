//! Checks that the simulated users never read a stale or unknown value.

use std::collections::BTreeMap;

use bytes::Bytes;
use corediscover_agent_core::handle::ReadMode;
use corediscover_base::names::ClusterId;
use tokio::time::Instant;

use super::{Operation, Outcome, Request};
use crate::simulation::cluster_history::ClusterHistory;
use crate::simulation::oracle::Oracle;

/// Checks the reads of a key. A consistent read must return a value that the key had at some moment after the
/// request began, in the queried agent's cluster or in a successor.
pub(super) fn check_key(done: &[Operation], key: &str, oracle: &Oracle) {
    let mut histories: BTreeMap<Option<&ClusterId>, Vec<KeyHistory>> = BTreeMap::new();
    for one in done {
        let (Request::Read { key: of, mode }, Outcome::Value(value)) = (&one.what, &one.reported) else {
            continue;
        };
        if *of != key {
            continue;
        }
        let histories = histories.entry(one.cluster.as_ref()).or_insert_with(|| {
            oracle.histories_since(one.cluster.as_ref()).map(|line| KeyHistory::of(key, line, done)).collect()
        });
        let mut floors = histories.iter().map(|history| history.floor(one.started_at));
        let fresh = histories.iter().any(|history| history.shows(value.as_ref(), *mode, one.started_at));
        assert!(
            fresh,
            "a read returned a stale or unknown value (index {:?} was already observed): {one:?}",
            floors.next().unwrap_or(0)
        );
    }
}

/// The values of a key in one cluster, and when a user learned of each.
struct KeyHistory {
    /// Each value with the index of its change.
    values: Vec<(u64, Option<Bytes>)>,
    known: Vec<(Instant, u64)>,
}

impl KeyHistory {
    fn of(key: &str, line: &ClusterHistory, done: &[Operation]) -> Self {
        let (places, values) = (line.places(), line.values_of(key));
        // Index of each value that was written exactly once.
        let mut came: BTreeMap<&Bytes, Option<u64>> = BTreeMap::new();
        for (index, value) in &values {
            if let Some(value) = value {
                came.entry(value).and_modify(|place| *place = None).or_insert(Some(*index));
            }
        }
        let reported = |one: &Operation| match (&one.what, &one.reported) {
            (Request::Write { key: Some(of), command }, Outcome::Written(_)) if *of == key => {
                let places = places.get(command).filter(|places| places.len() == 1)?;
                places.first().map(|(index, _)| *index)
            }
            // Once a consistent read has returned a write, acknowledged or not, later reads must return that
            // value or a newer one.
            (
                Request::Read { key: of, mode: ReadMode::Default | ReadMode::Consistent },
                Outcome::Value(Some(value)),
            ) if *of == key => came.get(value).copied().flatten(),
            _ => None,
        };
        let known = done.iter().filter_map(|one| Some((one.received, reported(one)?))).collect();
        Self { values, known }
    }

    /// The highest index that any user had observed before this time.
    fn floor(&self, before: Instant) -> u64 {
        self.known.iter().filter(|(at, _)| *at < before).map(|(_, index)| *index).max().unwrap_or(0)
    }

    /// Whether a read that began at this time may return this value.
    fn shows(&self, value: Option<&Bytes>, mode: ReadMode, started_at: Instant) -> bool {
        let floor = self.floor(started_at);
        let mut ends = self.values.iter().skip(1).map(|(since, _)| *since).chain([u64::MAX]);
        self.values.iter().any(|(_, was)| {
            let end = ends.next().unwrap_or(u64::MAX);
            was.as_ref() == value && (end > floor || mode == ReadMode::Stale)
        })
    }
}
