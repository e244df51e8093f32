//! The configuration of JWT auth methods, and the validation of a JWT's claims against it.

mod claims;
mod config;

use serde::{Deserialize, Serialize};

pub use self::claims::Attributes;
pub use self::config::{JwtConfig, KEYS_MAX, KeySource};

/// Why a login failed. Anybody can read these messages, so they contain neither the JWT nor the auth method's
/// configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LoginError {
    #[error("ACL not found: auth method {0:?} not found")]
    NoMethod(String),
    /// The JWT is invalid, or grants nothing.
    #[error("Permission denied: {0}")]
    Denied(String),
    #[error("The auth method's signing keys are unavailable. The leader's log has the cause.")]
    NoKeys,
    #[error("Too many logins are in progress. Retry in a second.")]
    Busy,
}

impl LoginError {
    pub fn denied(reason: impl Into<String>) -> Self {
        Self::Denied(reason.into())
    }
}
