//! Plans the leader's ACL housekeeping: creating the built-in policies and tokens, and deleting expired tokens.

use std::time::Duration;

use corediscover_base::names::uuid_text;
use corediscover_base::secret::Secret;

use crate::acl::ANONYMOUS;
use crate::state::tables::acl::{
    AclPolicies, AclPolicyCommand, AclTokenCommand, AclTokens, GLOBAL_MANAGEMENT, Grants, Link, Token,
    builtin,
};
use crate::state::{Catalog, Command, TableCommand};

/// Returns the commands that are needed now. `management` is the configured secret of the initial management
/// token, whose accessor id is generated from `random`. `now` is in nanoseconds since 1970.
pub fn plan_acl(catalog: &Catalog, management: Option<&Secret>, random: u128, now: u64) -> Vec<Command> {
    let mut commands = Vec::new();
    let (tokens, policies) = (catalog.table::<AclTokens>(), catalog.table::<AclPolicies>());
    // Leave existing built-in policies alone, because a later release may have written different rules.
    let missing: Vec<_> = builtin().into_iter().filter(|policy| policies.get(&policy.id).is_none()).collect();
    if !missing.is_empty() {
        commands.push(TableCommand::AclPolicies(AclPolicyCommand::Builtin(missing)));
    }
    if let Some(secret) = management.filter(|secret| tokens.with_secret(&secret.hash()).is_none()) {
        let token = management_token(uuid_text(random), secret.clone(), "Initial Management Token", now);
        commands.push(configured(token, true));
    }
    if tokens.get(ANONYMOUS).is_none() {
        let token = Token {
            accessor_id: ANONYMOUS.to_owned(),
            secret_id: Secret::ANONYMOUS.into(),
            description: "Anonymous Token".to_owned(),
            created_at: now,
            ..Token::default()
        };
        commands.push(configured(token, false));
    }
    if tokens.all().any(|token| token.is_expired(now)) {
        commands.push(TableCommand::AclTokens(AclTokenCommand::RemoveExpired { now }));
    }
    commands.into_iter().map(Command::Table).collect()
}

/// The time until the next token expires.
pub fn next_expiry(catalog: &Catalog, now: u64) -> Option<Duration> {
    let ends = catalog.table::<AclTokens>().all().filter_map(|token| token.expires_at);
    ends.min().map(|end| Duration::from_nanos(end.saturating_sub(now)))
}

/// A token that may do everything.
pub fn management_token(accessor_id: String, secret_id: Secret, description: &str, now: u64) -> Token {
    let link = Link { id: GLOBAL_MANAGEMENT.to_owned(), name: String::new() };
    Token {
        accessor_id,
        secret_id,
        description: description.to_owned(),
        grants: Grants { policies: vec![link], ..Grants::default() },
        created_at: now,
        ..Token::default()
    }
}

fn configured(token: Token, manages: bool) -> TableCommand {
    TableCommand::AclTokens(AclTokenCommand::Configured { token: Box::new(token), manages })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::names::uuid_text;
    use corediscover_base::secret::Secret;

    use super::{next_expiry, plan_acl};
    use crate::acl::{Access, DefaultPolicy, ResolveToken, Resource};
    use crate::state::tables::acl::{AclTokenCommand, AclTokens, Token};
    use crate::state::{Catalog, Command, TableCommand};

    /// Applies the planned commands and returns how many there were.
    fn apply_plan(catalog: &mut Catalog, management: &str, now: u64) -> usize {
        let commands = plan_acl(catalog, Some(&Secret::from(management)), u128::from(now), now);
        for command in &commands {
            catalog.apply(catalog.index() + 1, command).result.unwrap();
        }
        commands.len()
    }

    #[test]
    fn a_new_cluster_gets_its_policies_and_tokens_once() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        assert_eq!(apply_plan(&mut catalog, "m", 1), 3);
        assert_eq!(apply_plan(&mut catalog, "m", 2), 0);
        let (secret, datacenter) = (Secret::from("m").hash(), "dc1".to_owned());
        let request = ResolveToken { secret, default_policy: DefaultPolicy::Deny, datacenter, now: 0 };
        assert!(catalog.who_is(&request).unwrap().permissions.allows(Resource::Acl, Access::Write));
        assert!(
            catalog.table::<AclTokens>().bootstrapped() > 0,
            "a configured management token disables ACL bootstrap"
        );
        assert_eq!(apply_plan(&mut catalog, "another", 3), 1, "a changed configuration adds its token");
    }

    #[test]
    fn expired_tokens_are_removed() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        apply_plan(&mut catalog, "m", 1);
        assert_eq!(next_expiry(&catalog, 1), None);
        let token = Token {
            accessor_id: uuid_text(9),
            secret_id: "s".into(),
            expires_at: Some(100),
            ..Token::default()
        };
        let create = TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token)));
        catalog.apply(catalog.index() + 1, &Command::Table(create)).result.unwrap();
        assert_eq!(next_expiry(&catalog, 40), Some(Duration::from_nanos(60)));
        assert_eq!((apply_plan(&mut catalog, "m", 99), apply_plan(&mut catalog, "m", 100)), (0, 1));
        assert_eq!(next_expiry(&catalog, 100), None);
    }
}
