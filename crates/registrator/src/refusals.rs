//! Commands that the registry has refused for good. They are not sent again until something changes: repeating them would only
//! fill the registry's log.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_model::registration::{Command, Service};
use tokio::time::Instant;

/// After this time a refused command is sent again all the same: the registry may have changed unnoticed, in a short restart.
const TRY_AGAIN_INTERVAL: Duration = Duration::from_mins(10);

/// The refused commands by their description.
#[derive(Default)]
pub(super) struct Refusals(BTreeMap<String, Refusal>);

struct Refusal {
    /// The refused service; `None` for commands that only name one.
    service: Option<Service>,
    why: String,
    at: Instant,
}

impl Refusals {
    /// Why the registry would refuse the command again; `None` if it has to be asked.
    pub(super) fn reason(&self, what: &str, command: &Command, now: Instant) -> Option<&str> {
        let refusal = self.0.get(what)?;
        let is_same = refusal.service.as_ref() == service_of(command);
        (is_same && now - refusal.at < TRY_AGAIN_INTERVAL).then_some(refusal.why.as_str())
    }

    /// Notes that the registry has refused the command.
    pub(super) fn add(&mut self, what: String, command: &Command, why: String, at: Instant) {
        self.0.insert(what, Refusal { service: service_of(command).cloned(), why, at });
    }

    /// Forgets commands that are no longer needed; `failed` has the descriptions of those that are.
    pub(super) fn keep_only(&mut self, failed: &BTreeMap<String, String>) {
        self.0.retain(|what, _| failed.contains_key(what));
    }

    /// Forgets every refusal, because the registry may have changed.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The service without its health, which changes all the time and is no reason for a refusal.
fn service_of(command: &Command) -> Option<&Service> {
    match command {
        Command::Register(wanted) => Some(&wanted.service),
        _ => None,
    }
}
