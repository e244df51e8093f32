//! The decisions about applications, without I/O.

pub mod adoption;
pub mod backups;
pub mod changes;
pub mod clashes;
pub mod compose;
pub mod connections;
pub mod container;
pub mod data;
pub mod exposure;
pub mod hints;
pub mod image;
pub mod job_summary;
pub mod keys;
pub mod local;
pub mod machine_call;
pub mod machine_facts;
pub mod machine_request;
pub mod pinning;
pub mod plan;
pub mod plan_summary;
pub mod platform;
pub mod record;
pub mod resources;
pub mod restart;
pub mod rollout;
pub mod running;
pub mod schemes;
pub mod shared_names;
pub mod snapshot;
pub mod stats;
pub mod stopping;
pub mod summary;
pub mod target;
#[cfg(test)]
mod tests;
pub mod translate;
pub mod unit;

use std::fmt;

use corediscover_base::table::visible;

pub const SERVICES_MAX: usize = 128;
/// The number of replicas in one application.
pub const REPLICAS_MAX: u32 = corediscover_catalog::schedule::application::REPLICAS_MAX;
/// The number of mounts in one application. A plan compares each mount with all others.
pub const MOUNTS_MAX: usize = 1024;

/// A reason why an application cannot be deployed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct Problem {
    /// A path in the Compose file, such as `services.web.ports`.
    pub place: String,
    pub reason: String,
    pub fix: String,
}

impl Problem {
    pub fn new(place: impl fmt::Display, reason: impl fmt::Display, fix: impl fmt::Display) -> Self {
        Self { place: place.to_string(), reason: reason.to_string(), fix: fix.to_string() }
    }

    pub fn in_service(service: &str, key: &str, reason: impl fmt::Display, fix: impl fmt::Display) -> Self {
        Self::new(format!("services.{service}.{key}"), reason, fix)
    }
}

/// A SHA-256 in hexadecimal.
pub fn hex_digest(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The first hexadecimal digits of a SHA-256.
pub fn short_digest(text: &str, digits: usize) -> String {
    hex_digest(text.as_bytes())[..digits].to_owned()
}

/// Lists a few names for a message, and counts the others.
pub fn enumerate(names: impl Iterator<Item: AsRef<str>>) -> String {
    const SHOWN_MAX: usize = 8;
    let mut names = names.fuse();
    let shown: Vec<String> = names.by_ref().take(SHOWN_MAX).map(|name| visible(name.as_ref())).collect();
    match names.count() {
        0 => shown.join(", "),
        others => format!("{} and {others} more", shown.join(", ")),
    }
}
