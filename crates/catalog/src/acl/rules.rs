//! Parses policy rules in HCL or JSON, in the syntax of Consul 1.4 and later and the legacy syntax of Consul
//! 0.6 to 1.3.
//!
//! In the legacy syntax every name is a prefix. [`translate`] converts such rules to the current syntax.

use corediscover_base::configuration::item::Item;
use corediscover_base::configuration::json::{self, Repeated};
use corediscover_base::hcl;
use corediscover_base::lines::Lines;
use corediscover_base::text::LineEnds;
use serde_json::Value;

use super::{Access, Kind, Rules};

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
/// The keyword for the workload identities of Consul's v2 catalog. Consul has removed that catalog, but still
/// accepts its rules.
const IDENTITY: &str = "identity";
/// Keywords that only Consul Enterprise supports.
const ENTERPRISE: [&str; 5] = ["namespace", "namespace_prefix", "partition", "partition_prefix", "sentinel"];

/// A parse error in policy rules, with the line, the rule and the problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Failed to parse ACL rules: {0}")]
pub struct RulesError(String);

/// One parsed rule.
struct Rule {
    line: usize,
    kind: Kind,
    /// The keyword for `kind`.
    word: &'static str,
    target: Target,
    access: Access,
    /// The access level for a service's intentions. It is parsed but not enforced.
    intentions: Option<Access>,
}

/// The content of a policy.
#[derive(Default)]
struct Parsed {
    /// The rules, ordered by name.
    rules: Vec<Rule>,
    /// A warning for each entry that is accepted, as in Consul, but has no effect.
    ignored: Vec<String>,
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
    parse_with_line_ends(text, LineEnds::Any)
}

/// Parses the rules of a stored policy, in which a CR does not end a comment. Servers of all releases must derive
/// the same permissions from the log, and an upgrade must not activate a rule.
pub(crate) fn parse_stored(text: &str) -> Result<Rules, RulesError> {
    parse_with_line_ends(text, LineEnds::LineFeed)
}

/// Returns the rules as they must be stored: with LF line ends if CR line ends would hide a rule, and otherwise
/// unchanged.
pub fn for_storage(text: String) -> String {
    if is_misread_when_stored(&text) { LineEnds::Any.normalize(&text).into_owned() } else { text }
}

/// Whether a stored policy has entries that are accepted without an effect.
pub(crate) fn has_ignored_entries(text: &str) -> bool {
    written(text, LineEnds::LineFeed).is_ok_and(|parsed| !parsed.ignored.is_empty())
}

fn is_misread_when_stored(text: &str) -> bool {
    text.contains('\r') && parse(text) != parse_stored(text)
}

/// Returns a warning for each rule of a stored policy that is valid, but does not do what it appears to do.
pub fn warnings(text: &str) -> Vec<String> {
    if is_misread_when_stored(text) {
        let warning = "the rules after a comment have no effect, because the policy was stored with CR line ends. \
                       Save the rules again, with LF line ends";
        return vec![warning.to_owned()];
    }
    let Parsed { mut rules, ignored } = written(text, LineEnds::Any).unwrap_or_default();
    rules.sort_by_key(|rule| rule.line);
    rules.iter().filter_map(warning).chain(ignored).collect()
}

fn warning(rule: &Rule) -> Option<String> {
    let Rule { line, word, .. } = rule;
    let (suffix, name) = match &rule.target {
        Target::All => return None,
        Target::Exact(name) => ("", name),
        Target::Prefix(name) => (PREFIX, name),
    };
    let is_key = rule.kind == Kind::Key;
    let is_exact_denial = suffix.is_empty() && rule.access == Access::Deny;
    // Among intentions, `*` is the name of the entry for all services.
    let problem = if name.contains('*') && !(name == "*" && rule.intentions.is_some()) {
        format!(
            "`*` is not a wildcard, so the rule matches only names that contain this character. Write a \
             `{word}{PREFIX}` rule without `*` for each prefix"
        )
    } else if is_key && name.starts_with('/') {
        let key = quoted(name.trim_start_matches('/'));
        format!(
            "the slash after /v1/kv is not part of a key, so the rule does not match {key}. Remove the leading slash"
        )
    } else if is_exact_denial && (name.is_empty() || is_key && name.ends_with('/')) {
        format!(
            "the rule denies only this exact name. Use `{word}{PREFIX}` to deny all names that begin with it"
        )
    } else {
        return None;
    };
    Some(format!("line {line}: {word}{suffix} {}: {problem}", quoted(name)))
}

fn parse_with_line_ends(text: &str, line_ends: LineEnds) -> Result<Rules, RulesError> {
    let mut rules = Rules::default();
    for Rule { kind, target, access, .. } in written(text, line_ends)?.rules {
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
    Ok(written(text, LineEnds::Any)?.rules.into_iter().map(rule).collect())
}

/// Formats a rule as one line of HCL.
pub(crate) fn one_line(kind: Kind, name: &str, is_exact: bool, access: Access) -> String {
    let access = word_of(access);
    let word = NAMED.into_iter().chain(SINGLE).find(|(_, known)| *known == kind).map_or("", |(word, _)| word);
    if SINGLE.contains(&(word, kind)) {
        return format!("{word} = \"{access}\"");
    }
    let suffix = if is_exact { "" } else { PREFIX };
    format!("{word}{suffix} {} {{ policy = \"{access}\" }}", quoted(name))
}

/// Quotes a string for HCL.
pub(super) fn quoted(text: &str) -> String {
    // An unescaped `${` would start an interpolation.
    Value::from(text).to_string().replace("${", r"\u0024{")
}

pub(crate) fn word_of(access: Access) -> &'static str {
    match access {
        Access::Deny => "deny",
        Access::Read => "read",
        Access::List => "list",
        Access::Write => "write",
    }
}

/// Parses `text` into a list of rules.
fn written(text: &str, line_ends: LineEnds) -> Result<Parsed, RulesError> {
    let (value, lines) = values_of(text, line_ends)?;
    let whole = Item { value: &value, lines: &lines };
    let (mut rules, mut ignored) = (Vec::new(), Vec::new());
    for (key, item) in whole.members().map_err(RulesError)? {
        let wrong = |problem: String| at(item.line(), key, &problem);
        let word = key.to_ascii_lowercase();
        if let Some((word, kind)) = SINGLE.into_iter().find(|(name, _)| *name == word) {
            if is_empty(item) {
                ignored.push(format!("line {}: {word}: an empty value has no effect", item.line()));
                continue;
            }
            let access = access_of(item, false).map_err(wrong)?;
            rules.push(Rule { line: item.line(), kind, word, target: Target::All, access, intentions: None });
            continue;
        }
        let (name, is_prefix) = match word.strip_suffix(PREFIX) {
            Some(name) => (name, true),
            None => (word.as_str(), false),
        };
        // An identity rule has the fields of a service rule.
        let mut keywords = NAMED.into_iter().chain([(IDENTITY, Kind::Service)]);
        let Some((word, kind)) = keywords.find(|(known, _)| *known == name) else {
            return Err(wrong(unknown(&word)));
        };
        for block in item.elements() {
            for (name, rule) in block.members().map_err(|_| wrong(no_name(key)))? {
                let (access, intentions) = block_of(kind, rule)
                    .map_err(|(line, problem)| at(line, &format!("{key} {}", quoted(name)), &problem))?;
                let note = |problem: &str| format!("line {}: {key} {}: {problem}", rule.line(), quoted(name));
                if word == IDENTITY {
                    ignored
                        .push(note("the rule has no effect, because it applies only to Consul's v2 catalog"));
                    continue;
                }
                if rule.members().is_ok_and(|fields| fields.iter().any(|(_, field)| is_empty(*field))) {
                    ignored.push(note("an empty value of `intentions` has no effect"));
                }
                let name = name.to_owned();
                let target = if is_prefix { Target::Prefix(name) } else { Target::Exact(name) };
                rules.push(Rule { line: rule.line(), kind, word, target, access, intentions });
            }
        }
    }
    Ok(Parsed { rules, ignored })
}

fn is_empty(item: Item<'_>) -> bool {
    item.value.as_str() == Some("")
}

fn values_of(text: &str, line_ends: LineEnds) -> Result<(Value, Lines), RulesError> {
    if text.trim_start().starts_with('{') {
        return json::parse_with_line_ends(text, Repeated::Merged, line_ends)
            .map_err(|error| RulesError(error.to_string()));
    }
    let (object, lines) =
        hcl::parse_with_line_ends(text, line_ends).map_err(|error| RulesError(error.to_string()))?;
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
            "intentions" if kind == Kind::Service && is_empty(item) => {}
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
    use super::{for_storage, parse, parse_stored, translate, warnings};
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
        assert_eq!(parse(""), Ok(crate::acl::permissions::Rules::default()));
    }

    #[test]
    fn errors_name_the_line_and_rule() {
        for (text, expected_error) in [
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
                error.starts_with("Failed to parse ACL rules: ") && error.contains(expected_error),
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

    #[test]
    fn warns_about_rules_that_match_less_than_they_appear_to() {
        for (rule, policy, problem) in [
            (r#"key_prefix "config/*/y""#, "deny", Some("not a wildcard")),
            (r#"service "web-*""#, "write", Some("`service_prefix` rule without `*`")),
            (r#"key_prefix "/top""#, "deny", Some(r#"does not match "top""#)),
            (r#"key "/top""#, "read", Some("leading slash")),
            (r#"key "private/""#, "deny", Some("Use `key_prefix`")),
            (r#"node """#, "deny", Some("Use `node_prefix`")),
            (r#"key_prefix "private/""#, "deny", None),
            (r#"key "private/a""#, "deny", None),
            (r#"key "public/""#, "read", None),
        ] {
            let found = warnings(&format!("acl = \"read\"\n{rule} {{ policy = \"{policy}\" }}"));
            assert_eq!(found.len(), usize::from(problem.is_some()), "{rule}: {found:?}");
            for (found, problem) in found.iter().zip(problem) {
                assert!(
                    found.starts_with(&format!("line 2: {rule}: ")) && found.contains(problem),
                    "{found}"
                );
            }
        }
        assert_eq!(warnings(r#"{"key_prefix": {"/top": {"policy": "deny"}}}"#).len(), 1);
    }

    #[test]
    fn new_rules_with_cr_line_ends_take_effect() {
        for text in ["# a\racl = \"read\"\r", "// a\r\nacl = \"read\"\r\n", "{ // a\r\"acl\": \"read\"\n}"] {
            assert_eq!(parse_stored(&for_storage(text.to_owned())), parse("acl = \"read\""), "{text:?}");
        }
        let windows = "# a\r\nacl = \"read\"\r\n";
        assert_eq!(for_storage(windows.to_owned()), windows);
    }

    #[test]
    fn stored_rules_with_cr_line_ends_keep_their_meaning_and_get_a_warning() {
        for hidden in ["operator = \"write\"", "not a rule"] {
            let text = format!("acl = \"read\"\r# a\r{hidden}\r");
            assert_eq!(parse_stored(&text), parse("acl = \"read\""));
            assert!(warnings(&text)[0].contains("CR line ends"));
        }
    }
}
