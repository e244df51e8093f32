//! Reads and writes Consul's JSON. One file per family of API paths.
//!
//! In: bytes become a [`serde_json::Value`] ([`syntax`]), a field table turns it into a value that cannot be wrong
//! ([`fields`] and the families). Out: a serde type, written by [`go`], or a row that appends its own bytes ([`json`]).
//! Nothing here knows a socket or a status code.

pub mod acl;
pub mod agent;
pub mod catalog;
pub mod check_definition;
pub mod config_entry;
pub mod debug_config;
pub mod fields;
pub mod filter;
pub mod go;
pub mod health;
pub mod json;
pub mod kv;
pub mod mesh;
pub mod prepared_query;
#[cfg(test)]
mod properties;
pub mod service_definition;
pub mod session;
pub mod summary;
pub mod syntax;
pub mod txn;

pub use self::check_definition::decode_check;
pub use self::fields::DecodeError;
pub use self::service_definition::decode_service;

/// Why a request body was refused. The texts are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// Invalid JSON, or a field of the wrong type.
    #[error("Request decode failed: {0}")]
    Decode(#[from] DecodeError),
    /// Valid JSON, but not a valid registration.
    #[error("{0}")]
    Invalid(String),
    /// The check is invalid.
    #[error("Invalid check: {0}")]
    InvalidCheck(String),
    /// A check in the registration of another node. Consul's servers refuse it.
    #[error("check node {check:?} does not match node {node:?}")]
    ForeignCheck {
        /// The node that the check names.
        check: String,
        /// The node that is registered.
        node: String,
    },
    /// A refusal that comes from Consul's servers, not from its agents.
    #[error("{0}")]
    Server(&'static str),
}
