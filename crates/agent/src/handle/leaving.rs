//! Coordinates a graceful leave of the cluster.

use tokio_util::sync::CancellationToken;

/// Signals a request to leave the cluster, and its completion. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Leaving {
    asked: CancellationToken,
    done: CancellationToken,
}

impl Leaving {
    /// Asks the agent to leave, and waits until it has left. The process stops after that.
    pub async fn leave(&self) {
        self.asked.cancel();
        self.done.cancelled().await;
    }

    /// Completes when a leave has been requested.
    pub async fn asked(&self) {
        self.asked.cancelled().await;
    }

    /// Signals that the agent has left.
    pub fn finish(&self) {
        self.done.cancel();
    }
}
