//! The agent's own tokens, from its configuration or set through the API.

use std::collections::BTreeMap;

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::Tokens;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

/// The purpose of an agent token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenKind {
    /// Requests without a token.
    Default,
    /// The agent's internal operations.
    Agent,
    /// Access to this agent while no server is reachable.
    AgentRecovery,
    /// Services and checks from configuration files.
    ConfigFileServiceRegistration,
    /// DNS questions.
    Dns,
    /// Reading the ACLs of the primary datacenter.
    Replication,
}

impl TokenKind {
    /// Parses the kind from an API path. Also accepts the names that Consul used before 1.4.3.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "default" | "acl_token" => Self::Default,
            "agent" | "acl_agent_token" => Self::Agent,
            "agent_recovery" | "agent_master" | "acl_agent_master_token" => Self::AgentRecovery,
            "config_file_service_registration" => Self::ConfigFileServiceRegistration,
            "dns" => Self::Dns,
            "replication" | "acl_replication_token" => Self::Replication,
            _ => return None,
        })
    }
}

/// The tokens currently in effect.
pub(super) struct OwnTokens(RwLock<BTreeMap<TokenKind, Secret>>);

impl OwnTokens {
    /// Persisted tokens that were set through the API take precedence over the configuration, as in Consul.
    /// If a token was cleared through the API, the configured token applies.
    pub(super) fn new(configured: &Tokens, given: BTreeMap<TokenKind, Secret>) -> Self {
        let configured = [
            (TokenKind::Default, &configured.default),
            (TokenKind::Agent, &configured.agent),
            (TokenKind::AgentRecovery, &configured.agent_recovery),
            (TokenKind::ConfigFileServiceRegistration, &configured.config_file_service_registration),
            (TokenKind::Dns, &configured.dns),
            (TokenKind::Replication, &configured.replication),
        ];
        let configured = configured.into_iter().filter_map(|(kind, token)| Some((kind, token.clone()?)));
        let mut tokens: BTreeMap<TokenKind, Secret> = configured.collect();
        for (kind, token) in given.into_iter().filter(|(_, token)| !token.is_empty()) {
            let is_other = tokens.get(&kind).is_some_and(|configured| *configured != token);
            if is_other {
                let name = match kind {
                    TokenKind::Default => "default",
                    TokenKind::Agent => "agent",
                    TokenKind::AgentRecovery => "agent_recovery",
                    TokenKind::ConfigFileServiceRegistration => "config_file_service_registration",
                    TokenKind::Dns => "dns",
                    TokenKind::Replication => "replication",
                };
                tracing::warn!(
                    "ignoring the configured `{name}` token: `acl set-agent-token` has set a different one"
                );
            }
            tokens.insert(kind, token);
        }
        Self(RwLock::new(tokens))
    }

    /// The token of this kind; empty if unset.
    pub(super) fn of(&self, kind: TokenKind) -> Secret {
        self.0.read().get(&kind).cloned().unwrap_or_default()
    }

    /// The first token of these kinds that is set; otherwise an empty token, which is the anonymous token.
    pub(super) fn first_of(&self, kinds: &[TokenKind]) -> Secret {
        let tokens = self.0.read();
        kinds
            .iter()
            .filter_map(|kind| tokens.get(kind))
            .find(|token| !token.is_empty())
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn set(&self, kind: TokenKind, token: Secret) {
        self.0.write().insert(kind, token);
    }

    /// Whether this is the agent recovery token.
    pub(super) fn is_recovery(&self, token: &Secret) -> bool {
        let recovery = self.of(TokenKind::AgentRecovery);
        !recovery.is_empty() && recovery.hash() == token.hash()
    }
}

#[cfg(test)]
mod tests {
    use super::{OwnTokens, Secret, TokenKind, Tokens};

    #[test]
    fn clearing_a_token_through_the_api_restores_the_configured_token() {
        let configured = Tokens { dns: Some("file".into()), ..Tokens::default() };
        for (given, counts) in [("", "file"), ("api", "api")] {
            let tokens = OwnTokens::new(&configured, [(TokenKind::Dns, Secret::from(given))].into());
            assert_eq!(tokens.of(TokenKind::Dns).expose(), counts);
        }
    }
}
