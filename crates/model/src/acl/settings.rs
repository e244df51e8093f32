//! `acl` in the configuration of an agent.

use std::time::Duration;

use super::{DefaultPolicy, Secret};

/// What an agent without a server to ask does with a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// `extend-cache` and `async-cache`: what it knows about the token still counts. One that it does not know has no rights.
    #[default]
    ExtendCache,
    /// `allow`: a token that it does not know may do everything.
    Allow,
    /// `deny`: no token may do anything.
    Deny,
}

/// The settings, with Consul's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether requests need permissions at all.
    pub enabled: bool,
    /// What counts where no rule does.
    pub default_policy: DefaultPolicy,
    /// What counts when no server answers.
    pub down_policy: DownPolicy,
    /// How long the answer of a server about a token counts.
    pub token_ttl: Duration,
    /// Whether lists of keys need [`super::Access::List`].
    pub enable_key_list_policy: bool,
    /// The agent's own tokens.
    pub tokens: Tokens,
}

/// Tokens in the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    /// A management token that the first leader creates.
    pub initial_management: Option<Secret>,
    /// Counts for requests without a token.
    pub default: Option<Secret>,
    /// For what the agent itself writes and reads.
    pub agent: Option<Secret>,
    /// Gives access to this agent while no server answers.
    pub agent_recovery: Option<Secret>,
    /// For registrations in configuration files.
    pub config_file_service_registration: Option<Secret>,
    /// Counts for questions over DNS.
    pub dns: Option<Secret>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: false,
            default_policy: DefaultPolicy::Allow,
            down_policy: DownPolicy::ExtendCache,
            token_ttl: Duration::from_secs(30),
            enable_key_list_policy: false,
            tokens: Tokens::default(),
        }
    }
}
