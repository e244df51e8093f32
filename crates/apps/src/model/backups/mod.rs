//! The pure parts of `app backups` and `app restore`.

mod choice;
mod listing;
mod restoration;

pub use self::choice::{Moment, choose, find_set, shown_time};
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
