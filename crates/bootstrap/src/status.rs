//! Reports what the machine is waiting for, to the log and systemd: on each change, and repeatedly while it lasts.
//!
//! A waiting machine reports itself to systemd as ready, because its dependency may start only after the
//! units that the boot waits for. An example is an etcd that cloud-init's last stage starts.

use std::time::Duration;

use corediscover_election::Waiting;
use sd_notify::NotifyState;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// Interval of repeated messages while no agent runs.
const REMIND_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of repeated messages while the agent runs. It is longer, because by then only new machines need
/// the store.
const REMIND_INTERVAL_RUNNING: Duration = Duration::from_mins(10);

/// The current reason for waiting, and when the wait began.
pub(super) struct Status {
    store: String,
    waiting: Option<(Waiting, Instant, Instant)>,
    running: bool,
}

impl Status {
    /// `store` is the store's name for messages.
    pub(super) fn new(store: String) -> Self {
        Self { store, waiting: None, running: false }
    }

    /// Sets a new reason for waiting.
    pub(super) fn wait(&mut self, waiting: Waiting, running: bool) {
        let now = Instant::now();
        let same_kind = |(before, ..): &(Waiting, Instant, Instant)| {
            std::mem::discriminant(before) == std::mem::discriminant(&waiting)
        };
        let since =
            self.waiting.as_ref().filter(|before| same_kind(before)).map_or(now, |(_, since, _)| *since);
        // A store that is down fails in many different ways; log only one message for them.
        let reported =
            self.waiting.as_ref().filter(|_| matches!(waiting, Waiting::Store { .. }) && since != now);
        let reported = reported.map(|(_, _, reported)| *reported);
        self.running = running;
        self.waiting = Some((waiting, since, reported.unwrap_or(now)));
        if reported.is_none() {
            self.log();
        }
    }

    /// Clears the reason for waiting.
    pub(super) fn settled(&mut self) {
        self.waiting = None;
    }

    /// Repeats the message if it is due.
    pub(super) fn remind(&mut self) {
        let interval = if self.running { REMIND_INTERVAL_RUNNING } else { REMIND_INTERVAL };
        if let Some((_, _, reported)) = &mut self.waiting
            && reported.elapsed() >= interval
        {
            *reported = Instant::now();
            self.log();
        }
    }

    /// Sets the status line in systemd.
    pub(super) fn publish(&self, text: &str) {
        self.notify(&[NotifyState::Status(text)]);
    }

    #[allow(clippy::unused_self, reason = "all messages to systemd go through this value")]
    fn notify(&self, states: &[NotifyState<'_>]) {
        if let Err(error) = sd_notify::notify(states) {
            debug!("cannot report the status to systemd: {error}");
        }
    }

    fn log(&self) {
        let Some((waiting, since, _)) = &self.waiting else { return };
        let seconds = since.elapsed().as_secs();
        let text = match waiting {
            Waiting::Store { reason } => format!("{} cannot be used: {reason}", self.store),
            waiting => waiting.to_string(),
        };
        match waiting {
            _ if self.running && matches!(waiting, Waiting::Store { .. }) => {
                warn!(waiting_seconds = seconds, "{text}; the agent does not need it");
            }
            Waiting::Store { .. } | Waiting::Stuck { .. } | Waiting::Conflict { .. } => {
                warn!(waiting_seconds = seconds, "waiting: {text}");
            }
            _ => info!(waiting_seconds = seconds, "waiting: {text}"),
        }
        if !self.running {
            self.notify(&[NotifyState::Ready, NotifyState::Status(&format!("waiting: {text}"))]);
        }
    }
}
