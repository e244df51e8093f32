//! Measures CPU time precisely enough for a single request.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::process::{self, TICK};

/// The longest wait for the processes to finish their work.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The CPU time that some processes had used at one moment.
#[derive(Default)]
pub(super) struct Reading {
    threads: BTreeMap<PathBuf, Duration>,
    /// The coarse total of each process, which includes the threads that have exited.
    totals: BTreeMap<u32, Duration>,
}

impl Reading {
    /// Waits until all threads sleep. Work that follows a response is then included, and the counters are exact: the
    /// kernel updates the counter of a running thread only at each tick.
    pub(super) async fn when_idle(ids: &[u32]) -> Result<Self> {
        let start = Instant::now();
        while ids.iter().any(|id| process::is_running(*id)) && start.elapsed() < IDLE_TIMEOUT {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        let mut reading = Self::default();
        for id in ids {
            reading.threads.extend(process::thread_cpu(*id)?);
            reading.totals.insert(*id, process::cpu(&[*id])?);
        }
        Ok(reading)
    }

    pub(super) fn since(&self, earlier: &Self) -> Duration {
        let precise: Duration = increases(&earlier.threads, &self.threads).sum();
        // A total is rounded by up to two ticks. Any further excess is the work of threads that have exited.
        let coarse = increases(&earlier.totals, &self.totals).map(|time| time.saturating_sub(TICK * 2));
        precise.max(coarse.sum())
    }
}

fn increases<K: Ord>(
    earlier: &BTreeMap<K, Duration>,
    later: &BTreeMap<K, Duration>,
) -> impl Iterator<Item = Duration> {
    later.iter().map(move |(key, time)| time.saturating_sub(earlier.get(key).copied().unwrap_or_default()))
}
