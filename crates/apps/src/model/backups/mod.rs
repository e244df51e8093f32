//! The pure parts of `app backups` and `app restore`.

mod capacity;
mod choice;
mod listing;
mod restoration;

pub use self::capacity::{BackupFacts, NewData, Outlook, StoreSize};
pub use self::choice::{Moment, before_update, choose, find_set, last_common_instant, shown_time};
pub use self::listing::{Listing, survives_only_here};
pub use self::restoration::{Item, Restoration, RestoreOptions};

/// The reason why a command cannot go on, and the way to fix that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub reason: String,
    pub advice: String,
}

fn refuse<T>(reason: impl Into<String>, advice: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal { reason: reason.into(), advice: advice.into() })
}
