//! Chooses the client to promote to a server. The choice is deterministic.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ConfiguredServer, ROLE_CLIENT, TAG_CLUSTER, TAG_DATACENTER, TAG_NODE_ID, TAG_ROLE, TAG_SPARE};
use crate::catalog::{Catalog, SERF_HEALTH, Status};
use crate::membership::{Member, MemberStatus};
use crate::names::ClusterId;
use crate::protocol;

/// How long a client must have been continuously alive, unless `replace_after` is shorter.
const STABLE_FOR: Duration = Duration::from_secs(10);
/// How long a client is skipped after its nomination failed.
const FAILED_NOMINATION_BACKOFF: Duration = Duration::from_mins(10);
/// How many ineligible clients a message lists with their reasons; the rest are only counted.
const NAMED_MAX: usize = 3;

/// A client that can become a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) node: String,
    pub(super) incarnation: String,
}

/// The inputs to the choice.
pub(super) struct Inputs<'a> {
    pub(super) configured: &'a [ConfiguredServer],
    pub(super) members: &'a [Member],
    pub(super) catalog: &'a Catalog,
    pub(super) cluster: &'a ClusterId,
    pub(super) datacenter: Option<&'a str>,
    /// The time since which each client has been continuously alive, by incarnation.
    pub(super) alive: &'a BTreeMap<String, Duration>,
    /// The time at which each client's last nomination failed, by incarnation.
    pub(super) failed: &'a BTreeMap<String, Duration>,
    pub(super) replace_after: Duration,
}

/// The requirements for a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement {
    /// The client has been alive for a while and has no recently failed nomination. Used for changes that are
    /// not urgent.
    Stable,
    /// The client is alive and healthy. Used when a leaving server or an operator is waiting for the change.
    Alive,
}

/// Returns the best candidate, or the reason why there is none. The node that has been in the catalog longest
/// is preferred, because a long-running machine is likely to keep running. `only` restricts the choice to one
/// node name.
pub(super) fn choose(
    now: Duration,
    facts: &Inputs<'_>,
    only: Option<&str>,
    proof: Requirement,
) -> Result<Candidate, String> {
    let mut unfit = Vec::new();
    let mut best: Option<(u64, Candidate)> = None;
    for member in facts.members {
        if only.is_some_and(|name| name != member.name) || tag(member, TAG_ROLE) != ROLE_CLIENT {
            continue;
        }
        if matches!(member.status, MemberStatus::Left | MemberStatus::Leaving) {
            continue;
        }
        match judge(now, facts, member, proof) {
            Ok(age) => {
                let candidate =
                    Candidate { node: member.name.clone(), incarnation: tag(member, TAG_NODE_ID).to_owned() };
                let better =
                    best.as_ref().is_none_or(|(other, held)| (age, &candidate.node) < (*other, &held.node));
                if better {
                    best = Some((age, candidate));
                }
            }
            Err(why) => unfit.push(format!("{}: {why}", member.name)),
        }
    }
    best.map(|(_, candidate)| candidate).ok_or_else(|| none(only, &unfit))
}

fn none(only: Option<&str>, unfit: &[String]) -> String {
    if unfit.is_empty() {
        return only.map_or_else(
            || "there is no client that could become a server".to_owned(),
            |name| format!("{name} is not a client of this cluster"),
        );
    }
    let more = unfit.len().saturating_sub(NAMED_MAX);
    let named = unfit[..unfit.len().min(NAMED_MAX)].join("; ");
    let rest = if more > 0 { format!("; and {more} more") } else { String::new() };
    format!("no client can become a server now ({named}{rest})")
}

/// Checks that the member can become a server. Returns the log index at which its node was created, or the
/// reason why it is ineligible.
fn judge(now: Duration, facts: &Inputs<'_>, member: &Member, proof: Requirement) -> Result<u64, String> {
    if member.status != MemberStatus::Alive {
        return Err("it is dead".to_owned());
    }
    if tag(member, TAG_CLUSTER) != facts.cluster.as_str() {
        return Err("it is not in this cluster".to_owned());
    }
    if facts.datacenter.is_some_and(|ours| ours != tag(member, TAG_DATACENTER)) {
        return Err("it is in another datacenter".to_owned());
    }
    if protocol::of_tags(&member.tags) < facts.catalog.protocol() {
        return Err("its version is too old for the servers' log: upgrade it".to_owned());
    }
    let incarnation = tag(member, TAG_NODE_ID);
    if tag(member, TAG_SPARE).is_empty() || incarnation.is_empty() {
        return Err("it has no data directory, or is configured not to become a server".to_owned());
    }
    // Gossip may still report a machine as a client shortly after it became a server.
    if facts.configured.iter().any(|server| server.incarnation == incarnation) {
        return Err("it is a server already".to_owned());
    }
    let row = facts.catalog.node(&member.name).ok_or("it is not in the catalog yet")?;
    if row.checks.get(SERF_HEALTH).is_none_or(|check| check.status != Status::Passing) {
        return Err("its serfHealth check is not passing".to_owned());
    }
    let ill = row.checks.iter().find(|check| check.is_node_level() && check.status == Status::Critical);
    if let Some(check) = ill {
        return Err(format!("its check {} is critical", check.check_id));
    }
    if proof == Requirement::Alive {
        return Ok(row.node.create_index);
    }
    let stable = STABLE_FOR.min(facts.replace_after);
    let since = facts.alive.get(incarnation).copied().unwrap_or(now);
    if now.saturating_sub(since) < stable {
        return Err(format!("it has not been seen alive for {}s yet", stable.as_secs()));
    }
    if facts.failed.get(incarnation).is_some_and(|at| now.saturating_sub(*at) < FAILED_NOMINATION_BACKOFF) {
        return Err("it was nominated recently and failed to become a server".to_owned());
    }
    Ok(row.node.create_index)
}

fn tag<'a>(member: &'a Member, name: &str) -> &'a str {
    member.tags.get(name).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::{Candidate, Inputs, Requirement, choose};
    use crate::catalog::{Catalog, Check, Command, NodeRegistration, Registration, SERF_HEALTH, Status};
    use crate::membership::{Member, MemberStatus};
    use crate::names::ClusterId;
    use crate::protocol;
    use crate::sync::servers::ConfiguredServer;

    const NOW: Duration = Duration::from_hours(1);

    /// Three clients that can all become servers. They were added to the catalog in the order `b`, `a`, `c`.
    struct TestCluster {
        members: Vec<Member>,
        catalog: Catalog,
        configured: Vec<ConfiguredServer>,
        datacenter: Option<&'static str>,
        alive: BTreeMap<String, Duration>,
        failed: BTreeMap<String, Duration>,
        replace_after: Duration,
    }

    fn member(name: &str) -> Member {
        let tags =
            [("role", "node"), ("cluster", cluster().as_str()), ("id", name), ("spare", "1"), ("dc", "dc1")]
                .map(|(tag, value)| (tag.to_owned(), value.to_owned()));
        Member {
            name: name.to_owned(),
            address: [10, 0, 0, 1].into(),
            port: 8301,
            tags: tags.into(),
            status: MemberStatus::Alive,
            incarnation: 0,
        }
    }

    fn cluster() -> ClusterId {
        ClusterId::from_random(1)
    }

    impl TestCluster {
        fn new() -> Self {
            let members = ["a", "b", "c"].map(member).to_vec();
            let mut world = Self {
                alive: members.iter().map(|member| (member.name.clone(), Duration::ZERO)).collect(),
                members,
                catalog: Catalog::default(),
                configured: Vec::new(),
                datacenter: Some("dc1"),
                failed: BTreeMap::new(),
                replace_after: Duration::from_secs(30),
            };
            for (index, node) in [(1, "b"), (2, "a"), (3, "c")] {
                world.check(index, node, SERF_HEALTH, Status::Passing);
            }
            world
        }

        fn check(&mut self, index: u64, node: &str, id: &str, status: Status) {
            let check = Check { check_id: id.into(), status, ..Check::default() };
            let node =
                NodeRegistration { node: node.into(), address: "10.0.0.1".into(), ..Default::default() };
            let registration = Registration { node, checks: vec![check], ..Registration::default() };
            self.catalog.apply(index, &Command::Register(Box::new(registration))).result.unwrap();
        }

        fn tag(&mut self, node: usize, tag: &str, value: &str) {
            self.members[node].tags.insert(tag.to_owned(), value.to_owned());
        }

        fn choose(&self, only: Option<&str>, proof: Requirement) -> Result<String, String> {
            let cluster = cluster();
            let facts = Inputs {
                configured: &self.configured,
                members: &self.members,
                catalog: &self.catalog,
                cluster: &cluster,
                datacenter: self.datacenter,
                alive: &self.alive,
                failed: &self.failed,
                replace_after: self.replace_after,
            };
            choose(NOW, &facts, only, proof).map(|Candidate { node, .. }| node)
        }
    }

    #[test]
    fn prefers_the_client_that_has_been_in_the_catalog_longest() {
        let mut world = TestCluster::new();
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("b"));
        world.members.reverse();
        world.members[1].status = MemberStatus::Failed;
        assert_eq!(
            world.choose(None, Requirement::Stable).as_deref(),
            Ok("a"),
            "the order of the members is irrelevant"
        );
        assert_eq!(
            world.choose(Some("c"), Requirement::Stable).as_deref(),
            Ok("c"),
            "a named client is chosen"
        );
    }

    #[test]
    fn ineligible_client_is_skipped_with_a_reason() {
        type Shortcoming = fn(&mut TestCluster);
        let shortcomings: [(Shortcoming, &str); 12] = [
            (
                |world| {
                    for node in [0, 2] {
                        world.tag(node, protocol::TAG, "2");
                    }
                    world.catalog.apply(9, &Command::Protocol { number: 2 });
                },
                "its version is too old for the servers' log: upgrade it",
            ),
            (|world| world.members[1].status = MemberStatus::Failed, "it is dead"),
            (|world| world.tag(1, "cluster", "other"), "it is not in this cluster"),
            (|world| world.tag(1, "dc", "dc2"), "it is in another datacenter"),
            (
                |world| world.tag(1, "spare", ""),
                "it has no data directory, or is configured not to become a server",
            ),
            (
                |world| world.tag(1, "id", ""),
                "it has no data directory, or is configured not to become a server",
            ),
            (
                |world| {
                    world.configured.push(ConfiguredServer {
                        id: 7,
                        name: "b".to_owned(),
                        address: "10.0.0.1:8300".to_owned(),
                        incarnation: "b".to_owned(),
                        voter: false,
                        caught_up: false,
                        leader: false,
                        last_index: None,
                        heard: None,
                    });
                },
                "it is a server already",
            ),
            (|world| world.members[1].name = "new".to_owned(), "it is not in the catalog yet"),
            (
                |world| world.check(9, "b", SERF_HEALTH, Status::Critical),
                "its serfHealth check is not passing",
            ),
            (|world| world.check(9, "b", "disk", Status::Critical), "its check disk is critical"),
            (
                |world| _ = world.alive.insert("b".to_owned(), NOW.saturating_sub(Duration::from_secs(9))),
                "it has not been seen alive for 10s yet",
            ),
            (
                |world| _ = world.failed.insert("b".to_owned(), NOW.saturating_sub(Duration::from_secs(599))),
                "it was nominated recently and failed to become a server",
            ),
        ];
        for (change, why) in shortcomings {
            let mut world = TestCluster::new();
            change(&mut world);
            let name = world.members[1].name.clone();
            assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("a"), "{why}");
            let refused = world.choose(Some(&name), Requirement::Stable).unwrap_err();
            assert_eq!(refused, format!("no client can become a server now ({name}: {why})"));
        }
    }

    #[test]
    fn new_client_is_chosen_only_if_urgent_or_replace_after_is_short() {
        let mut world = TestCluster::new();
        world.alive.insert("b".to_owned(), NOW.saturating_sub(Duration::from_secs(4)));
        assert_eq!(world.choose(None, Requirement::Alive).as_deref(), Ok("b"));
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("a"));
        world.replace_after = Duration::from_secs(4);
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("b"));
        world.failed.insert("b".to_owned(), NOW.saturating_sub(Duration::from_mins(10)));
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("b"), "the failure was long ago");
    }

    #[test]
    fn no_candidate_error_ignores_departed_clients_and_lists_three_reasons() {
        let mut world = TestCluster::new();
        for (node, status) in [(0, MemberStatus::Left), (1, MemberStatus::Leaving)] {
            world.members[node].status = status;
        }
        world.tag(2, "role", "consul");
        let none = "there is no client that could become a server";
        assert_eq!(world.choose(None, Requirement::Alive), Err(none.to_owned()));
        assert_eq!(
            world.choose(Some("c"), Requirement::Alive),
            Err("c is not a client of this cluster".to_owned())
        );
        world.members = ["p", "q", "r", "s", "t"].map(member).to_vec();
        let lacks = "it is not in the catalog yet";
        assert_eq!(
            world.choose(None, Requirement::Alive),
            Err(format!(
                "no client can become a server now (p: {lacks}; q: {lacks}; r: {lacks}; and 2 more)"
            ))
        );
    }
}
