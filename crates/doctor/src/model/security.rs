//! Checks that the members agree on the security mode, the ACL settings and the cluster key.

use std::collections::BTreeMap;

use corediscover_base::key_ring::{PlainText, RingState};
use corediscover_catalog::acl::{
    Announcement, Enforcement, SecurityMode, Settings, TAG_ACL_CACHE, TAG_ACL_POLICY, TAG_SECURE,
};
use corediscover_gossip::TAG_KEYS;

use super::exposure::SECURE;
use super::{Check, Finding};

pub const NAME: &str = "security";

/// A live gossip member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub is_server: bool,
    pub tags: BTreeMap<String, String>,
}

/// Compares the members with the cluster's security `mode` and ACL `policy`. Members that enforce less
/// than that policy are reported by [`super::acl_policy`].
pub fn judge(mode: SecurityMode, policy: Enforcement, members: &[Member]) -> Check {
    let names = |is_one: &dyn Fn(&Member) -> bool| {
        let names: Vec<&str> =
            members.iter().filter(|one| is_one(one)).map(|one| one.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let restart = |condition: &str| {
        format!("systemctl restart corediscover-agent.service # on each of them, after {condition}")
    };
    let mut findings = Vec::new();
    if mode == SecurityMode::Audit {
        findings.push(Finding::warning(
            "the cluster is in audit mode, which serves the requests that the mode `on` would refuse",
            "securing the cluster was started but not finished; `corediscover acl audit` lists those requests",
            SECURE,
        ));
    }
    if let Some(names) =
        names(&|member| member.tags.contains_key(TAG_SECURE)).filter(|_| mode != SecurityMode::On)
    {
        findings.push(Finding::error(
            format!("the cluster's security mode is `{mode}`, although these members run with --secure: {names}"),
            "the flag secures the cluster only if all servers have it; until then, the other members are open",
            SECURE,
        ));
    }
    let configured = |member: &Member| {
        Announcement::in_effect(member.tags.get(TAG_ACL_POLICY).map(String::as_str), true).unwrap_or_default()
    };
    let servers = members.iter().filter(|member| member.is_server).map(configured);
    let common = servers.fold(policy.stricter(mode.enforcement()), Enforcement::stricter);
    if let Some(names) = names(&|member| !common.covers(configured(member))) {
        findings.push(Finding::warning(
            format!("these clients have stricter ACL settings than the servers (`{common}`): {names}"),
            "a request that they refuse succeeds on the other members",
            restart("giving them and the servers the same `acl` block"),
        ));
    }
    if common.is_on() {
        let groups = group(members, |member| {
            member.tags.get(TAG_ACL_CACHE).cloned().unwrap_or_else(|| Settings::default().cache_summary())
        });
        if groups.len() > 1 {
            findings.push(Finding::warning(
                format!("the members' `acl.down_policy` or `acl.token_ttl` differ: {}", list(&groups)),
                "while no server is reachable, a token works on some members and is refused on others",
                restart("giving them the same `acl` block"),
            ));
        }
    }
    findings.extend(different_keys(members));
    Check::of(NAME, findings)
}

/// Groups the members' names by the value of a setting.
fn group<'a>(
    members: impl IntoIterator<Item = &'a Member>,
    setting: impl Fn(&Member) -> String,
) -> BTreeMap<String, Vec<&'a str>> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        groups.entry(setting(member)).or_default().push(&member.name);
    }
    groups
}

fn list(groups: &BTreeMap<String, Vec<&str>>) -> String {
    let groups = groups.iter().map(|(value, names)| format!("{} ({value})", names.join(", ")));
    groups.collect::<Vec<_>>().join("; ")
}

fn different_keys(members: &[Member]) -> Option<Finding> {
    const NO_KEY: &str = "no key";
    let groups = group(members, |member| {
        let ring = member.tags.get(TAG_KEYS).and_then(|tag| tag.parse::<RingState>().ok());
        let description = ring.map(|ring| {
            let ids: Vec<String> = ring.ids().iter().map(ToString::to_string).collect();
            let rule = if ring.plain() == PlainText::Refused { "required" } else { "optional" };
            format!("key id {}, {rule}", ids.join("+"))
        });
        description.unwrap_or_else(|| NO_KEY.to_owned())
    });
    let fix = if groups.contains_key(NO_KEY) {
        "corediscover keyring --begin @KEY_FILE # on each member that has no key"
    } else {
        "corediscover keyring --list # then repeat the change that has not reached all members"
    };
    (groups.len() > 1).then(|| {
        let symptom = format!("the members' cluster keys differ: {}", list(&groups));
        Finding::warning(symptom, "adding or changing the key has not been completed", fix)
    })
}
