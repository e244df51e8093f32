//! Tests for the token, policy and role tables.

use corediscover_base::names::uuid_text;
use corediscover_base::secret::Secret;

use super::{
    AclError, AclPolicyCommand, AclQuery, AclRoleCommand, AclRow, AclTokenCommand, AclTokens,
    GLOBAL_MANAGEMENT, Grants, Link, NodeIdentity, Policy, Role, ServiceIdentity, TemplatedPolicy, Token,
    builtin,
};
use crate::acl::{Access, DefaultPolicy, Identity, ResolveToken, Resource};
use crate::state::{Catalog, CatalogError, Command, Depth, Reply, TableCommand};

/// A catalog with the builtin policies.
fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: 2 });
    apply(&mut catalog, TableCommand::AclPolicies(AclPolicyCommand::Builtin(builtin()))).unwrap();
    catalog
}

fn apply(catalog: &mut Catalog, command: TableCommand) -> Result<Reply, CatalogError> {
    catalog.apply(catalog.index() + 1, &Command::Table(command)).result
}

fn written(catalog: &mut Catalog, command: TableCommand) -> AclRow {
    let Reply::Acl(row) = apply(catalog, command).unwrap() else { panic!("no row was written") };
    *row
}

fn token_command(catalog: &mut Catalog, command: AclTokenCommand) -> Result<Reply, AclError> {
    apply(catalog, TableCommand::AclTokens(command)).map_err(|error| match error {
        CatalogError::Acl(error) => error,
        other => panic!("{other}"),
    })
}

fn policy(catalog: &mut Catalog, number: u128, name: &str, rules: &str) {
    let (id, name, rules) = (uuid_text(number), name.to_owned(), rules.to_owned());
    let policy = Policy { id, name, rules, ..Policy::default() };
    written(catalog, TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy))));
}

fn named(name: &str) -> Link {
    Link { name: name.to_owned(), ..Link::default() }
}

/// A token whose secret is `secret`.
fn token(number: u128, secret: &str, policies: &[&str]) -> Token {
    let grants = Grants { policies: policies.iter().copied().map(named).collect(), ..Grants::default() };
    Token { accessor_id: uuid_text(number), secret_id: secret.into(), grants, ..Token::default() }
}

fn create(catalog: &mut Catalog, token: Token) -> Result<Reply, AclError> {
    token_command(catalog, AclTokenCommand::Create(Box::new(token)))
}

fn who_is(catalog: &Catalog, secret: &str, now: u64) -> Option<Identity> {
    let (secret, datacenter) = (Secret::from(secret).hash(), "dc1".to_owned());
    catalog.who_is(&ResolveToken { secret, default_policy: DefaultPolicy::Deny, datacenter, now })
}

#[test]
fn token_combines_permissions_of_its_policies_roles_and_identities() {
    let mut catalog = catalog();
    policy(&mut catalog, 1, "keys", "key_prefix \"a/\" { policy = \"write\" }");
    policy(&mut catalog, 2, "no-secrets", "key_prefix \"a/secret\" { policy = \"deny\" }");
    let grants = Grants {
        policies: vec![named("no-secrets")],
        service_identities: vec![ServiceIdentity { service_name: "web".to_owned(), datacenters: Vec::new() }],
        node_identities: vec![NodeIdentity { node_name: "n1".to_owned(), datacenter: "dc2".to_owned() }],
        templated_policies: vec![TemplatedPolicy {
            template: "builtin/dns".to_owned(),
            ..TemplatedPolicy::default()
        }],
    };
    let role = Role { id: uuid_text(3), name: "r".to_owned(), grants, ..Role::default() };
    written(&mut catalog, TableCommand::AclRoles(AclRoleCommand::Create(Box::new(role))));
    let token = Token { roles: vec![named("r")], ..token(4, "s", &["keys"]) };
    create(&mut catalog, token).unwrap();
    let identity = who_is(&catalog, "s", 0).unwrap();
    assert_eq!(identity.accessor_id, uuid_text(4));
    for (resource, access, allowed) in [
        (Resource::Key("a/b"), Access::Write, true),
        (Resource::Key("a/secret"), Access::Read, false),
        (Resource::Service("web"), Access::Write, true),
        (Resource::Service("db"), Access::Write, false),
        (Resource::Query("q"), Access::Read, true),
        (Resource::Node("n1"), Access::Write, false),
        (Resource::Acl, Access::Read, false),
    ] {
        assert_eq!(identity.permissions.allows(resource, access), allowed, "{resource:?} {access:?}");
    }
    assert_eq!(who_is(&catalog, "t", 0), None);
}

#[test]
fn requests_without_a_secret_are_anonymous_even_before_that_token_exists() {
    let mut catalog = Catalog::default();
    assert!(who_is(&catalog, "", 0).unwrap().is_anonymous());
    catalog = self::catalog();
    let anonymous = Token {
        accessor_id: crate::acl::ANONYMOUS.to_owned(),
        ..token(0, Secret::ANONYMOUS, &["builtin/global-read-only"])
    };
    let configured = AclTokenCommand::Configured { token: Box::new(anonymous), manages: false };
    token_command(&mut catalog, configured.clone()).unwrap();
    let identity = who_is(&catalog, "", 0).unwrap();
    assert!(identity.is_anonymous() && identity.permissions.allows(Resource::Key("x"), Access::Read));
    assert!(!identity.permissions.allows(Resource::Key("x"), Access::Write));
    let changed = catalog.apply(99, &Command::Table(TableCommand::AclTokens(configured))).changes;
    assert!(changed.tables.is_empty(), "a restarted leader changes nothing");
    let delete = AclTokenCommand::Delete { accessor_id: crate::acl::ANONYMOUS.to_owned() };
    assert_eq!(token_command(&mut catalog, delete), Err(AclError::AnonymousToken));
}

#[test]
fn acl_bootstrap_works_once_unless_the_reset_index_is_given() {
    let mut catalog = catalog();
    let bootstrap = |number: u128, reset| {
        let secret = uuid_text(number + 100);
        AclTokenCommand::Bootstrap { token: Box::new(token(number, &secret, &["global-management"])), reset }
    };
    token_command(&mut catalog, bootstrap(1, None)).unwrap();
    let index = catalog.index();
    assert!(who_is(&catalog, &uuid_text(101), 0).unwrap().permissions.allows(Resource::Acl, Access::Write));
    for wrong in [None, Some(index + 1)] {
        assert_eq!(token_command(&mut catalog, bootstrap(2, wrong)), Err(AclError::BootstrapOver(index)));
    }
    token_command(&mut catalog, bootstrap(2, Some(index))).unwrap();
    assert_eq!(catalog.table::<AclTokens>().bootstrapped(), catalog.index());
    assert!(token_command(&mut catalog, bootstrap(3, Some(index))).is_err(), "a reset index is single-use");
}

#[test]
fn expired_token_stops_resolving_and_is_removed() {
    let mut catalog = catalog();
    create(&mut catalog, Token { expires_at: Some(100), ..token(1, "s", &["global-management"]) }).unwrap();
    assert!(who_is(&catalog, "s", 99).is_some() && who_is(&catalog, "s", 100).is_none());
    let update = |created_at| AclTokenCommand::Update(Box::new(Token { created_at, ..token(1, "", &[]) }));
    assert!(matches!(token_command(&mut catalog, update(100)), Err(AclError::NoToken(_))));
    token_command(&mut catalog, update(99)).unwrap();
    assert_eq!(catalog.table::<AclTokens>().get(&uuid_text(1)).unwrap().expires_at, Some(100));
    let remove = |now| AclTokenCommand::RemoveExpired { now };
    token_command(&mut catalog, remove(99)).unwrap();
    assert!(who_is(&catalog, "s", 99).is_some());
    token_command(&mut catalog, remove(100)).unwrap();
    assert!(who_is(&catalog, "s", 99).is_none());
}

#[test]
fn token_ids_and_secrets_are_unique_and_immutable() {
    let mut catalog = catalog();
    create(&mut catalog, token(1, "s", &[])).unwrap();
    assert_eq!(create(&mut catalog, token(1, "t", &[])), Err(AclError::AccessorTaken));
    assert_eq!(create(&mut catalog, token(2, "s", &[])), Err(AclError::SecretTaken));
    assert_eq!(create(&mut catalog, token(2, &uuid_text(1), &[])), Err(AclError::SecretTaken));
    let mut update = |token| token_command(&mut catalog, AclTokenCommand::Update(Box::new(token)));
    assert_eq!(update(token(1, "t", &[])), Err(AclError::SecretChanged));
    let id = uuid_text(1);
    assert_eq!(update(Token { local: true, ..token(1, "", &[]) }), Err(AclError::LocalChanged(id.clone())));
    let later = Token { expires_at: Some(1), ..token(1, "", &[]) };
    assert_eq!(update(later), Err(AclError::ExpirationChanged(id)));
    let copy = AclTokenCommand::Clone { of: uuid_text(1), token: Box::new(token(2, "t", &[])) };
    token_command(&mut catalog, copy).unwrap();
    assert!(who_is(&catalog, "s", 0).is_some() && who_is(&catalog, "t", 0).is_some());
}

#[test]
fn links_follow_renames_and_disappear_when_the_target_is_deleted() {
    let mut catalog = catalog();
    policy(&mut catalog, 1, "old", "acl = \"read\"");
    let unknown = create(&mut catalog, token(2, "s", &["none"])).unwrap_err();
    assert_eq!(unknown.to_string(), "No such ACL policy with name \"none\"");
    create(&mut catalog, token(2, "s", &["old", "old"])).unwrap();
    let renamed = Policy { id: uuid_text(1), name: "new".to_owned(), ..Policy::default() };
    let update = |policy| TableCommand::AclPolicies(AclPolicyCommand::Update(Box::new(policy)));
    written(&mut catalog, update(renamed.clone()));
    let links = |catalog: &Catalog| {
        let query = AclQuery::Token { accessor_id: uuid_text(2), now: 0 };
        match catalog.acl_query(&query).1.as_slice() {
            [AclRow::Token(token)] => token.grants.policies.clone(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(links(&catalog), [Link { id: uuid_text(1), name: "new".to_owned() }]);
    let index = catalog.acl_index();
    written(&mut catalog, update(renamed));
    assert_eq!(catalog.acl_index(), index, "nothing changed");
    let delete = |id: String| TableCommand::AclPolicies(AclPolicyCommand::Delete { id });
    apply(&mut catalog, delete(uuid_text(1))).unwrap();
    std::assert_matches!(links(&catalog)[..], []);
    assert!(apply(&mut catalog, delete(GLOBAL_MANAGEMENT.to_owned())).is_err());
}

#[test]
fn acl_tables_are_in_server_snapshots_but_not_on_clients() {
    let mut catalog = catalog();
    create(&mut catalog, token(1, "a-secret", &["global-management"])).unwrap();
    let read = Catalog::from_bytes(&catalog.to_bytes(Depth::Full).unwrap()).unwrap();
    assert_eq!(read, catalog);
    assert!(who_is(&read, "a-secret", 0).is_some());
    let client = catalog.of_every_agent();
    assert_eq!(client.table::<AclTokens>().all().count(), 0);
    assert!(!format!("{catalog:?}").contains("a-secret"), "secrets are not shown");
}

#[test]
fn authorized_command_is_refused_only_after_a_change_to_its_own_token() {
    let delete_policy =
        |number| TableCommand::AclPolicies(AclPolicyCommand::Delete { id: uuid_text(number) });
    let delete_token =
        |number| TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id: uuid_text(number) });
    let role = |policies| {
        let grants = Grants { policies, ..Grants::default() };
        Box::new(Role { id: uuid_text(4), name: "r".to_owned(), grants, ..Role::default() })
    };
    for (change, is_refused) in [
        (delete_policy(1), true),
        (delete_policy(2), true),
        (delete_policy(3), false),
        (TableCommand::AclRoles(AclRoleCommand::Update(role(Vec::new()))), true),
        (TableCommand::AclRoles(AclRoleCommand::Delete { id: uuid_text(4) }), true),
        (TableCommand::AclTokens(AclTokenCommand::Update(Box::new(token(5, "s", &[])))), true),
        (delete_token(5), true),
        (delete_token(6), false),
    ] {
        let mut catalog = catalog();
        catalog.apply(9, &Command::Protocol { number: 5 });
        for (number, name) in [(1, "own"), (2, "inherited"), (3, "unrelated")] {
            policy(&mut catalog, number, name, "");
        }
        written(&mut catalog, TableCommand::AclRoles(AclRoleCommand::Create(role(vec![named("inherited")]))));
        create(&mut catalog, Token { roles: vec![named("r")], ..token(5, "s", &["own"]) }).unwrap();
        create(&mut catalog, token(6, "t", &[])).unwrap();
        let token = super::Authorization { secret: Secret::from("s").hash(), index: catalog.acl_index() };
        let mut client = catalog.of_every_agent();
        let changes = catalog.apply(98, &Command::Table(change.clone())).changes;
        client.apply(98, &changes.tokens.command().unwrap());
        assert_eq!(client, catalog.of_every_agent(), "{change}");
        let command = Command::Authorized(token, Box::new(Command::Batch(Vec::new())));
        let result = catalog.apply(99, &command).result;
        assert_eq!(matches!(result, Err(CatalogError::TokenChanged(_))), is_refused, "{change}");
        assert_eq!(command.for_every_agent(&result).is_none(), is_refused, "{change}");
    }
}
