//! Resolves token secrets to identities.

use corediscover_base::secret::Secret;

use super::{AclPolicies, AclRevisions, AclRoles, AclTokens};
use crate::acl::{ANONYMOUS, Identity, Permissions, ResolveToken};
use crate::state::Catalog;

impl Catalog {
    /// An index that increases with every change that can affect an identity.
    pub fn acl_index(&self) -> u64 {
        let (tokens, roles) = (self.table_index::<AclTokens>(), self.table_index::<AclRoles>());
        tokens.max(roles).max(self.table_index::<AclPolicies>()).max(self.table_index::<AclRevisions>())
    }

    /// Resolves a secret; `None` if no token has it or the token has expired. Only servers have the data for
    /// this.
    pub fn who_is(&self, request: &ResolveToken) -> Option<Identity> {
        let tokens = self.table::<AclTokens>();
        let Some(token) = tokens.with_secret(&request.secret) else {
            // Until a leader has created the anonymous token, the default policy applies to requests without
            // a secret.
            return (request.secret == Secret::default().hash()).then(|| Identity {
                accessor_id: ANONYMOUS.to_owned(),
                description: String::new(),
                permissions: Permissions::of([], request.default_policy),
                expires_at: None,
            });
        };
        if token.is_expired(request.now) {
            return None;
        }
        let (roles, policies) = (self.table::<AclRoles>(), self.table::<AclPolicies>());
        let roles = token.roles.iter().filter_map(|link| roles.get(&link.id)).map(|role| &role.grants);
        let sources: Vec<_> = [&token.grants].into_iter().chain(roles).collect();
        let completed: Vec<_> = sources.iter().flat_map(|grants| grants.rules(&request.datacenter)).collect();
        let links = sources.iter().flat_map(|grants| &grants.policies);
        let written = links.filter_map(|link| policies.rules(&link.id, &request.datacenter));
        Some(Identity {
            accessor_id: token.accessor_id.clone(),
            description: token.description.clone(),
            permissions: Permissions::of(written.chain(&completed), request.default_policy),
            expires_at: token.expires_at,
        })
    }
}
