//! The decisions about applications, without I/O.

pub mod clashes;
pub mod compose;
pub mod connections;
pub mod container;
pub mod data;
pub mod exposure;
pub mod homes;
pub mod image;
pub mod keys;
pub mod machine_request;
pub mod plan;
pub mod record;
pub mod restart;
pub mod rollout;
pub mod running;
pub mod shared_names;
pub mod snapshot;
pub mod summary;
pub mod target;
#[cfg(test)]
mod tests;
pub mod translate;
pub mod unit;

use std::fmt;

pub const SERVICES_MAX: usize = 64;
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

/// The first hexadecimal digits of a SHA-256.
pub fn short_digest(text: &str, digits: usize) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().take(digits / 2).map(|byte| format!("{byte:02x}")).collect()
}
