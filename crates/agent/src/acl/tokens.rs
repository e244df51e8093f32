//! The agent's own tokens: those of its configuration, and those that the API gives it.

use std::collections::BTreeMap;

use corediscover_model::acl::{Secret, Tokens};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

/// What a token of the agent is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenKind {
    /// Requests without a token.
    Default,
    /// What the agent does by itself.
    Agent,
    /// Access to this agent while no server answers.
    AgentRecovery,
    /// Services and checks from configuration files.
    ConfigFileServiceRegistration,
    /// Questions over DNS.
    Dns,
    /// Consul copies tokens from another datacenter with it. There is none.
    Replication,
}

impl TokenKind {
    /// The kind that a path of the API names, also as releases of Consul before 1.4.3 did.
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

/// The tokens that count now.
pub(super) struct OwnTokens(RwLock<BTreeMap<TokenKind, Secret>>);

impl OwnTokens {
    /// Tokens that the API gave to the agent before its restart take precedence over the configuration, as in Consul. One that
    /// it took back leaves that of the configuration.
    pub(super) fn new(configured: &Tokens, given: BTreeMap<TokenKind, Secret>) -> Self {
        let configured = [
            (TokenKind::Default, &configured.default),
            (TokenKind::Agent, &configured.agent),
            (TokenKind::AgentRecovery, &configured.agent_recovery),
            (TokenKind::ConfigFileServiceRegistration, &configured.config_file_service_registration),
            (TokenKind::Dns, &configured.dns),
        ];
        let configured = configured.into_iter().filter_map(|(kind, token)| Some((kind, token.clone()?)));
        let mut tokens: BTreeMap<TokenKind, Secret> = configured.collect();
        for (kind, token) in given.into_iter().filter(|(_, token)| !token.is_empty()) {
            let is_other = tokens.get(&kind).is_some_and(|configured| *configured != token);
            if is_other {
                tracing::warn!(
                    "the {kind:?} token of the configuration is not used: `acl set-agent-token` has given the agent another one"
                );
            }
            tokens.insert(kind, token);
        }
        Self(RwLock::new(tokens))
    }

    /// The token for a purpose; empty if there is none.
    pub(super) fn of(&self, kind: TokenKind) -> Secret {
        self.0.read().get(&kind).cloned().unwrap_or_default()
    }

    /// The first of these that there is; an empty one stands for the anonymous token.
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

    /// Whether this is the token for times without servers.
    pub(super) fn is_recovery(&self, token: &Secret) -> bool {
        let recovery = self.of(TokenKind::AgentRecovery);
        !recovery.is_empty() && recovery.hash() == token.hash()
    }
}

#[cfg(test)]
mod tests {
    use super::{OwnTokens, Secret, TokenKind, Tokens};

    #[test]
    fn a_token_that_the_api_took_back_leaves_that_of_the_configuration() {
        let configured = Tokens { dns: Some("file".into()), ..Tokens::default() };
        for (given, counts) in [("", "file"), ("api", "api")] {
            let tokens = OwnTokens::new(&configured, [(TokenKind::Dns, Secret::from(given))].into());
            assert_eq!(tokens.of(TokenKind::Dns).expose(), counts);
        }
    }
}
