//! Tests that explanations name the right rules, and agree with the permissions that agents enforce.

use corediscover_base::protocol;
use proptest::collection::vec;
use proptest::prelude::{Strategy, any};
use proptest::sample::{select, subsequence};

use super::{Precedence, TokenRules, decide};
use crate::acl::templates::TEMPLATES;
use crate::acl::{Access, DefaultPolicy, Kind, Permissions, ResolveToken, Resource, rules};
use crate::state::tables::acl::{
    AclPolicyCommand, AclRoleCommand, AclTokenCommand, Grants, Link, NodeIdentity, Policy, Role,
    ServiceIdentity, TemplatedPolicy, Token,
};
use crate::state::{Catalog, Command, TableCommand};

const NAMES: &[&str] = &["", "a", "aä", "ab", "aba", "b"];
const LEVELS: &[Access] = &[Access::Deny, Access::Read, Access::List, Access::Write];
const POLICIES: usize = 8;

fn link(id: usize) -> Link {
    Link { id: id.to_string(), ..Link::default() }
}

fn policy(id: usize, rules: &str) -> Policy {
    Policy { id: id.to_string(), name: format!("p{id}"), rules: rules.to_owned(), ..Policy::default() }
}

fn role(grants: Grants) -> Role {
    Role { id: "0".to_owned(), name: "team".to_owned(), grants, ..Role::default() }
}

fn token(grants: Grants) -> Token {
    Token {
        accessor_id: "id".to_owned(),
        secret_id: "secret".into(),
        roles: vec![link(0)],
        grants,
        ..Token::default()
    }
}

#[test]
fn names_the_deciding_rule_and_why_it_overrides_another() {
    let [read, write, deny] =
        ["read", "write", "deny"].map(|word| format!(r#"key_prefix "a" {{ policy = "{word}" }}"#));
    let (read, write, deny) = (read.as_str(), write.as_str(), deny.as_str());
    let (exact, longer) = (r#"key "ab" { policy = "read" }"#, r#"key_prefix "ab" { policy = "write" }"#);
    let key = Resource::Key("ab");
    for (deciding, other, resource, is_allowed, precedence) in [
        (exact, write, key, false, Precedence::ExactName),
        (longer, deny, key, true, Precedence::LongerPrefix),
        (deny, write, key, false, Precedence::Denial),
        (write, read, key, true, Precedence::HigherAccess),
        (write, write, key, true, Precedence::Duplicate),
        (exact, write, Resource::KeyPrefix("a"), false, Precedence::ProtectedKeys),
        (r#"mesh = "read""#, r#"operator = "write""#, Resource::Mesh, false, Precedence::OwnKind),
    ] {
        let [own, shared] = [0, 1].map(|id| Grants { policies: vec![link(id)], ..Grants::default() });
        let policies = [policy(0, deciding), policy(1, other)];
        let rules = TokenRules::new(&token(own), &[role(shared)], &policies, "dc1");
        let decision = decide(&rules, DefaultPolicy::Deny, resource, Access::Write);
        assert_eq!(decision.is_allowed, is_allowed, "{precedence:?}");
        assert_eq!(decision.rule.unwrap().to_string(), deciding);
        let [(rule, reason)] = decision.overridden[..] else { panic!("{decision:?}") };
        assert_eq!((rule.to_string().as_str(), reason), (other, precedence));
        assert_eq!(rule.source.to_string(), r#"policy "p1" of role "team""#);
    }
}

#[test]
fn warns_about_rules_that_only_appear_to_match() {
    let elsewhere = policy(0, r#"key "ab" { policy = "read" }"#);
    let policies = [
        Policy { datacenters: vec!["dc2".to_owned()], ..elsewhere },
        policy(1, r#"key "a*" { policy = "read" }"#),
    ];
    let grants = Grants { policies: vec![link(0), link(1)], ..Grants::default() };
    let rules = TokenRules::new(&token(grants), &[], &policies, "dc1");
    assert_eq!(decide(&rules, DefaultPolicy::Deny, Resource::Key("ab"), Access::Read).rule, None);
    assert_eq!(rules.notes[0], r#"The policy "p0" does not apply in the datacenter "dc1"."#);
    assert!(rules.notes[1].contains("`*` is not a wildcard"), "{:?}", rules.notes);
}

fn any_datacenters() -> impl Strategy<Value = Vec<String>> {
    subsequence(vec!["dc1".to_owned(), "dc2".to_owned()], 0..=2)
}

/// Generates mostly key rules, which have the most cases. A few policies are invalid, because only keys have `list`.
fn any_rules() -> impl Strategy<Value = String> {
    let others = vec![Kind::Acl, Kind::Mesh, Kind::Node, Kind::Operator, Kind::Peering, Kind::Service];
    let kinds = select([vec![Kind::Key; 14], others].concat());
    let rule = (kinds, select(NAMES), any::<bool>(), select(LEVELS))
        .prop_map(|(kind, name, is_exact, access)| rules::one_line(kind, name, is_exact, access));
    vec(rule, 0..3).prop_map(|rules| rules.join("\n"))
}

fn any_grants() -> impl Strategy<Value = Grants> {
    let name = || select(NAMES).prop_map(str::to_owned);
    let service = (name(), any_datacenters())
        .prop_map(|(service_name, datacenters)| ServiceIdentity { service_name, datacenters });
    let node = (name(), "dc[12]").prop_map(|(node_name, datacenter)| NodeIdentity { node_name, datacenter });
    let templates = TEMPLATES.iter().map(|template| template.name).chain(["unknown"]).map(str::to_owned);
    let templated = (select(templates.collect::<Vec<_>>()), name(), any_datacenters())
        .prop_map(|(template, name, datacenters)| TemplatedPolicy { template, name, datacenters });
    (vec((0..POLICIES).prop_map(link), 0..6), vec(service, 0..2), vec(node, 0..2), vec(templated, 0..2))
        .prop_map(|(policies, service_identities, node_identities, templated_policies)| Grants {
            policies,
            service_identities,
            node_identities,
            templated_policies,
        })
}

/// Stores the rows in a catalog, and resolves the token as a server does.
fn enforced(token: &Token, role: &Role, policies: &[Policy], default_policy: DefaultPolicy) -> Permissions {
    let policies = policies.iter().map(|policy| AclPolicyCommand::Create(Box::new(policy.clone())));
    let rows = policies.map(TableCommand::AclPolicies).chain([
        TableCommand::AclRoles(AclRoleCommand::Create(Box::new(role.clone()))),
        TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token.clone()))),
    ]);
    let mut catalog = Catalog::default();
    for command in
        [Command::Protocol { number: protocol::CURRENT }].into_iter().chain(rows.map(Command::Table))
    {
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
    }
    let request =
        ResolveToken { secret: token.secret_id.hash(), default_policy, datacenter: "dc1".to_owned(), now: 0 };
    catalog.who_is(&request).unwrap().permissions
}

fn resources() -> impl Iterator<Item = Resource<'static>> {
    let named = NAMES.iter().copied().flat_map(|name| {
        [
            Resource::Key,
            Resource::KeyPrefix,
            Resource::Node,
            Resource::Service,
            Resource::Agent,
            Resource::Query,
        ]
        .map(|resource| resource(name))
    });
    named.chain([Resource::Acl, Resource::Keyring, Resource::Mesh, Resource::Operator, Resource::Peering])
}

proptest::proptest! {
    #[test]
    fn verdict_always_agrees_with_the_enforced_permissions(
        written in vec((any_rules(), any_datacenters()), POLICIES),
        token in any_grants().prop_map(token),
        role in any_grants().prop_map(role),
        default in select(vec![DefaultPolicy::Allow, DefaultPolicy::Deny]),
        has_discovery in any::<bool>(),
    ) {
        let written = written.into_iter().enumerate();
        let policies: Vec<_> = written.map(|(id, (rules, datacenters))| Policy { datacenters, ..policy(id, &rules) }).collect();
        let mut permissions = enforced(&token, &role, &policies, default);
        let mut rules = TokenRules::new(&token, &[role], &policies, "dc1");
        if has_discovery && default == DefaultPolicy::Deny {
            permissions = permissions.with_discovery();
            rules.add_discovery();
        }
        for resource in resources() {
            for &wanted in LEVELS {
                let decision = decide(&rules, default, resource, wanted);
                assert_eq!(decision.is_allowed, permissions.allows(resource, wanted), "{resource:?} {wanted:?} {decision:?}");
            }
        }
    }
}
