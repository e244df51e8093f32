//! Parses policy rules in HCL or JSON, in the syntax of Consul 1.4 and later and the legacy syntax of Consul
//! 0.6 to 1.3.
//!
//! In the legacy syntax every name is a prefix. [`translate`] converts such rules to the current syntax.

use serde_json::Value;

use super::{Access, Kind, Rules};
use crate::configuration::item::Item;
use crate::configuration::json::{self, Repeated};
use crate::hcl;
use crate::lines::Lines;

/// Resource kinds whose rules take a name, with their keywords.
const NAMED: [(&str, Kind); 7] = [
    ("agent", Kind::Agent),
    ("event", Kind::Event),
    ("key", Kind::Key),
    ("node", Kind::Node),
    ("query", Kind::Query),
    ("service", Kind::Service),
    ("session", Kind::Session),
];
/// Resource kinds that take no name and have a single rule.
const SINGLE: [(&str, Kind); 5] = [
    ("acl", Kind::Acl),
    ("keyring", Kind::Keyring),
    ("mesh", Kind::Mesh),
    ("operator", Kind::Operator),
    ("peering", Kind::Peering),
];
/// The keyword suffix that marks a prefix rule.
const PREFIX: &str = "_prefix";
/// Keywords that only Consul Enterprise supports.
const ENTERPRISE: [&str; 5] = ["namespace", "namespace_prefix", "partition", "partition_prefix", "sentinel"];

/// A parse error in policy rules, with the line, the rule and the problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Failed to parse ACL rules: {0}")]
pub struct RulesError(String);

/// One parsed rule.
struct Rule {
    kind: Kind,
    /// The keyword for `kind`.
    word: &'static str,
    target: Target,
    access: Access,
    /// The access level for a service's intentions. It is parsed but not enforced.
    intentions: Option<Access>,
}

/// The names that a rule matches.
enum Target {
    /// The whole resource kind, for kinds that take no name.
    All,
    Exact(String),
    Prefix(String),
}

/// Parses the rules of a policy.
///
/// # Errors
/// Returns the first error. Unknown rules are errors here. Consul ignores them, so that a misspelled denial
/// has no effect.
pub fn parse(text: &str) -> Result<Rules, RulesError> {
    let mut rules = Rules::default();
    for Rule { kind, target, access, .. } in written(text)? {
        match target {
            Target::All => rules.add_prefix(kind, "", access),
            Target::Exact(name) => rules.add_exact(kind, &name, access),
            Target::Prefix(prefix) => rules.add_prefix(kind, &prefix, access),
        }
    }
    Ok(rules)
}

/// Converts legacy rules (Consul 0.6 to 1.3) to equivalent rules in the current syntax.
///
/// # Errors
/// Returns the first parse error.
pub fn translate(text: &str) -> Result<String, RulesError> {
    let rule = |Rule { word, target, access, intentions, .. }| {
        let access = word_of(access);
        let (Target::Exact(name) | Target::Prefix(name)) = target else {
            return format!("{word} = \"{access}\"\n");
        };
        let name = quoted(&name);
        let intentions = intentions.map(|access| format!("  intentions = \"{}\"\n", word_of(access)));
        let intentions = intentions.unwrap_or_default();
        format!("{word}{PREFIX} {name} {{\n  policy = \"{access}\"\n{intentions}}}\n")
    };
    Ok(written(text)?.into_iter().map(rule).collect())
}

/// Quotes a string for HCL.
pub(super) fn quoted(text: &str) -> String {
    // An unescaped `${` would start an interpolation.
    Value::from(text).to_string().replace("${", r"\u0024{")
}

fn word_of(access: Access) -> &'static str {
    match access {
        Access::Deny => "deny",
        Access::Read => "read",
        Access::List => "list",
        Access::Write => "write",
    }
}

/// Parses `text` into a list of rules, ordered by name.
fn written(text: &str) -> Result<Vec<Rule>, RulesError> {
    let (value, lines) = values_of(text)?;
    let whole = Item { value: &value, lines: &lines };
    let mut rules = Vec::new();
    for (key, item) in whole.members().map_err(RulesError)? {
        let wrong = |problem: String| at(item.line(), key, &problem);
        let word = key.to_ascii_lowercase();
        if let Some((word, kind)) = SINGLE.into_iter().find(|(name, _)| *name == word) {
            let access = access_of(item, false).map_err(wrong)?;
            rules.push(Rule { kind, word, target: Target::All, access, intentions: None });
            continue;
        }
        let (name, is_prefix) = match word.strip_suffix(PREFIX) {
            Some(name) => (name, true),
            None => (word.as_str(), false),
        };
        let Some((word, kind)) = NAMED.into_iter().find(|(known, _)| *known == name) else {
            return Err(wrong(unknown(&word)));
        };
        for block in item.elements() {
            for (name, rule) in block.members().map_err(|_| wrong(no_name(key)))? {
                let (access, intentions) = block_of(kind, rule)
                    .map_err(|(line, problem)| at(line, &format!("{key} {}", quoted(name)), &problem))?;
                let name = name.to_owned();
                let target = if is_prefix { Target::Prefix(name) } else { Target::Exact(name) };
                rules.push(Rule { kind, word, target, access, intentions });
            }
        }
    }
    Ok(rules)
}

fn values_of(text: &str) -> Result<(Value, Lines), RulesError> {
    if text.trim_start().starts_with('{') {
        return json::parse(text, Repeated::Merged).map_err(|error| RulesError(error.to_string()));
    }
    let (object, lines) = hcl::parse_with_lines(text).map_err(|error| RulesError(error.to_string()))?;
    Ok((Value::Object(object), lines))
}

/// Parses a rule's block into its `policy` and `intentions` access levels.
fn block_of(kind: Kind, block: Item<'_>) -> Result<(Access, Option<Access>), (usize, String)> {
    let (mut policy, mut intentions) = (None, None);
    let fields = block.members().map_err(|_| (block.line(), "expected `{ policy = \"…\" }`".to_owned()))?;
    for (field, item) in fields {
        let wrong = |problem| (item.line(), format!("{field}: {problem}"));
        match field.to_ascii_lowercase().as_str() {
            "policy" => policy = Some(access_of(item, kind == Kind::Key).map_err(wrong)?),
            "intentions" if kind == Kind::Service => {
                intentions = Some(access_of(item, false).map_err(wrong)?);
            }
            other => return Err(wrong(unknown(other))),
        }
    }
    let policy = policy.ok_or_else(|| (block.line(), "the `policy` field is missing".to_owned()))?;
    Ok((policy, intentions))
}

fn access_of(item: Item<'_>, may_list: bool) -> Result<Access, String> {
    match item.text()?.as_str() {
        "deny" => Ok(Access::Deny),
        "read" => Ok(Access::Read),
        "list" if may_list => Ok(Access::List),
        "write" => Ok(Access::Write),
        other => {
            let list = if may_list { "\"list\", " } else { "" };
            Err(format!("expected \"read\", {list}\"write\" or \"deny\", got {}", quoted(other)))
        }
    }
}

fn at(line: usize, rule: &str, problem: &str) -> RulesError {
    RulesError(format!("line {line}: {rule}: {problem}"))
}

fn unknown(word: &str) -> String {
    if ENTERPRISE.contains(&word) {
        return "only supported by Consul Enterprise".to_owned();
    }
    "unknown keyword".to_owned()
}

fn no_name(key: &str) -> String {
    format!("a name is missing, as in `{key} \"NAME\" {{ policy = \"read\" }}`")
}

#[cfg(test)]
mod tests {
    use super::{parse, translate};
    use crate::acl::{Access, DefaultPolicy, Permissions, Resource};

    fn permissions(text: &str) -> Permissions {
        Permissions::of([&parse(text).unwrap()], DefaultPolicy::Deny)
    }

    #[test]
    fn hcl_and_json_mean_the_same() {
        let hcl = r#"
            acl = "read"
            key "app" { policy = "write" }
            key_prefix "app/" { policy = "list" }
            service_prefix "" { policy = "read" intentions = "deny" }
            node "n1" { Policy = "write" }
        "#;
        let json = r#"{
            "acl": "read",
            "key": {"app": {"policy": "write"}},
            "key_prefix": [{"app/": {"policy": "list"}}],
            "service_prefix": {"": [{"policy": "read", "intentions": "deny"}]},
            "node": {"n1": {"policy": "write"}}
        }"#;
        assert_eq!(parse(hcl), parse(json));
        let permissions = permissions(hcl);
        for (resource, access, allowed) in [
            (Resource::Acl, Access::Read, true),
            (Resource::Acl, Access::Write, false),
            (Resource::Key("app"), Access::Write, true),
            (Resource::Key("app/x"), Access::List, true),
            (Resource::Key("app/x"), Access::Write, false),
            (Resource::Key("apple"), Access::Read, false),
            (Resource::Service("any"), Access::Read, true),
            (Resource::Node("n1"), Access::Write, true),
            (Resource::Node("n11"), Access::Read, false),
        ] {
            assert_eq!(permissions.allows(resource, access), allowed, "{resource:?} {access:?}");
        }
        assert_eq!(parse(""), Ok(super::Rules::default()));
    }

    #[test]
    fn errors_name_the_line_and_rule() {
        for (text, told) in [
            ("nope", "line 1, column"),
            (
                "\nkey \"a\" {\n policy = \"zz\" }",
                "line 3: key \"a\": policy: expected \"read\", \"list\", \"write\" or \"deny\", got \"zz\"",
            ),
            ("key \"a\" {}", "line 1: key \"a\": the `policy` field is missing"),
            ("key { policy = \"read\" }", "line 1: key \"policy\": expected `{ policy = \"…\" }`"),
            ("key = \"read\"", "line 1: key: a name is missing, as in `key \"NAME\" { policy = \"read\" }`"),
            ("acl = \"read\"\nkeyprefix \"a\" { policy = \"deny\" }", "line 2: keyprefix: unknown keyword"),
            ("service \"a\" { policy = \"list\" }", "got \"list\""),
            ("node \"a\" { policy = \"read\" intentions = \"read\" }", "intentions: unknown keyword"),
            (
                "key \"a\" { policy = \"read\" sentinel { code = \"x\" } }",
                "sentinel: only supported by Consul Enterprise",
            ),
            ("operator { policy = \"read\" }", "line 1: operator: expected a string"),
            ("{\"key\":", "EOF"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with("Failed to parse ACL rules: ") && error.contains(told),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn translating_legacy_rules_preserves_their_meaning() {
        let old = "key \"\" { policy = \"read\" }\nkey \"a\\\"b\" { policy = \"deny\" }\noperator = \"read\"\n\
                   service \"web\" { policy = \"write\" intentions = \"read\" }";
        let new = translate(old).unwrap();
        assert_eq!(
            new,
            "key_prefix \"\" {\n  policy = \"read\"\n}\nkey_prefix \"a\\\"b\" {\n  policy = \"deny\"\n}\n\
             operator = \"read\"\nservice_prefix \"web\" {\n  policy = \"write\"\n  intentions = \"read\"\n}\n"
        );
        let permissions = permissions(&new);
        assert!(permissions.allows(Resource::Key("any"), Access::Read));
        assert!(permissions.allows(Resource::Service("website"), Access::Write));
        let odd = translate(r#"{"key": {"${\u0001": {"policy": "read"}}}"#).unwrap();
        assert!(parse(&odd).is_ok(), "{odd}");
    }
}
