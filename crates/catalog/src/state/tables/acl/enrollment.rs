//! An agent's request to register its machine tokens.
//!
//! The request contains all rules, so that servers of different releases derive the same rows from it.

use std::collections::BTreeMap;

use corediscover_base::names::uuid_text;
use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{GLOBAL_MANAGEMENT, Link, NodeIdentity, Policy, Token, builtin};
use crate::acl::MachineToken;

/// The units' roles and policies have fixed ids, so that they are found again after an operator renames them.
const SHARED_IDS: u128 = 0xc0de_d15c << 96;

/// The two ids of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenIds {
    pub accessor_id: String,
    pub secret: Secret,
}

/// The random values that an agent generates for its machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineSecrets {
    /// The node that the values belong to.
    pub node_id: String,
    /// The id of the policy that allows reading this node's agent.
    pub policy_id: String,
    pub tokens: BTreeMap<MachineToken, TokenIds>,
}

/// All rows that one machine needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrollment {
    pub(super) node_id: String,
    pub(super) node: String,
    /// Whether the agent runs with `-secure`, and so needs tokens even if the cluster's mode is `off`.
    pub(super) is_secure: bool,
    /// The leader may not have written the built-in policies yet.
    pub(super) builtin: Vec<Policy>,
    pub(super) agent_policy: Policy,
    pub(super) tokens: BTreeMap<MachineToken, Token>,
    /// The policy of each unit. Its role has the same id, name and description.
    pub(super) shared: BTreeMap<MachineToken, Policy>,
}

impl MachineSecrets {
    /// Builds the request. `now` is in nanoseconds since 1970.
    pub fn enrollment(&self, node: &str, datacenter: &str, is_secure: bool, now: u64) -> Enrollment {
        let token = |kind: MachineToken, ids: &TokenIds| {
            let mut token = Token {
                accessor_id: ids.accessor_id.clone(),
                secret_id: ids.secret.clone(),
                description: format!("{}{kind} on {node}", MachineToken::DESCRIPTION_PREFIX),
                created_at: now,
                ..Token::default()
            };
            let grants = &mut token.grants;
            grants.policies.extend((kind == MachineToken::Root).then(|| link(GLOBAL_MANAGEMENT)));
            grants.policies.extend(kind.reads_own_agent().then(|| link(&self.policy_id)));
            if kind == MachineToken::Reboot {
                grants
                    .node_identities
                    .push(NodeIdentity { node_name: node.to_owned(), datacenter: datacenter.to_owned() });
            }
            token
        };
        Enrollment {
            node_id: self.node_id.clone(),
            node: node.to_owned(),
            is_secure,
            builtin: builtin(),
            agent_policy: Policy {
                id: self.policy_id.clone(),
                name: format!("corediscover-agent-{}", self.policy_id),
                description: format!("Allows the units on {node} to read their agent"),
                // JSON quotes any node name correctly.
                rules: json!({ "agent": { node: { "policy": "read" } } }).to_string(),
                ..Policy::default()
            },
            tokens: self.tokens.iter().map(|(kind, ids)| (*kind, token(*kind, ids))).collect(),
            shared: self.tokens.keys().filter_map(|kind| Some((*kind, shared_policy(*kind)?))).collect(),
        }
    }
}

fn shared_policy(kind: MachineToken) -> Option<Policy> {
    let number = match kind {
        MachineToken::Root => return None,
        MachineToken::Registrator => 1,
        MachineToken::Proxy => 2,
        MachineToken::Template => 3,
        MachineToken::Reboot => 4,
    };
    Some(Policy {
        id: uuid_text(SHARED_IDS + number),
        name: kind.role()?,
        description: format!("The permissions of `corediscover {kind}` on all machines"),
        rules: kind.rules(),
        ..Policy::default()
    })
}

pub(super) fn link(id: &str) -> Link {
    Link { id: id.to_owned(), name: String::new() }
}
