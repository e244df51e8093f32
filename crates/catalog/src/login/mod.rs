//! The rules for exchanging a JWT for an ACL token.
//!
//! The leader verifies the signature. This module decides everything else: whether the claims are acceptable,
//! and which permissions the binding rules grant for them.

mod binding;
mod claims;
mod config;
mod jwt;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::binding::{RULES_MAX, bind, check_rule};
pub use self::claims::Attributes;
pub use self::config::{JwtConfig, KEYS_MAX, KeySource};
pub use self::jwt::Jwt;
use crate::catalog::tables::acl::{Grants, Link};

/// The properties of the token that a verified JWT is exchanged for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Bindings {
    /// The revision of the auth method that the JWT was verified against.
    pub revision: u64,
    pub roles: Vec<Link>,
    pub grants: Grants,
}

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
