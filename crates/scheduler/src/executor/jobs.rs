//! Runs slow work in the background, because a step must never be late for stopping an exclusive unit.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_host::hint::causes;
use corediscover_host::program;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the number of processes when all units of a machine start or fail together.
static QUERIES: Semaphore = Semaphore::const_new(4);

/// Runs a program that normally finishes at once.
pub(super) async fn query(name: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let _permit = QUERIES.acquire().await?;
    program::run(name, arguments, QUERY_TIMEOUT).await
}

/// One task for each key.
pub(super) struct Jobs<K, T>(BTreeMap<K, Job<T>>);

enum Job<T> {
    /// The set has one task, and cancels it when it is dropped.
    Running(JoinSet<anyhow::Result<T>>),
    Finished(Result<T, String>),
}

impl<T> Job<T> {
    fn finished(joined: Result<anyhow::Result<T>, JoinError>) -> Self {
        Self::Finished(joined.unwrap_or_else(|error| Err(error.into())).map_err(|error| causes(&error)))
    }
}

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
            self.0.entry(key.clone()).or_insert_with(|| Job::Running(JoinSet::from_iter([work(key)])));
        }
    }

    /// Waits until all tasks have finished, so that one step handles them together. It never returns if none is running.
    pub(super) async fn finish(&mut self) {
        let mut has_waited = false;
        for job in self.0.values_mut() {
            if let Job::Running(task) = job
                && let Some(joined) = task.join_next().await
            {
                (*job, has_waited) = (Job::finished(joined), true);
            }
        }
        if !has_waited {
            std::future::pending::<()>().await;
        }
    }

    /// Removes the finished tasks, and returns their results.
    pub(super) fn take_finished(&mut self) -> Vec<(K, Result<T, String>)> {
        let mut results = Vec::new();
        for (key, mut job) in std::mem::take(&mut self.0) {
            if let Job::Running(task) = &mut job
                && let Some(joined) = task.try_join_next()
            {
                job = Job::finished(joined);
            }
            match job {
                Job::Finished(result) => results.push((key, result)),
                running @ Job::Running(_) => drop(self.0.insert(key, running)),
            }
        }
        results
    }
}
