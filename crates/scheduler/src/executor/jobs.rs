//! Runs slow work in the background, because a step must never be late for stopping an exclusive unit.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_host::hint::causes;
use corediscover_host::program;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the number of processes when all units of a machine start or fail together.
static QUERIES: Semaphore = Semaphore::const_new(4);

/// Runs a program that normally finishes at once.
pub(super) async fn query(name: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let _permit = QUERIES.acquire().await?;
    program::run(name, arguments, QUERY_TIMEOUT).await
}

/// One task for each key. Each task has its own set, which cancels it when it is dropped.
pub(super) struct Jobs<K, T>(BTreeMap<K, JoinSet<anyhow::Result<T>>>);

impl<K, T> Default for Jobs<K, T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone, T: Send + 'static> Jobs<K, T> {
    /// Starts the tasks that are missing for these keys, and cancels those of all other keys.
    pub(super) fn run_only<F>(&mut self, keys: Vec<K>, work: impl Fn(K) -> F)
    where
        F: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        self.0.retain(|key, _| keys.contains(key));
        for key in keys {
            let task = self.0.entry(key.clone()).or_default();
            if task.is_empty() {
                task.spawn(work(key));
            }
        }
    }

    /// Removes the finished tasks, and returns their results.
    pub(super) fn take_finished(&mut self) -> Vec<(K, Result<T, String>)> {
        let mut results = Vec::new();
        self.0.retain(|key, task| {
            let Some(joined) = task.try_join_next() else { return true };
            let result = joined.unwrap_or_else(|error| Err(error.into()));
            results.push((key.clone(), result.map_err(|error| causes(&error))));
            false
        });
        results
    }
}
