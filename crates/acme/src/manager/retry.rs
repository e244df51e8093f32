//! Decides when to register the account, and backs off while the registration fails.

use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::acme::{Acme, Settings};
use tokio::time::Instant;

use super::status::AccountStatus;
use crate::model::Failure;

/// The bounds of the backoff while the CA is down.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_mins(10);
/// Let's Encrypt limits new accounts for this long. A longer delay could let certificates expire.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(3);

/// The reason for an attempt to register the account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// An operator has changed the settings or cleared the error. The attempt begins at once, and resets the backoff.
    Operator,
    /// The account needs a registration, and the delay after the last attempt has passed.
    Timer,
}

/// The outcome of this leader's last attempt.
#[derive(Debug, Clone, Copy)]
enum State {
    NotAttempted,
    /// The delay limits the rate of requests if the account needs another registration right away.
    Succeeded {
        retry_at: Instant,
    },
    /// `retry_at` is more than `backoff` after the failure if the CA has requested a longer delay.
    Failed {
        backoff: Duration,
        retry_at: Instant,
    },
}

/// The state is not replicated, so a new leader begins without a backoff.
#[derive(Debug)]
pub(super) struct RetrySchedule {
    /// The settings of the last attempt, or the initial settings before the first attempt.
    settings: Arc<Settings>,
    state: State,
}

impl RetrySchedule {
    pub(super) fn new(settings: Arc<Settings>) -> Self {
        Self { settings, state: State::NotAttempted }
    }

    /// Returns the reason to begin an attempt now, if there is one.
    pub(super) fn trigger(&self, table: &Acme, now: Instant) -> Option<Trigger> {
        if !table.settings.is_on() {
            return None;
        }
        if table.settings != self.settings {
            return Some(Trigger::Operator);
        }
        match self.state {
            // The failure was recorded in the table, so an operator's command has cleared it since.
            State::Failed { .. } if table.error.is_none() => Some(Trigger::Operator),
            State::Failed { retry_at, .. } | State::Succeeded { retry_at } if now < retry_at => None,
            State::NotAttempted | State::Succeeded { .. } | State::Failed { .. } => {
                AccountStatus::of(table).needs_registration().then_some(Trigger::Timer)
            }
        }
    }

    /// Records the result of an attempt that used `settings` and ended at `now`.
    pub(super) fn record(
        &mut self,
        trigger: Trigger,
        settings: Arc<Settings>,
        result: &Result<(), Failure>,
        now: Instant,
    ) {
        self.settings = settings;
        self.state = match result {
            Ok(()) => State::Succeeded { retry_at: now + BACKOFF_MIN },
            Err(failure) => {
                let backoff = self.next_backoff(trigger);
                State::Failed { backoff, retry_at: now + backoff.max(requested_delay(failure)) }
            }
        };
    }

    fn next_backoff(&self, trigger: Trigger) -> Duration {
        let previous = match self.state {
            State::NotAttempted | State::Succeeded { .. } => BACKOFF_MIN,
            State::Failed { backoff, .. } => backoff,
        };
        match trigger {
            Trigger::Operator => BACKOFF_MIN,
            Trigger::Timer => (previous * 3 / 2).min(BACKOFF_MAX),
        }
    }
}

/// The delay from the CA's `Retry-After` header, or zero.
fn requested_delay(failure: &Failure) -> Duration {
    let seconds = failure.retry_after.unwrap_or_default();
    Duration::from_secs(seconds.unsigned_abs()).min(RETRY_AFTER_MAX)
}
