//! The agent's departure from its cluster.

use tokio_util::sync::CancellationToken;

/// A request to leave the cluster, and its end. All clones share it.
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

    /// Completes when somebody has asked.
    pub async fn asked(&self) {
        self.asked.cancelled().await;
    }

    /// The agent has left.
    pub fn finish(&self) {
        self.done.cancel();
    }
}
