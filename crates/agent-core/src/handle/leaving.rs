//! Coordinates a graceful leave of the cluster.

use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

/// How an operator wants an agent to leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveMode {
    /// The agent leaves only if the cluster can spare it.
    Checked,
    /// The agent leaves even if no machine replaces it.
    Forced,
    /// The agent is checked and replaced as for a leave, but stays a member.
    PrepareOnly,
}

/// A warning for the operator, if there is one, or the reason why the leave failed.
pub type LeaveResult = Result<Option<String>, String>;

/// Signals a request to leave the cluster, and its completion. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Leaving {
    asked: CancellationToken,
    done: CancellationToken,
    /// The operators' requests that wait for a result, oldest first.
    requests: watch::Sender<Vec<(LeaveMode, oneshot::Sender<LeaveResult>)>>,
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

    /// Sends an operator's request, and waits for its result.
    pub async fn request(&self, mode: LeaveMode) -> Option<LeaveResult> {
        let (sender, result) = oneshot::channel();
        self.requests.send_modify(|requests| requests.push((mode, sender)));
        tokio::select! {
            biased;
            result = result => result.ok(),
            // The agent has left because of a signal or another request.
            () = self.done.cancelled() => Some(Ok(None)),
        }
    }

    /// Waits for a request, and returns the mode of the oldest one.
    pub async fn next_request(&self) -> Option<LeaveMode> {
        let mut requests = self.requests.subscribe();
        let waiting = requests.wait_for(|requests| !requests.is_empty()).await.ok()?;
        waiting.first().map(|(mode, _)| *mode)
    }

    /// Sends the result to all requests with this mode.
    pub fn respond(&self, mode: LeaveMode, result: &LeaveResult) {
        self.requests.send_modify(|requests| {
            for (_, sender) in requests.extract_if(.., |(requested, _)| *requested == mode) {
                // The operator may have disconnected.
                drop(sender.send(result.clone()));
            }
        });
    }
}
