//! Tests for claims, binding rules, and logins that race with a change.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Bindings, bind, check_rule};
use crate::acl::jwt::{JwtConfig, LoginError};
use crate::state::tables::acl::{
    AclAuthMethodCommand, AclError, AclPolicyCommand, AclRoleCommand, AuthMethod, BindingRule,
    GLOBAL_READ_ONLY, Role, Token, builtin,
};
use crate::state::{Catalog, CatalogError, Command, Reply, TableCommand};

const NOW: Duration = Duration::from_secs(1000);
const CONFIG: &str = r#"{"JWTValidationPubKeys": "k", "ListClaimMappings": {"groups": "groups"},
    "ClaimMappings": {"sub": "name", "/a~1b/0": "first-id", "absent": "absent"}}"#;

fn apply(catalog: &mut Catalog, command: AclAuthMethodCommand) -> Result<Reply, CatalogError> {
    catalog.apply(catalog.index() + 1, &Command::Table(TableCommand::AclAuthMethods(command))).result
}

fn set_method(description: &str) -> AclAuthMethodCommand {
    AclAuthMethodCommand::Set(Box::new(AuthMethod {
        name: "m".into(),
        description: description.into(),
        ..AuthMethod::default()
    }))
}

fn rule(bind_type: &str, bind_name: &str) -> BindingRule {
    BindingRule {
        id: bind_type.into(),
        auth_method: "m".into(),
        bind_type: bind_type.into(),
        bind_name: bind_name.into(),
        ..BindingRule::default()
    }
}

fn templated(template: &str) -> BindingRule {
    BindingRule { variable: "${value.name}".into(), ..rule("templated-policy", template) }
}

fn catalog(rules: Vec<BindingRule>) -> Catalog {
    let mut catalog = Catalog::default();
    let role = Box::new(Role { id: "r".into(), name: "web".into(), ..Role::default() });
    catalog.apply(1, &Command::Protocol { number: 5 });
    catalog.apply(2, &Command::Table(TableCommand::AclPolicies(AclPolicyCommand::Builtin(builtin()))));
    catalog.apply(3, &Command::Table(TableCommand::AclRoles(AclRoleCommand::Create(role))));
    apply(&mut catalog, set_method("")).unwrap();
    for rule in rules {
        check_rule(&rule, &JwtConfig::parse(CONFIG).unwrap()).unwrap();
        apply(&mut catalog, AclAuthMethodCommand::CreateRule(Box::new(rule))).unwrap();
    }
    catalog
}

fn bindings(catalog: &Catalog, subject: &str) -> Result<Bindings, LoginError> {
    let config = JwtConfig::parse(CONFIG).unwrap();
    let claims = json!({"exp": 1000, "sub": subject, "a/b": [7], "groups": ["ops", true]});
    bind(catalog, "m", &config, &config.attributes(&claims, NOW)?, "dc1")
}

#[test]
fn validity_ends_exactly_at_the_leeways() {
    for (setting, value, claim, valid, invalid) in [
        ("ClockSkewLeeway", Value::Null, "exp", 940, 939),
        ("ClockSkewLeeway", Value::Null, "nbf", 1060, 1061),
        ("ClockSkewLeeway", json!(-1), "exp", 1000, 999),
        ("ClockSkewLeeway", json!("5s"), "iat", 1005, 1006),
        ("ExpirationLeeway", Value::Null, "iat", 790, 789),
        ("ExpirationLeeway", json!("5m"), "iat", 640, 639),
        ("NotBeforeLeeway", Value::Null, "exp", 1210, 1211),
        ("NotBeforeLeeway", json!("-1s"), "exp", 1060, 1061),
    ] {
        let config =
            JwtConfig::parse(&json!({"JWTValidationPubKeys": "k", setting: value}).to_string()).unwrap();
        let results = [valid, invalid].map(|time| config.attributes(&json!({claim: time}), NOW).is_ok());
        assert_eq!(results, [true, false], "{setting} {value} {claim}");
    }
}

#[test]
fn missing_times_wrong_types_and_unbound_audiences_are_refused() {
    for claims in [
        json!({}),
        json!({"iat": 1000, "exp": "1"}),
        json!({"exp": 1000, "aud": "a"}),
        json!({"exp": 1000, "sub": ["a"]}),
    ] {
        assert!(JwtConfig::parse(CONFIG).unwrap().attributes(&claims, NOW).is_err(), "{claims}");
    }
}

#[test]
fn clocks_are_blamed_only_if_the_jwt_states_its_start() {
    for (claims, fix) in
        [(json!({"exp": 9000}), "add iat"), (json!({"iat": 8000, "exp": 9000}), "compare the clocks")]
    {
        let error = JwtConfig::parse(CONFIG).unwrap().attributes(&claims, NOW).unwrap_err().to_string();
        assert!(error.contains(fix), "{error}");
    }
}

#[test]
fn only_google_may_omit_the_scheme_of_its_issuer() {
    for (host, is_valid) in [("accounts.google.com", true), ("example.com", false)] {
        let config =
            JwtConfig::parse(&json!({"OIDCDiscoveryURL": format!("https://{host}")}).to_string()).unwrap();
        assert_eq!(config.attributes(&json!({"exp": 1000, "iss": host}), NOW).is_ok(), is_valid, "{host}");
    }
}

#[test]
fn every_bind_type_grants_its_interpolated_name() {
    let catalog = catalog(vec![
        rule("service", "${value.name}${value.absent}"),
        rule("node", "n-${value.first-id}"),
        rule("role", "${value.name}"),
        rule("policy", "builtin/global-read-only"),
        templated("builtin/service"),
    ]);
    let Bindings { roles, grants, .. } = bindings(&catalog, "Web").unwrap();
    assert_eq!([&roles[0].id, &grants.policies[0].id], ["r", GLOBAL_READ_ONLY]);
    assert_eq!(
        [&grants.service_identities[0].service_name, &grants.templated_policies[0].name],
        ["web", "web"]
    );
    assert_eq!([&grants.node_identities[0].node_name, &grants.node_identities[0].datacenter], ["n-7", "dc1"]);
    std::assert_matches!(bindings(&catalog, "db").unwrap().roles[..], []);
}

#[test]
fn selectors_see_only_the_claims_that_the_jwt_has() {
    for (selector, matches) in [
        ("name in value and absent not in value", true),
        ("ops in list.groups and true in list.groups", true),
        ("value.name matches `^W`", true),
        ("value.absent != a", true),
        ("op in list.groups", false),
        ("value.name == web", false),
        ("value.unmapped == ``", false),
    ] {
        let catalog = catalog(vec![BindingRule { selector: selector.into(), ..rule("service", "a") }]);
        assert_eq!(bindings(&catalog, "Web").is_ok(), matches, "{selector}");
    }
}

#[test]
fn misspelled_field_in_a_negated_selector_grants_nothing() {
    for (selector, field) in [
        ("ops not in list.gruops", "gruops"),
        ("ops not in value.groups", "groups"),
        ("ops in list.groups and value.nmae != Web", "nmae"),
        ("nmae not in value", "nmae"),
    ] {
        let misspelled = BindingRule { selector: selector.into(), ..rule("service", "a") };
        let Bindings { roles, grants, .. } =
            bindings(&catalog(vec![misspelled.clone(), rule("role", "web")]), "Web").unwrap();
        assert_eq!((roles.len(), grants.service_identities.len()), (1, 0), "{selector}");
        let error = bindings(&catalog(vec![misspelled]), "Web").unwrap_err().to_string();
        assert!(error.contains(&format!("unknown name {field:?}")), "{error}");
    }
}

#[test]
fn claims_cannot_inject_rules_or_expressions() {
    for rule in [rule("service", "${value.name}"), rule("policy", "${value.name}"), templated("builtin/node")]
    {
        let catalog = catalog(vec![rule]);
        for subject in
            ["a\" {} acl = \"write", "${value.first-id}", "builtin/global-read-only", "\u{212a}v", "*", ""]
        {
            assert!(
                bindings(&catalog, subject).unwrap_err().to_string().contains("invalid Bind"),
                "{subject}"
            );
        }
    }
}

#[test]
fn invalid_rules_are_refused_with_the_cause() {
    for (rule, reason) in [
        (rule("group", "a"), "unknown BindType"),
        (rule("role", "${value.nmae}"), "unknown variable accessed: value.nmae"),
        (rule("role", "${value.name"), "parse error"),
        (rule("templated-policy", "builtin/node"), "needs a Name"),
        (templated("builtin/dns"), "takes no BindVars"),
        (BindingRule { selector: "name == a".into(), ..rule("role", "a") }, "Selector is invalid"),
    ] {
        let error = check_rule(&rule, &JwtConfig::parse(CONFIG).unwrap()).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn change_between_verification_and_write_yields_no_token() {
    let delete = || AclAuthMethodCommand::Delete { name: "m".into() };
    for (changes, is_outdated) in [
        (vec![set_method("")], false),
        (vec![set_method("changed")], true),
        (vec![delete()], true),
        (vec![delete(), set_method("")], true),
        (vec![AclAuthMethodCommand::UpdateRule(Box::new(rule("service", "b")))], true),
        (vec![AclAuthMethodCommand::DeleteRule { id: "service".into() }], true),
    ] {
        let mut catalog = catalog(vec![rule("service", "a")]);
        let revision = bindings(&catalog, "web").unwrap().revision;
        for change in changes {
            apply(&mut catalog, change).unwrap();
        }
        let token = Box::new(Token {
            accessor_id: "a".into(),
            secret_id: "s".into(),
            auth_method: "m".into(),
            ..Token::default()
        });
        let error = apply(&mut catalog, AclAuthMethodCommand::Login { token, revision }).err();
        assert_eq!(error, is_outdated.then_some(CatalogError::Acl(AclError::LoginOutdated)));
    }
}
