//! The rules for exchanging a JWT for an ACL token.
//!
//! The leader verifies the signature, and [`crate::acl::jwt`] decides whether the claims are acceptable. This module
//! parses the JWT, and determines which permissions the binding rules grant for its claims.

mod binding;
mod jwt;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::binding::{RULES_MAX, bind, check_rule};
pub use self::jwt::Jwt;
use crate::state::tables::acl::{Grants, Link};

/// The properties of the token that a verified JWT is exchanged for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Bindings {
    /// The revision of the auth method that the JWT was verified against.
    pub revision: u64,
    pub roles: Vec<Link>,
    pub grants: Grants,
}
