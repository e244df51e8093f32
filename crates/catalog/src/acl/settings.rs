//! The `acl` section of the agent configuration.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::secret::Secret;

use super::DefaultPolicy;

/// The gossip tag with [`Settings::cache_summary`], which `doctor` compares. Agents with the defaults omit it.
pub const TAG_ACL_CACHE: &str = "acl_cache";

/// How an agent treats tokens while no server is reachable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// `extend-cache` and `async-cache`: cached tokens stay valid, and uncached tokens have no permissions.
    #[default]
    ExtendCache,
    /// `allow`: uncached tokens may do everything.
    Allow,
    /// `deny`: no token may do anything.
    Deny,
}

/// The ACL settings, with Consul's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether requests need permissions at all.
    pub enabled: bool,
    /// The policy that applies when no rule matches.
    pub default_policy: DefaultPolicy,
    /// The policy that applies while no server is reachable.
    pub down_policy: DownPolicy,
    /// How long a resolved token is cached.
    pub token_ttl: Duration,
    /// Whether listing keys requires [`super::Access::List`].
    pub enable_key_list_policy: bool,
    /// The agent's own tokens.
    pub tokens: Tokens,
    /// Whether the agent enforces [`super::SecurityMode::On`], whatever the cluster's mode (`-secure`).
    pub secure: bool,
    /// Whether local requests without a token may take this machine's reboot lock in that mode.
    pub anonymous_reboot_lock: bool,
}

/// Tokens in the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    /// A management token that the first leader creates.
    pub initial_management: Option<Secret>,
    /// Used for requests without a token.
    pub default: Option<Secret>,
    /// Used for the agent's own reads and writes.
    pub agent: Option<Secret>,
    /// Grants access to this agent while no server is reachable.
    pub agent_recovery: Option<Secret>,
    /// Used to register the services and checks that are defined in configuration files.
    pub config_file_service_registration: Option<Secret>,
    /// Used for DNS queries.
    pub dns: Option<Secret>,
    /// Used to read the ACLs of the primary datacenter.
    pub replication: Option<Secret>,
}

impl Settings {
    /// Formats `down_policy` and `token_ttl`, as in `extend-cache,30s`.
    pub fn cache_summary(&self) -> String {
        let down_policy = match self.down_policy {
            DownPolicy::ExtendCache => "extend-cache",
            DownPolicy::Allow => "allow",
            DownPolicy::Deny => "deny",
        };
        format!("{down_policy},{}", duration::format(self.token_ttl))
    }

    /// The value of the tag [`TAG_ACL_CACHE`].
    pub fn cache_tag(&self) -> Option<String> {
        Some(self.cache_summary()).filter(|summary| *summary != Self::default().cache_summary())
    }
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
            secure: false,
            anonymous_reboot_lock: false,
        }
    }
}
