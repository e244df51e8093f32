//! Tracks commands that the registry has permanently rejected. They are not resent until something changes,
//! because that would only fill the registry's log.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_registration::{Command, Service};
use tokio::time::Instant;

/// A rejected command is retried after this time anyway, because the registry may have changed during a
/// brief, unnoticed restart.
const TRY_AGAIN_INTERVAL: Duration = Duration::from_mins(10);

/// The rejected commands, keyed by their description.
#[derive(Default)]
pub(super) struct Refusals(BTreeMap<String, Refusal>);

struct Refusal {
    /// The rejected service; `None` for commands other than registrations.
    service: Option<Service>,
    reason: String,
    at: Instant,
}

impl Refusals {
    /// Returns the reason why the registry would reject the command again, or `None` if the command should be
    /// sent.
    pub(super) fn reason(&self, operation: &str, command: &Command, now: Instant) -> Option<&str> {
        let refusal = self.0.get(operation)?;
        let is_same = refusal.service.as_ref() == service_of(command);
        (is_same && now - refusal.at < TRY_AGAIN_INTERVAL).then_some(refusal.reason.as_str())
    }

    /// Records that the registry has rejected the command.
    pub(super) fn add(&mut self, operation: String, command: &Command, reason: String, at: Instant) {
        self.0.insert(operation, Refusal { service: service_of(command).cloned(), reason, at });
    }

    /// Forgets every command whose description is not in `failed`.
    pub(super) fn keep_only(&mut self, failed: &BTreeMap<String, String>) {
        self.0.retain(|operation, _| failed.contains_key(operation));
    }

    /// Forgets every rejection, because the registry may have changed.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The service without its health, which changes often and never causes a rejection.
fn service_of(command: &Command) -> Option<&Service> {
    match command {
        Command::Register(wanted) => Some(&wanted.service),
        _ => None,
    }
}
