//! Finds members that may not enforce the cluster's ACLs, from their gossip tags.

use std::fmt;

use corediscover_catalog::acl::{Announcement, Enforcement, Level};

use super::Finding;

/// A live gossip member.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    pub name: &'a str,
    /// Whether it is a server.
    pub is_server: bool,
    /// The value of its gossip tag [`corediscover_catalog::acl::TAG_ACL_POLICY`].
    pub tag: Option<&'a str>,
}

impl Member<'_> {
    fn configured(&self) -> Option<Enforcement> {
        // There is a separate warning for an agent that is waiting for the first token.
        Announcement::in_effect(self.tag, true)
    }
}

/// A difference between the ACLs that the operator configured and those that members enforce.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// These members enforce less than the others, because the servers have not agreed on a cluster-wide
    /// policy.
    WeakMembers(Vec<String>),
    /// The servers' configurations differ, so the cluster keeps its policy.
    ServersDisagree {
        /// The cluster's policy.
        policy: Enforcement,
        /// Each server with its configuration.
        servers: Vec<String>,
    },
}

/// Compares the members with the cluster's `policy`. `uses_acls` is true if the queried agent enforces ACLs.
pub fn problems(members: &[Member<'_>], policy: Enforcement, uses_acls: bool) -> Vec<Problem> {
    let servers: Vec<&Member<'_>> = members.iter().filter(|member| member.is_server).collect();
    let configured: Vec<Option<Enforcement>> = servers.iter().map(|server| server.configured()).collect();
    let least =
        Enforcement { level: if uses_acls { Level::Allow } else { Level::Off }, key_list_policy: false };
    let wanted = configured.iter().flatten().copied().fold(policy.stricter(least), Enforcement::stricter);
    if !wanted.is_on() {
        return Vec::new();
    }
    let is_weak =
        |member: &&Member<'_>| !member.configured().unwrap_or_default().stricter(policy).covers(wanted);
    let mut found = Vec::new();
    let weak: Vec<String> = members.iter().filter(is_weak).map(|member| member.name.to_owned()).collect();
    if !weak.is_empty() {
        found.push(Problem::WeakMembers(weak));
    }
    let next = policy.agreed(&configured);
    if configured.iter().flatten().any(|own| *own != next) {
        let describe = |server: &&Member<'_>| match server.configured() {
            Some(own) => format!("{} has {own}", server.name),
            None => format!("{} does not set `acl.enabled`", server.name),
        };
        found.push(Problem::ServersDisagree { policy, servers: servers.iter().map(describe).collect() });
    }
    found
}

/// The warning in `status`.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WeakMembers(names) => {
                write!(f, "these members accept requests that other members reject: {}", names.join(", "))
            }
            Self::ServersDisagree { policy, servers } => write!(
                f,
                "the cluster's ACL policy stays `{policy}`, because the servers' configurations differ: {}",
                servers.join("; ")
            ),
        }
    }
}

impl Problem {
    /// The corresponding `doctor` finding.
    pub(super) fn finding(&self) -> Finding {
        let configure = "systemctl restart corediscover-agent.service # on one server at a time, with the same `acl` block \
                         in the configuration of each";
        match self {
            Self::WeakMembers(_) => Finding::error(
                self.to_string(),
                "the cluster's policy does not apply to all members yet. Every server must first set \
                 that policy in its `acl` block",
                configure,
            ),
            Self::ServersDisagree { .. } => Finding::warning(
                self.to_string(),
                "the policy changes only when all servers agree",
                configure,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Announcement, Member, Problem, problems};

    /// `members` are written as `NAME:TAG`; the names of servers begin with `s`.
    fn found(members: &str, policy: &str, uses_acls: bool) -> String {
        let members: Vec<Member<'_>> = members
            .split(' ')
            .map(|member| {
                let parts: Vec<&str> = member.split(':').collect();
                let name = parts[0];
                Member { name, is_server: name.starts_with('s'), tag: parts.get(1).copied() }
            })
            .collect();
        let policy = Announcement::parse(policy).unwrap().enforcement;
        let short = |problem| match problem {
            Problem::WeakMembers(names) => format!("weak {}", names.join(" ")),
            Problem::ServersDisagree { .. } => "disagree".to_owned(),
        };
        problems(&members, policy, uses_acls).into_iter().map(short).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn reports_every_member_that_may_not_enforce_acls() {
        for (members, policy, uses_acls, expected) in [
            ("s1 s2 c1", "off", false, ""),
            ("s1:deny s2 c1", "deny", true, ""),
            ("s1 c1 c2:deny", "off", true, "weak s1 c1"),
            ("s1:deny s2 c1:allow", "off", true, "weak s2 c1, disagree"),
            ("s1:deny s2 c1", "off", false, "weak s2 c1, disagree"),
            ("s1:off s2 c1", "deny", true, "disagree"),
            ("s1:allow c1:deny", "allow", true, ""),
        ] {
            assert_eq!(found(members, policy, uses_acls), expected, "{members}");
        }
    }
}
