//! Finds members that may not enforce the cluster's ACLs, from their gossip tags.

use std::fmt;

use corediscover_catalog::acl::{Announcement, Enforcement, Level};
use corediscover_catalog::state::Table as _;
use corediscover_catalog::state::tables::acl::AclEnforcement;

use super::Finding;

/// A live gossip member.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    pub name: &'a str,
    /// Whether it is a server.
    pub is_server: bool,
    /// Its protocol version.
    pub protocol: u32,
    /// The value of its gossip tag [`corediscover_catalog::acl::TAG_ACL_POLICY`].
    pub tag: Option<&'a str>,
}

impl Member<'_> {
    /// Whether the member's release predates the cluster-wide ACL policy.
    pub fn is_old(&self) -> bool {
        self.protocol < AclEnforcement::PROTOCOL
    }

    fn configured(&self) -> Option<Enforcement> {
        // There is a separate warning for an agent that is waiting for the first token.
        Announcement::in_effect(self.tag, true)
    }
}

/// A difference between the ACLs that the operator configured and those that members enforce.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// These members run release 0.2 or earlier, and follow only their own configuration.
    OldMembers(Vec<String>),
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

/// Compares the members with the cluster's `policy`. `uses_acls` is true if the queried agent enforces ACLs
/// or has found tokens.
pub fn problems(members: &[Member<'_>], policy: Enforcement, uses_acls: bool) -> Vec<Problem> {
    let servers: Vec<&Member<'_>> = members.iter().filter(|member| member.is_server).collect();
    let configured: Vec<Option<Enforcement>> = servers.iter().map(|server| server.configured()).collect();
    let least =
        Enforcement { level: if uses_acls { Level::Allow } else { Level::Off }, key_list_policy: false };
    let wanted = configured.iter().flatten().copied().fold(policy.stricter(least), Enforcement::stricter);
    if !wanted.is_on() {
        return Vec::new();
    }
    let names = |is_one: &dyn Fn(&Member<'_>) -> bool| {
        let names = members.iter().filter(|member| is_one(member)).map(|member| member.name.to_owned());
        Some(names.collect::<Vec<_>>()).filter(|names| !names.is_empty())
    };
    let is_weak = |member: &Member<'_>| {
        !member.is_old() && !member.configured().unwrap_or_default().stricter(policy).covers(wanted)
    };
    let mut found = Vec::new();
    found.extend(names(&|member| member.is_old()).map(Problem::OldMembers));
    found.extend(names(&is_weak).map(Problem::WeakMembers));
    let next = policy.agreed(&configured);
    if !servers.iter().any(|server| server.is_old()) && configured.iter().flatten().any(|own| *own != next) {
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
            Self::OldMembers(names) => write!(
                f,
                "these members may accept requests without a token, because releases before 0.3 enforce only the `acl` \
                 block of their own configuration: {}",
                names.join(", ")
            ),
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
            Self::OldMembers(_) => Finding::warning(
                self.to_string(),
                "they neither announce their ACL settings nor learn the cluster's policy",
                "systemctl restart corediscover-agent.service # on each of them, after installing this release",
            ),
            Self::WeakMembers(_) => Finding::error(
                self.to_string(),
                "the cluster's policy does not apply to all members yet. Every server must first run release 0.3 or \
                 later and set that policy in its `acl` block",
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

    /// `members` are written as `NAME:PROTOCOL:TAG`; the names of servers begin with `s`.
    fn found(members: &str, policy: &str, uses_acls: bool) -> String {
        let members: Vec<Member<'_>> = members
            .split(' ')
            .map(|member| {
                let parts: Vec<&str> = member.split(':').collect();
                let (name, protocol) = (parts[0], parts[1].parse().unwrap());
                Member { name, is_server: name.starts_with('s'), protocol, tag: parts.get(2).copied() }
            })
            .collect();
        let policy = Announcement::parse(policy).unwrap().enforcement;
        let short = |problem| match problem {
            Problem::OldMembers(names) => format!("old {}", names.join(" ")),
            Problem::WeakMembers(names) => format!("weak {}", names.join(" ")),
            Problem::ServersDisagree { .. } => "disagree".to_owned(),
        };
        problems(&members, policy, uses_acls).into_iter().map(short).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn reports_every_member_that_may_not_enforce_acls() {
        for (members, policy, uses_acls, expected) in [
            ("s1:2 s2:3 c1:2", "off", false, ""),
            ("s1:3:deny s2:3 c1:3", "deny", true, ""),
            ("s1:3:deny c1:2 c2:3", "deny", true, "old c1"),
            ("s1:2 c1:3 c2:3:deny", "off", true, "old s1, weak c1"),
            ("s1:3:deny s2:2 c1:3:allow", "off", true, "old s2, weak c1"),
            ("s1:3:deny s2:3 c1:3", "off", false, "weak s2 c1, disagree"),
            ("s1:3:off s2:3 c1:3", "deny", true, "disagree"),
            ("s1:3:allow c1:3:deny", "allow", true, ""),
        ] {
            assert_eq!(found(members, policy, uses_acls), expected, "{members}");
        }
    }
}
