//! Maintains the account, and starts the jobs that are due.
//!
//! The two loops communicate only through the replicated table, from which both derive the account's `status`. The loop in
//! `account` registers the account whenever `retry` permits it. The loop in `jobs` runs while the account is usable.

mod account;
mod jobs;
mod retry;
mod status;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::cluster::Cluster;

/// The times in the table are wall-clock times, so they are polled rather than awaited.
const TICK: Duration = Duration::from_millis(1024);

/// Orders and renews certificates until the future is dropped.
pub fn run(cluster: &dyn Cluster) -> BoxFuture<'_, !> {
    Box::pin(async move {
        tokio::select! {
            never = account::maintain(cluster) => never,
            never = jobs::run(cluster) => never,
        }
    })
}
