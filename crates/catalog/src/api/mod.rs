//! Decodes and encodes Consul's JSON, with one file per group of API paths.
//!
//! Requests are parsed into a [`serde_json::Value`], which a field table turns into a validated type. Responses are
//! either serde types, or rows that append their own bytes. Both directions build on [`crate::encoding`]. This
//! module does not deal with sockets or status codes.

pub mod acl;
pub mod agent;
pub mod authorize;
pub mod catalog;
pub mod check_definition;
pub mod config_entry;
pub mod debug_config;
pub mod filter;
pub mod health;
pub mod kv;
pub mod mesh;
pub mod ports;
pub mod prepared_query;
#[cfg(test)]
mod properties;
pub mod service_definition;
pub mod session;
pub mod summary;
pub mod txn;

pub use self::check_definition::decode_check;
pub use self::service_definition::decode_service;
use crate::encoding::fields::DecodeError;

/// Why a request body was rejected. The messages are Consul's.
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
    /// A check names a different node than the registration does. Consul's servers reject this.
    #[error("check node {check:?} does not match node {node:?}")]
    ForeignCheck {
        /// The node that the check names.
        check: String,
        /// The node that is registered.
        node: String,
    },
    /// An error that Consul reports from its servers, not from its agents.
    #[error("{0}")]
    Server(&'static str),
}
