//! Chooses the client to promote to a server. The choice is deterministic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use corediscover_gossip::{Member, MemberStatus, TAG_CLUSTER, TAG_NODE_ID, TAG_ROLE};

use super::eligibility::{Obstacle, ServerRequirements, ServerSettings, summarize};
use super::failed_nominees::{FailedNominees, Failure};
use super::{ConfiguredServer, ROLE_CLIENT, TAG_DATACENTER};
use crate::state::{Catalog, SERF_HEALTH, Status};

/// How long a client must have been continuously alive, unless `replace_after` is shorter.
const STABLE_FOR: Duration = Duration::from_secs(10);

/// A client that can become a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) node: String,
    pub(super) incarnation: String,
}

/// The reason why no client can be nominated.
#[derive(Debug)]
pub(super) struct NoCandidate {
    pub(super) why: String,
    /// Whether a machine is expected to become a server, but is still joining, has just failed, or needs a repair.
    pub(super) is_temporary: bool,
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
    pub(super) failed: &'a FailedNominees,
    pub(super) replace_after: Duration,
}

impl Inputs<'_> {
    fn stable_for(&self) -> Duration {
        STABLE_FOR.min(self.replace_after)
    }

    fn is_stable(&self, now: Duration, incarnation: &str) -> bool {
        now.saturating_sub(self.alive.get(incarnation).copied().unwrap_or(now)) >= self.stable_for()
    }
}

/// The requirements for a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement {
    /// The client has been alive for a while. Used for changes that are not urgent.
    Stable,
    /// The client is alive and healthy. Used when a leaving server or an operator is waiting for the change.
    Alive,
}

/// Returns the best candidate, or the reason why there is none. `only` restricts the choice to one node name.
///
/// Candidates are ordered by these criteria:
///
/// 1. A client whose nomination has failed comes after all others.
/// 2. The operator's `server = true` comes first.
/// 3. A later protocol version comes before an earlier one, which would hold back that of the cluster.
/// 4. The node that has been in the catalog longest comes first, because it is likely to keep running.
pub(super) fn choose(
    now: Duration,
    facts: &Inputs<'_>,
    only: Option<&str>,
    proof: Requirement,
) -> Result<Candidate, NoCandidate> {
    let requirements = ServerRequirements::new(facts.members, facts.catalog.protocol());
    let (mut eligible, mut reasons, mut is_temporary) = (Vec::new(), Vec::new(), false);
    for member in facts.members {
        let has_left = matches!(member.status, MemberStatus::Left | MemberStatus::Leaving);
        if has_left || only.is_some_and(|name| name != member.name) {
            continue;
        }
        // An operator who names a client may have repaired it.
        let failure = facts.failed.get(tag(member, TAG_NODE_ID)).filter(|_| only.is_none());
        // This comes before the check of the role, because a failed nominee appears as a server for a moment longer.
        if let Some(failure) = failure.filter(|failure| failure.is_recent(now)) {
            is_temporary = true;
            reasons
                .insert(0, format!("{}: its last nomination failed, because {}", member.name, failure.why));
            continue;
        }
        if let Some(obstacle) = obstacle_of_intended_server(facts, member) {
            is_temporary = true;
            reasons.insert(0, format!("{}: {obstacle}", member.name));
            continue;
        }
        if tag(member, TAG_ROLE) != ROLE_CLIENT {
            continue;
        }
        match judge(now, facts, &requirements, member, proof) {
            Err(why) => reasons.push(format!("{}: {why}", member.name)),
            Ok(age) => {
                let version = Reverse(protocol::of_tags(&member.tags));
                let rank = (failure.map(Failure::at), !is_preferred(member), version, age, &member.name);
                eligible.push((rank, member));
            }
        }
    }
    let best = eligible.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, member)| member);
    if only.is_none()
        && !best.is_some_and(is_preferred)
        && let Some(member) =
            facts.members.iter().find(|member| is_arriving(now, facts, &requirements, member))
    {
        let why = format!(
            "autopilot is waiting for {}, which has `server = true` and is still joining",
            member.name
        );
        return Err(NoCandidate { why, is_temporary: true });
    }
    let best = best.ok_or_else(|| NoCandidate { why: none(only, &reasons), is_temporary })?;
    Ok(Candidate { node: best.name.clone(), incarnation: tag(best, TAG_NODE_ID).to_owned() })
}

fn is_preferred(member: &Member) -> bool {
    ServerSettings::of(member).is_preferred
}

/// Returns the obstacle of a live member that has `server = true` but no vote. The operator is counting on it.
fn obstacle_of_intended_server(facts: &Inputs<'_>, member: &Member) -> Option<Obstacle> {
    Obstacle::of(member).filter(|_| {
        member.status == MemberStatus::Alive
            && is_preferred(member)
            && !facts.configured.iter().any(|server| server.voter && server.name == member.name)
    })
}

/// Whether the member has `server = true`, and has appeared so recently that it may not be eligible yet. Such an
/// agent starts as a server, and becomes a client once it learns that the cluster has enough servers.
fn is_arriving(
    now: Duration,
    facts: &Inputs<'_>,
    requirements: &ServerRequirements,
    member: &Member,
) -> bool {
    let incarnation = tag(member, TAG_NODE_ID);
    member.status == MemberStatus::Alive
        && is_preferred(member)
        && !facts.is_stable(now, incarnation)
        && facts.failed.get(incarnation).is_none()
        && !facts.configured.iter().any(|server| server.name == member.name)
        && (member.is_server() || requirements.check(member).is_ok())
}

fn none(only: Option<&str>, reasons: &[String]) -> String {
    match only {
        _ if !reasons.is_empty() => format!("no client can become a server now ({})", summarize(reasons)),
        Some(name) => format!("{name} is not a client of this cluster"),
        None => "there is no client that could become a server".to_owned(),
    }
}

/// Checks that the member can become a server. Returns the log index at which its node was created, or the
/// reason why it is ineligible.
fn judge(
    now: Duration,
    facts: &Inputs<'_>,
    requirements: &ServerRequirements,
    member: &Member,
    proof: Requirement,
) -> Result<u64, String> {
    if member.status != MemberStatus::Alive {
        return Err("it is dead".to_owned());
    }
    if tag(member, TAG_CLUSTER) != facts.cluster.as_str() {
        return Err("it is not in this cluster".to_owned());
    }
    if facts.datacenter.is_some_and(|ours| ours != tag(member, TAG_DATACENTER)) {
        return Err("it is in another datacenter".to_owned());
    }
    requirements.check(member)?;
    let incarnation = tag(member, TAG_NODE_ID);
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
    if proof == Requirement::Stable && !facts.is_stable(now, incarnation) {
        return Err(format!("it has not been seen alive for {}s yet", facts.stable_for().as_secs()));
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

    use corediscover_base::names::ClusterId;
    use corediscover_base::protocol;
    use corediscover_gossip::{Member, MemberStatus};

    use super::{Candidate, FailedNominees, Inputs, Requirement, choose};
    use crate::state::{Catalog, Check, Command, NodeRegistration, Registration, SERF_HEALTH, Status};
    use crate::sync::servers::ConfiguredServer;

    const NOW: Duration = Duration::from_hours(1);

    /// Three clients that can all become servers. They were added to the catalog in the order `b`, `a`, `c`.
    struct TestCluster {
        members: Vec<Member>,
        catalog: Catalog,
        configured: Vec<ConfiguredServer>,
        datacenter: Option<&'static str>,
        alive: BTreeMap<String, Duration>,
        failed: FailedNominees,
        replace_after: Duration,
    }

    fn member(name: &str) -> Member {
        let version = protocol::CURRENT.to_string();
        let tags = [
            (protocol::TAG, version.as_str()),
            ("role", "node"),
            ("cluster", cluster().as_str()),
            ("id", name),
            ("spare", "1"),
            ("dc", "dc1"),
        ]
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
                failed: FailedNominees::default(),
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
            choose(NOW, &facts, only, proof).map(|Candidate { node, .. }| node).map_err(|none| none.why)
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
        let shortcomings: [(Shortcoming, &str); 13] = [
            (
                |world| world.tag(1, protocol::TAG, "13"),
                "it runs a release older than 0.5, which cannot serve in a cluster with release 0.6 or later: upgrade \
                 it through release 0.5",
            ),
            (
                |world| {
                    for node in [0, 2] {
                        world.tag(node, protocol::TAG, &(protocol::CURRENT + 1).to_string());
                    }
                    world.catalog.apply(9, &Command::Protocol { number: protocol::CURRENT + 1 });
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
            (|world| world.tag(1, "no_spare", "certificate"), "it has no valid server certificate"),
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
    }

    #[test]
    fn prefers_configured_servers_and_then_the_latest_release() {
        let mut world = TestCluster::new();
        world.tag(0, protocol::TAG, &(protocol::CURRENT + 1).to_string());
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("a"));
        world.tag(2, "srv", "s");
        assert_eq!(world.choose(None, Requirement::Stable).as_deref(), Ok("c"));
    }

    #[test]
    fn waits_briefly_for_a_configured_server_that_is_joining() {
        let mut world = TestCluster::new();
        world.tag(2, "role", "consul");
        assert_eq!(world.choose(None, Requirement::Alive).as_deref(), Ok("b"), "c has had time to join");
        world.alive.insert("c".to_owned(), NOW);
        assert!(world.choose(None, Requirement::Alive).unwrap_err().contains("waiting for c"));
    }

    #[test]
    fn configured_server_with_a_wrong_certificate_is_named() {
        let mut world = TestCluster::new();
        world.members.truncate(1);
        world.tag(0, "role", "consul");
        world.tag(0, "no_spare", "certificate");
        assert!(world.choose(None, Requirement::Alive).unwrap_err().contains("a: it has no valid server"));
    }

    #[test]
    fn failed_nominee_is_skipped_and_later_comes_last_unless_it_is_named() {
        let mut world = TestCluster::new();
        let ago = |seconds| NOW.saturating_sub(Duration::from_secs(seconds));
        world.failed.record(ago(100), "b", "it was unreachable");
        assert_eq!(world.choose(None, Requirement::Alive).as_deref(), Ok("a"));
        world.members.retain(|member| member.name == "b");
        assert_eq!(world.choose(None, Requirement::Alive).as_deref(), Ok("b"));
        world.failed.record(ago(59), "b", "it was unreachable");
        assert!(world.choose(None, Requirement::Alive).unwrap_err().contains("because it was unreachable"));
        assert_eq!(world.choose(Some("b"), Requirement::Alive).as_deref(), Ok("b"));
    }

    #[test]
    fn client_needs_the_settings_that_the_cluster_depends_on() {
        let mut world = TestCluster::new();
        world.tag(0, "role", "consul");
        world.tag(0, "srv", "va");
        let choose = |world: &TestCluster| world.choose(Some("b"), Requirement::Stable);
        assert!(choose(&world).unwrap_err().contains("verify_incoming"));
        world.tag(1, "srv", "v");
        assert_eq!(choose(&world).as_deref(), Ok("b"), "no client uses auto_encrypt");
        world.tag(2, "no_spare", "auto_encrypt");
        assert!(choose(&world).unwrap_err().contains("auto_encrypt.allow_tls"));
        world.tag(1, "srv", "va");
        assert_eq!(choose(&world).as_deref(), Ok("b"));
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
