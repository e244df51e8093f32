//! The services and checks that are currently registered with the agent.

use std::collections::BTreeMap;

/// A service as the agent reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisteredService {
    pub name: String,
    /// Tags, in order.
    pub tags: Vec<String>,
    pub address: String,
    pub port: u16,
    /// Metadata. Agents older than Consul 1.0 never have any.
    pub meta: BTreeMap<String, String>,
}

/// A check as the agent reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisteredCheck {
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// The notes given when the check was created.
    pub notes: String,
}

/// The agent's services and checks, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registered {
    pub services: BTreeMap<String, RegisteredService>,
    pub checks: BTreeMap<String, RegisteredCheck>,
}
