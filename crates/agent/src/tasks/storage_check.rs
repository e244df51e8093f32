//! Records in the catalog whether this server's disk is full.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::{Consensus, Replica};
use corediscover_catalog::sync::plan_storage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Retry delay after a failed write to the catalog.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Interval between checks while the catalog is up to date.
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Keeps the catalog in sync with `full`, which holds a message while the disk is full. Runs until `stop` is
/// cancelled.
pub(crate) async fn run(
    node: String,
    mut full: watch::Receiver<Option<String>>,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let work = async {
        loop {
            let now = full.borrow_and_update().clone();
            let catalog = replica.load();
            // Shortly after the start the replica may not have this node yet.
            let row = catalog.node(&node);
            let command = row.and_then(|row| plan_storage(row, now.as_deref()));
            let settled = row.is_some() && command.is_none() && now.is_none();
            if let Some(command) = command
                && let Err(error) = consensus.propose(command).await
            {
                tracing::debug!(%error, "cannot record the state of the disk in the catalog");
            }
            let pause = if settled { POLL_INTERVAL } else { RETRY_PAUSE };
            tokio::select! {
                biased;
                changed = full.changed() => changed.context("the server has stopped")?,
                () = tokio::time::sleep(pause) => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        ended = work => ended,
    }
}
