//! Evaluates ACL rules. An exact match takes precedence over the longest prefix match, and the default policy
//! applies last.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::{Access, Resource};

/// The policy that applies when no rule matches (`acl.default_policy`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DefaultPolicy {
    /// Everything but tokens, policies and roles is allowed.
    #[default]
    Allow,
    /// Everything is denied.
    Deny,
}

/// The kind of a resource, as rules name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// `acl`
    Acl,
    /// `agent`
    Agent,
    /// `event`
    Event,
    /// `key`
    Key,
    /// `keyring`
    Keyring,
    /// `mesh`
    Mesh,
    /// `node`
    Node,
    /// `operator`
    Operator,
    /// `peering`
    Peering,
    /// `query`
    Query,
    /// `service`
    Service,
    /// `session`
    Session,
}

impl Kind {
    const ALL: [Self; 12] = [
        Self::Acl,
        Self::Agent,
        Self::Event,
        Self::Key,
        Self::Keyring,
        Self::Mesh,
        Self::Node,
        Self::Operator,
        Self::Peering,
        Self::Query,
        Self::Service,
        Self::Session,
    ];
}

/// The rules of one policy, or of several that were merged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(BTreeMap<Kind, Names>);

/// The rules for one resource kind. An unnamed kind, such as `operator`, has a single rule for the empty
/// prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Names {
    exact: BTreeMap<String, Access>,
    prefix: BTreeMap<String, Access>,
}

/// A token's effective permissions. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions(Arc<Inner>);

#[derive(Debug, Eq, Serialize, Deserialize)]
struct Inner {
    rules: Rules,
    otherwise: Fallback,
    /// Caches [`Permissions::reads_all`] for each kind, because every catalog read needs it several times.
    #[serde(skip)]
    reads_all: [OnceLock<bool>; Kind::ALL.len()],
}

impl PartialEq for Inner {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules && self.otherwise == other.otherwise
    }
}

/// The fallback when no rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Fallback {
    Everything,
    Default(DefaultPolicy),
}

impl Permissions {
    fn new(rules: Rules, otherwise: Fallback) -> Self {
        Self(Arc::new(Inner { rules, otherwise, reads_all: Default::default() }))
    }

    /// Allows everything. Used for management tokens, and for every request while ACLs are disabled.
    pub fn all() -> Self {
        Self::new(Rules::default(), Fallback::Everything)
    }

    /// Denies everything.
    pub fn none() -> Self {
        Self::of([], DefaultPolicy::Deny)
    }

    /// Merges the rules of `policies`.
    pub fn of<'a>(policies: impl IntoIterator<Item = &'a Rules>, default: DefaultPolicy) -> Self {
        let mut rules = Rules::default();
        for policy in policies {
            rules.merge(policy);
        }
        Self::new(rules, Fallback::Default(default))
    }

    /// The same rules under default deny, with [`super::discovery_rules`] added. A `deny` rule still applies.
    #[must_use]
    pub fn with_discovery(&self) -> Self {
        Self::of([&self.0.rules, &super::discovery_rules()], DefaultPolicy::Deny)
    }

    /// The same rules with another default policy.
    #[must_use]
    pub fn with_default(&self, policy: DefaultPolicy) -> Self {
        Self::of([&self.0.rules], policy)
    }

    /// Whether all services and nodes are readable.
    pub fn discovers_everything(&self) -> bool {
        self.reads_all(Kind::Service) && self.reads_all(Kind::Node)
    }

    /// Whether these permissions are valid under `policy`. Permissions include the default policy they were
    /// computed with.
    pub fn is_under(&self, policy: DefaultPolicy) -> bool {
        self.0.otherwise == Fallback::Everything || self.0.otherwise == Fallback::Default(policy)
    }

    /// Whether any key that begins with `prefix` may be readable. If not, the caller can skip those keys.
    pub fn may_read_under(&self, prefix: &str) -> bool {
        // A rule for exactly the key `prefix` says nothing about longer keys, so prefix rules decide for those.
        let names = self.0.rules.0.get(&Kind::Key);
        let inherited = names
            .and_then(|names| names.by_prefix(prefix))
            .map_or(!matches!(self.0.otherwise, Fallback::Default(DefaultPolicy::Deny)), |access| {
                access != Access::Deny
            });
        let mut rules = names.into_iter().flat_map(|names| names.exact.iter().chain(&names.prefix));
        inherited || rules.any(|(name, access)| name.starts_with(prefix) && *access != Access::Deny)
    }

    /// `Some(true)` if every name that begins with `prefix` is readable, `Some(false)` if none is, and `None`
    /// if it depends on the name. `kind` must be a kind with names.
    pub fn reads_under(&self, kind: Kind, prefix: &str) -> Option<bool> {
        let by_default = self.0.otherwise != Fallback::Default(DefaultPolicy::Deny);
        let Some(names) = self.0.rules.0.get(&kind) else { return Some(by_default) };
        let inherited = names.by_prefix(prefix).map_or(by_default, |access| access != Access::Deny);
        names.under(prefix).all(|access| (access != Access::Deny) == inherited).then_some(inherited)
    }

    /// Whether every name of this kind is readable.
    pub(crate) fn reads_all(&self, kind: Kind) -> bool {
        *self.0.reads_all[kind as usize].get_or_init(|| self.reads_under(kind, "") == Some(true))
    }

    /// Whether names of this kind are readable unless a more specific rule denies them.
    pub(crate) fn reads_by_default(&self, kind: Kind) -> bool {
        let for_all = self.0.rules.0.get(&kind).and_then(|names| names.prefix.get(""));
        for_all.map_or(self.0.otherwise != Fallback::Default(DefaultPolicy::Deny), |access| {
            *access != Access::Deny
        })
    }

    /// Names and prefixes that together cover all readable names of this kind, or with `reads` false, all hidden names.
    pub(crate) fn covering(&self, kind: Kind, reads: bool) -> (Vec<&str>, Vec<&str>) {
        fn matching(rules: &BTreeMap<String, Access>, reads: bool) -> Vec<&str> {
            let rules = rules.iter().filter(|(_, access)| (**access != Access::Deny) == reads);
            rules.map(|(name, _)| name.as_str()).collect()
        }
        if self.reads_by_default(kind) == reads {
            return (Vec::new(), vec![""]);
        }
        let names = self.0.rules.0.get(&kind);
        names.map_or_default(|names| (matching(&names.exact, reads), matching(&names.prefix, reads)))
    }

    /// Whether a request may have this access to a resource.
    pub fn allows(&self, resource: Resource<'_>, wanted: Access) -> bool {
        let Inner { rules, otherwise, .. } = &*self.0;
        let granted = match resource {
            Resource::KeyPrefix(prefix) if wanted == Access::Write => rules.weakest_under(Kind::Key, prefix),
            Resource::Mesh | Resource::Peering => {
                let (kind, name) = of_resource(resource);
                rules.access(kind, name).or_else(|| rules.access(Kind::Operator, ""))
            }
            _ => {
                let (kind, name) = of_resource(resource);
                rules.access(kind, name)
            }
        };
        match (granted, otherwise) {
            (Some(granted), _) => granted != Access::Deny && granted >= wanted,
            (None, Fallback::Everything) => true,
            (None, Fallback::Default(DefaultPolicy::Allow)) => resource != Resource::Acl,
            (None, Fallback::Default(DefaultPolicy::Deny)) => false,
        }
    }

    /// Whether the default policy grants this access, or any rule does whose kind satisfies `is_relevant`. If
    /// not, [`Permissions::allows`] is false for every name, and a request can be rejected before the names
    /// in it are parsed.
    pub fn allows_any(&self, wanted: Access, is_relevant: impl Fn(Kind) -> bool) -> bool {
        let Inner { rules, otherwise, .. } = &*self.0;
        let relevant = rules.0.iter().filter(|(kind, _)| is_relevant(**kind));
        let mut granted = relevant.flat_map(|(_, names)| names.exact.values().chain(names.prefix.values()));
        *otherwise != Fallback::Default(DefaultPolicy::Deny)
            || granted.any(|granted| *granted != Access::Deny && *granted >= wanted)
    }
}

pub(crate) fn of_resource(resource: Resource<'_>) -> (Kind, &str) {
    match resource {
        Resource::Acl => (Kind::Acl, ""),
        Resource::Agent(name) => (Kind::Agent, name),
        Resource::Event(name) => (Kind::Event, name),
        Resource::Key(name) | Resource::KeyPrefix(name) => (Kind::Key, name),
        Resource::Keyring => (Kind::Keyring, ""),
        Resource::Mesh => (Kind::Mesh, ""),
        Resource::Node(name) => (Kind::Node, name),
        Resource::Operator => (Kind::Operator, ""),
        Resource::Peering => (Kind::Peering, ""),
        Resource::Query(name) => (Kind::Query, name),
        Resource::Service(name) => (Kind::Service, name),
        Resource::Session(name) => (Kind::Session, name),
    }
}

impl Rules {
    /// Adds an exact-match rule.
    pub fn add_exact(&mut self, kind: Kind, name: &str, access: Access) {
        add(&mut self.0.entry(kind).or_default().exact, name, access);
    }

    /// Adds a rule for all names that begin with `prefix`. Unnamed kinds use the empty prefix.
    pub fn add_prefix(&mut self, kind: Kind, prefix: &str, access: Access) {
        add(&mut self.0.entry(kind).or_default().prefix, prefix, access);
    }

    /// Rules that deny everything. They replace a policy that cannot be parsed, since it may have denied
    /// anything.
    pub fn closed() -> Self {
        let mut rules = Self::default();
        for kind in Kind::ALL {
            rules.add_prefix(kind, "", Access::Deny);
        }
        rules
    }

    /// Returns these rules with `placeholder` replaced by `name` in every rule name.
    #[must_use]
    pub fn with_name(&self, placeholder: &str, name: &str) -> Self {
        let named = |rules: &BTreeMap<String, Access>| {
            rules.iter().map(|(rule, access)| (rule.replace(placeholder, name), *access)).collect()
        };
        let kinds = self.0.iter();
        Self(
            kinds
                .map(|(kind, names)| {
                    (*kind, Names { exact: named(&names.exact), prefix: named(&names.prefix) })
                })
                .collect(),
        )
    }

    /// Lists the rules of one kind, each as its name, whether it matches only that exact name, and its access.
    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&str, bool, Access)> {
        self.0.get(&kind).into_iter().flat_map(|names| {
            let exact = names.exact.iter().map(|(name, access)| (name.as_str(), true, *access));
            exact.chain(names.prefix.iter().map(|(name, access)| (name.as_str(), false, *access)))
        })
    }

    /// Adds the rules of another policy.
    fn merge(&mut self, other: &Self) {
        for (kind, names) in &other.0 {
            let own = self.0.entry(*kind).or_default();
            names.exact.iter().for_each(|(name, access)| add(&mut own.exact, name, *access));
            names.prefix.iter().for_each(|(prefix, access)| add(&mut own.prefix, prefix, *access));
        }
    }

    /// The access that the rule for this name grants; `None` if there is no such rule.
    fn access(&self, kind: Kind, name: &str) -> Option<Access> {
        let names = self.0.get(&kind)?;
        names.exact.get(name).copied().or_else(|| names.by_prefix(name))
    }

    /// The access to all names under `prefix`: less than [`Access::Write`] if any rule protects one of them.
    fn weakest_under(&self, kind: Kind, prefix: &str) -> Option<Access> {
        let names = self.0.get(&kind)?;
        let weakest = names.under(prefix).min();
        weakest.filter(|access| *access < Access::Write).or_else(|| names.by_prefix(prefix))
    }
}

impl Names {
    /// The access of every rule whose name begins with `prefix`.
    fn under(&self, prefix: &str) -> impl Iterator<Item = Access> {
        let from: (Bound<&str>, Bound<&str>) = (Bound::Included(prefix), Bound::Unbounded);
        let under = [&self.exact, &self.prefix].into_iter().flat_map(move |rules| {
            rules.range::<str, _>(from).take_while(move |(name, _)| name.starts_with(prefix))
        });
        under.map(|(_, access)| *access)
    }

    /// The access granted by the longest prefix rule that matches `name`.
    fn by_prefix(&self, name: &str) -> Option<Access> {
        let mut end = name;
        loop {
            // The last rule that sorts at or before `end` is the longest match if it is a prefix of `end`.
            // Otherwise no match can be longer than the prefix that the two share, so the search continues
            // there.
            let upto: (Bound<&str>, Bound<&str>) = (Bound::Unbounded, Bound::Included(end));
            let (prefix, access) = self.prefix.range::<str, _>(upto).next_back()?;
            if end.starts_with(prefix.as_str()) {
                return Some(*access);
            }
            end = common_start(end, prefix);
        }
    }
}

/// The longest common prefix of two strings.
fn common_start<'a>(text: &'a str, other: &str) -> &'a str {
    let differs = text.char_indices().zip(other.chars()).find(|((_, one), two)| one != two);
    &text[..differs.map_or(text.len().min(other.len()), |((at, _), _)| at)]
}

/// Adds a rule. If the name already has one, a denial takes precedence, then the higher access level.
fn add(rules: &mut BTreeMap<String, Access>, name: &str, access: Access) {
    let merged = match rules.get(name) {
        Some(Access::Deny) => Access::Deny,
        Some(known) if access != Access::Deny => access.max(*known),
        _ => access,
    };
    rules.insert(name.to_owned(), merged);
}

#[cfg(test)]
mod tests {
    use super::{Access, DefaultPolicy, Kind, Permissions, Resource, Rules};

    fn keys(prefixes: &[(&str, Access)], exact: &[(&str, Access)]) -> Rules {
        let mut rules = Rules::default();
        for (name, access) in prefixes {
            rules.add_prefix(Kind::Key, name, *access);
        }
        for (name, access) in exact {
            rules.add_exact(Kind::Key, name, *access);
        }
        rules
    }

    #[test]
    fn exact_rule_overrides_longest_prefix_which_overrides_default() {
        let rules = keys(
            &[
                ("", Access::Read),
                ("app/", Access::Write),
                ("app/secret", Access::Deny),
                ("apq", Access::Write),
            ],
            &[("app/secret/mine", Access::Write)],
        );
        let permissions = Permissions::of([&rules], DefaultPolicy::Deny);
        let may = |key, access| permissions.allows(Resource::Key(key), access);
        assert!(may("x", Access::Read) && !may("x", Access::List) && !may("x", Access::Write));
        assert!(may("app/x", Access::Write) && may("app/x", Access::List));
        assert!(!may("app/secrets", Access::Read) && may("app/secret/mine", Access::Write));
        assert!(!may("app/secret/mine/too", Access::Read));
        assert!(!permissions.allows(Resource::Service("x"), Access::Read));
    }

    #[test]
    fn deny_overrides_write_and_write_overrides_read_across_policies() {
        let one = keys(&[("a", Access::Read), ("b", Access::Write)], &[]);
        let two = keys(&[("a", Access::Write), ("b", Access::Deny)], &[]);
        for order in [[&one, &two], [&two, &one]] {
            let permissions = Permissions::of(order, DefaultPolicy::Allow);
            assert!(permissions.allows(Resource::Key("a"), Access::Write));
            assert!(!permissions.allows(Resource::Key("b"), Access::Read));
        }
    }

    #[test]
    fn recursive_delete_is_denied_if_a_rule_protects_part_of_the_subtree() {
        let rules = keys(
            &[("app/", Access::Write), ("app/a/", Access::Read), ("x/", Access::Write)],
            &[("app/b/c", Access::Deny)],
        );
        let denying = Permissions::of([&rules], DefaultPolicy::Deny);
        let allowing = Permissions::of([&rules], DefaultPolicy::Allow);
        for (prefix, by_rule, by_default) in [
            ("app/", false, false),
            ("app/a/z", false, false),
            ("app/b/", false, false),
            ("app/c", true, true),
            ("x/", true, true),
            ("x", false, true),
            ("", false, false),
        ] {
            let wanted = (Resource::KeyPrefix(prefix), Access::Write);
            assert_eq!(denying.allows(wanted.0, wanted.1), by_rule, "{prefix}");
            assert_eq!(allowing.allows(wanted.0, wanted.1), by_default, "{prefix}");
        }
    }

    #[test]
    fn default_allow_excludes_acl_and_mesh_falls_back_to_operator() {
        let open = Permissions::of([], DefaultPolicy::Allow);
        assert!(open.allows(Resource::Operator, Access::Write) && !open.allows(Resource::Acl, Access::Read));
        assert!(Permissions::all().allows(Resource::Acl, Access::Write));
        assert!(!Permissions::none().allows(Resource::Node("x"), Access::Read));
        let mut rules = Rules::default();
        rules.add_prefix(Kind::Operator, "", Access::Read);
        let operator = Permissions::of([&rules], DefaultPolicy::Deny);
        assert!(
            operator.allows(Resource::Mesh, Access::Read) && !operator.allows(Resource::Mesh, Access::Write)
        );
    }

    #[test]
    fn permissions_round_trip_through_msgpack() {
        let rules = keys(&[("a", Access::Read)], &[("b", Access::Write)]);
        for sent in [Permissions::of([&rules], DefaultPolicy::Deny), Permissions::all()] {
            let bytes = rmp_serde::to_vec_named(&sent).unwrap();
            assert_eq!(rmp_serde::from_slice::<Permissions>(&bytes).unwrap(), sent);
        }
    }

    proptest::proptest! {
        #[test]
        fn the_longest_prefix_is_found_among_any_rules(
            prefixes in proptest::collection::btree_set("[abä]{0,4}", 0..12),
            name in "[abä]{0,6}",
        ) {
            // Each rule grants a different level than the next shorter one.
            let access = |prefix: &str| [Access::Read, Access::List, Access::Write][prefix.chars().count() % 3];
            let mut rules = Rules::default();
            for prefix in &prefixes {
                rules.add_prefix(Kind::Key, prefix, access(prefix));
            }
            let longest = prefixes.iter().filter(|prefix| name.starts_with(prefix.as_str())).max_by_key(|prefix| prefix.len());
            assert_eq!(rules.access(Kind::Key, &name), longest.map(|prefix| access(prefix)));
        }
    }
}
