//! Reconciles the catalog with gossip membership. The leader maintains each member's node, its `serfHealth`
//! check, and the `consul` service of servers.
//!
//! Gossip decides which members are alive. The leader changes only nodes that have `serfHealth`, not those
//! that other programs registered (`catalog/register`). Messages and rules are Consul's (`reconcileMember`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::protocol::{self, Outdated};
use corediscover_gossip::{Member, MemberList, MemberStatus};

use super::one_check::{self, present};
use super::plan::batches;
use super::rows::agent_node;
use crate::state::{
    CONSUL_SERVICE, Catalog, Check, Command, Deregistration, Key, NodeRegistration, NodeRow, Registration,
    SERF_HEALTH, Service, Status, key_of,
};

const SERF_HEALTH_NAME: &str = "Serf Health Status";
const ALIVE: &str = "Agent alive and reachable";
const DEAD: &str = "Agent not live or unreachable";
/// RPC port of a server whose tags do not name one.
const SERVER_PORT: u16 = 8300;
/// How long a new leader waits before it marks a node as dead that gossip has never reported to it. After all
/// machines restart, gossip needs a moment to find every member.
pub const UNHEARD_GRACE: Duration = Duration::from_secs(10);
/// How long after becoming leader the leader removes a node that gossip has never reported to it. This is
/// Consul's `reconnect_timeout`, which also applies to failed members.
const UNHEARD_KEPT: Duration = Duration::from_hours(72);

/// The leader's view of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct LeaderView<'a> {
    /// The members that gossip reports, the leader included.
    pub members: &'a [Member],
    /// Nodes (catalog keys) that gossip has reported at any time since this agent started. If gossip has
    /// dropped one of them, it is permanently gone; a node that was never reported may just be late.
    pub heard: &'a BTreeSet<Key>,
    /// The leader's own name.
    pub own_name: &'a str,
    /// The leader's datacenter.
    pub datacenter: &'a str,
    /// How long this agent has been the leader.
    pub leading_for: Duration,
}

/// The commands that bring the catalog in line with gossip; none if it already is (invariant I7).
///
/// Members of another datacenter or another cluster are ignored, and the leader never removes its own node.
pub fn plan_members(view: &LeaderView<'_>, catalog: &Catalog) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut known: BTreeSet<Key> = BTreeSet::from([key_of(view.own_name)]);
    for member in view.members {
        known.insert(key_of(&member.name));
        if is_foreign(member, view, catalog) {
            continue;
        }
        let row = catalog.node(&member.name);
        match member.status {
            // The servers refuse this agent, so its services and checks are not kept up to date.
            MemberStatus::Alive if !protocol::is_supported(&member.tags) => {
                let refusal = Outdated { name: member.name.clone() }.to_string();
                commands.extend(judged(member, row).and_then(|row| critical(row, &refusal)));
            }
            MemberStatus::Alive if row.is_none() && has_node_elsewhere(member, view, catalog) => {}
            MemberStatus::Alive => commands.extend(alive(member, view.datacenter, row)),
            MemberStatus::Failed => {
                commands.extend(judged(member, row).and_then(dead).filter(|_| !is_back(member, view)));
            }
            MemberStatus::Left if member.name != view.own_name => {
                commands.extend(judged(member, row).map(gone).filter(|_| !is_back(member, view)));
            }
            MemberStatus::Left | MemberStatus::Leaving | MemberStatus::None => {}
        }
    }
    for row in catalog.nodes().filter(|row| row.checks.get(SERF_HEALTH).is_some()) {
        let key = key_of(&row.node.node);
        if known.contains(&key) {
            continue;
        }
        if view.heard.contains(&key) || view.leading_for >= UNHEARD_KEPT {
            commands.push(gone(row));
        } else if view.leading_for >= UNHEARD_GRACE {
            commands.extend(dead(row));
        }
    }
    batches(commands)
}

/// The nodes (catalog keys) of members that gossip reports as failed. Excludes `own_name`, and members that
/// are alive under a name that differs only in case: gossip is case-sensitive, but the catalog is not.
pub fn dead_nodes(members: &MemberList, own_name: &str) -> BTreeSet<Key> {
    let failed = members.failed().filter(|member| member.name != own_name);
    let mut dead: BTreeSet<Key> = failed.map(|member| key_of(&member.name)).collect();
    if dead.is_empty() {
        return dead;
    }
    let is_alive = |member: &Member| member.status == MemberStatus::Alive;
    dead.retain(|key| !members.get(key).is_some_and(is_alive));
    let has_capitals = |name: &str| name.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii());
    for member in members.iter().filter(|member| is_alive(member) && has_capitals(&member.name)) {
        dead.remove(&key_of(&member.name));
    }
    dead
}

fn tag<'a>(member: &'a Member, name: &str) -> &'a str {
    member.tags.get(name).unwrap_or_default()
}

fn is_foreign(member: &Member, view: &LeaderView<'_>, catalog: &Catalog) -> bool {
    let (datacenter, cluster) = (tag(member, "dc"), tag(member, "cluster"));
    let is_of_other_cluster =
        catalog.cluster().is_some_and(|own| !cluster.is_empty() && cluster != own.as_str());
    (!datacenter.is_empty() && datacenter != view.datacenter) || is_of_other_cluster
}

/// The member's node, if the leader may change it: the node carries `serfHealth`, and no other agent has taken its
/// name.
fn judged<'a>(member: &Member, row: Option<&'a NodeRow>) -> Option<&'a NodeRow> {
    row.filter(|row| row.checks.get(SERF_HEALTH).is_some() && is_id_of(member, row))
}

fn is_id_of(member: &Member, row: &NodeRow) -> bool {
    let id = tag(member, "id");
    id.is_empty() || row.node.id.is_empty() || row.node.id == id
}

/// Whether a failed or departed member is alive under a name that differs only in case, and so has the same
/// node.
fn is_back(member: &Member, view: &LeaderView<'_>) -> bool {
    let mut alive = view.members.iter().filter(|other| other.status == MemberStatus::Alive);
    alive.any(|other| other.name.eq_ignore_ascii_case(&member.name))
}

/// Whether this machine's node is registered under another name that gossip also reports as alive. This is
/// the case for a few seconds after a restart with a new name. The machine's own agent renames the node. If
/// the leader registered both names, each registration would remove the other node with its services and
/// sessions.
fn has_node_elsewhere(member: &Member, view: &LeaderView<'_>, catalog: &Catalog) -> bool {
    let id = tag(member, "id");
    let Some(row) = catalog.node_with_id(id) else { return false };
    let holder = key_of(&row.node.node);
    let mut others = view.members.iter().filter(|other| tag(other, "id") == id);
    others.any(|other| other.status == MemberStatus::Alive && key_of(&other.name) == holder)
}

/// The commands for a live member. An existing node keeps its address and metadata, because only its own
/// agent writes them.
fn alive(member: &Member, datacenter: &str, row: Option<&NodeRow>) -> Vec<Command> {
    let mut commands = Vec::new();
    let replaced = row.filter(|row| !is_id_of(member, row));
    if let Some(row) = replaced {
        // Gossip lets another agent take a name only when the previous agent is dead or has the same address.
        commands.push(gone(row));
    }
    let row = row.filter(|_| replaced.is_none());
    let id = tag(member, "id");
    let skip_node_update = row.is_some_and(|row| row.node.id == id || id.is_empty());
    let is_server = member.is_server();
    let service_there = row.and_then(|row| row.services.get(CONSUL_SERVICE));
    let service = is_server.then(|| server_service(member)).filter(|wanted| {
        service_there.is_none_or(|there| {
            let indexes = (there.create_index, there.modify_index);
            Service { create_index: indexes.0, modify_index: indexes.1, ..wanted.clone() } != **there
        })
    });
    if !is_server && service_there.is_some() {
        commands.push(Command::Deregister(Deregistration {
            node: member.name.clone(),
            service_id: Some(CONSUL_SERVICE.to_owned()),
            check_id: None,
        }));
    }
    let checks: Vec<Check> = serf_health(row, Status::Passing, ALIVE).into_iter().collect();
    if !skip_node_update || service.is_some() || !checks.is_empty() {
        let node = match row {
            Some(row) => NodeRegistration { id: id.to_owned(), ..present(row) },
            None => agent_node(id, &member.name, member.address, datacenter, &BTreeMap::new()),
        };
        let registration = Registration { node, skip_node_update, service, checks };
        commands.push(Command::Register(Box::new(registration)));
    }
    commands
}

fn dead(row: &NodeRow) -> Option<Command> {
    critical(row, DEAD)
}

fn critical(row: &NodeRow, output: &str) -> Option<Command> {
    serf_health(Some(row), Status::Critical, output).map(|check| one_check::put(row, check))
}

fn gone(row: &NodeRow) -> Command {
    Command::Deregister(Deregistration { node: row.node.node.clone(), ..Deregistration::default() })
}

/// The check to write, or `None` if the node already has an identical one.
fn serf_health(row: Option<&NodeRow>, status: Status, output: &str) -> Option<Check> {
    let is_there = row.and_then(|row| row.checks.get(SERF_HEALTH)).is_some_and(|there| {
        there.status == status
            && there.output == output
            && there.name == SERF_HEALTH_NAME
            && there.is_node_level()
    });
    (!is_there).then(|| Check {
        check_id: SERF_HEALTH.to_owned(),
        name: SERF_HEALTH_NAME.to_owned(),
        status,
        output: output.to_owned(),
        ..Check::default()
    })
}

/// The `consul` service of a server, with the same metadata as Consul's servers.
fn server_service(member: &Member) -> Service {
    let version = tag(member, "build").split(':').next().unwrap_or_default();
    let meta = [
        ("non_voter", "false"),
        ("raft_version", "3"),
        ("read_replica", "false"),
        ("serf_protocol_current", "2"),
        ("serf_protocol_max", "5"),
        ("serf_protocol_min", "1"),
        ("version", version),
    ];
    Service {
        id: CONSUL_SERVICE.to_owned(),
        name: CONSUL_SERVICE.to_owned(),
        port: tag(member, "port").parse().unwrap_or(SERVER_PORT),
        meta: meta.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ..Service::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use corediscover_base::names::ClusterId;
    use corediscover_base::protocol;
    use corediscover_gossip::{Member, MemberStatus};

    use super::{LeaderView, dead_nodes, plan_members};
    use crate::state::{
        Catalog, Check, Command, NodeRegistration, Registration, SERF_HEALTH, Service, Status, key_of,
    };

    fn member(name: &str, role: &str, status: MemberStatus) -> Member {
        let tags = [
            ("role", role),
            ("dc", "dc1"),
            ("id", &format!("id-{name}")),
            ("port", "8300"),
            ("build", "1.21.4:abc"),
            (protocol::TAG, &protocol::CURRENT.to_string()),
        ];
        Member {
            name: name.to_owned(),
            address: "10.0.0.7".parse().unwrap(),
            port: 8301,
            tags: tags.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            status,
            incarnation: 1,
        }
    }

    struct Cluster {
        catalog: Catalog,
        members: Vec<Member>,
        heard: BTreeSet<std::sync::Arc<str>>,
        leading_for: Duration,
    }

    /// `leader` is a server that leads; `web` is a client.
    fn cluster() -> Cluster {
        let members =
            vec![member("leader", "consul", MemberStatus::Alive), member("web", "node", MemberStatus::Alive)];
        let mut cluster = Cluster {
            catalog: Catalog::default(),
            members,
            heard: BTreeSet::new(),
            leading_for: Duration::from_mins(1),
        };
        cluster.reconcile();
        cluster
    }

    impl Cluster {
        fn plan(&mut self) -> Vec<Command> {
            self.heard.extend(self.members.iter().map(|member| key_of(&member.name)));
            let view = LeaderView {
                members: &self.members,
                heard: &self.heard,
                own_name: "leader",
                datacenter: "dc1",
                leading_for: self.leading_for,
            };
            plan_members(&view, &self.catalog)
        }

        /// Applies the planned commands, checks that no more follow, and returns whether there were any.
        #[track_caller]
        fn reconcile(&mut self) -> bool {
            let commands = self.plan();
            for command in &commands {
                self.catalog.apply(self.catalog.index() + 1, command).result.unwrap();
            }
            assert_eq!(self.plan(), [], "a second plan must be empty");
            !commands.is_empty()
        }

        fn set(&mut self, name: &str, status: MemberStatus) {
            self.members.iter_mut().find(|member| member.name == name).unwrap().status = status;
        }

        fn health(&self, name: &str) -> Option<(Status, &str)> {
            let check = self.catalog.node(name)?.checks.get(SERF_HEALTH)?;
            Some((check.status, &check.output))
        }

        fn register(&mut self, registration: Registration) {
            let command = Command::Register(Box::new(registration));
            self.catalog.apply(self.catalog.index() + 1, &command).result.unwrap();
        }
    }

    const ALIVE: Option<(Status, &str)> = Some((Status::Passing, "Agent alive and reachable"));
    const DEAD: Option<(Status, &str)> = Some((Status::Critical, "Agent not live or unreachable"));

    #[test]
    fn node_of_an_outdated_member_is_critical_until_its_upgrade() {
        let mut cluster = cluster();
        let health = |cluster: &Cluster| {
            let check = cluster.catalog.node("web").unwrap().checks.get(SERF_HEALTH).unwrap();
            (check.status, check.output.contains("upgrade it through release 0.5"))
        };
        let upgraded = cluster.members[1].clone();
        cluster.members[1].tags = [("id".to_owned(), "id-web".to_owned())].into();
        cluster.reconcile();
        assert_eq!(health(&cluster), (Status::Critical, true));
        cluster.members[1] = upgraded;
        cluster.reconcile();
        assert_eq!(health(&cluster), (Status::Passing, false));
    }

    #[test]
    fn live_members_get_nodes_and_servers_get_the_consul_service() {
        let cluster = cluster();
        assert_eq!((cluster.health("leader"), cluster.health("web")), (ALIVE, ALIVE));
        let leader = cluster.catalog.node("leader").unwrap();
        assert_eq!((leader.node.id.as_str(), leader.node.address.as_str()), ("id-leader", "10.0.0.7"));
        assert_eq!(leader.node.tagged_addresses.as_ref().unwrap()["wan_ipv4"], "10.0.0.7");
        assert_eq!(leader.checks.get(SERF_HEALTH).unwrap().name, "Serf Health Status");
        let consul = &leader.services["consul"];
        assert_eq!((consul.port, consul.meta["version"].as_str()), (8300, "1.21.4"));
        assert!(cluster.catalog.node("web").unwrap().services.is_empty());
    }

    #[test]
    fn failed_member_turns_critical_and_departed_member_is_removed() {
        let mut cluster = cluster();
        cluster.set("web", MemberStatus::Failed);
        assert!(cluster.reconcile());
        assert_eq!(cluster.health("web"), DEAD);
        cluster.set("web", MemberStatus::Alive);
        assert!(cluster.reconcile());
        assert_eq!(cluster.health("web"), ALIVE);
        cluster.set("web", MemberStatus::Leaving);
        assert!(!cluster.reconcile());
        cluster.set("web", MemberStatus::Left);
        assert!(cluster.reconcile());
        assert!(cluster.catalog.node("web").is_none());
        cluster.set("web", MemberStatus::Failed);
        assert!(!cluster.reconcile(), "no node is created for a failed member");
    }

    #[test]
    fn the_leader_never_removes_itself() {
        let mut cluster = cluster();
        cluster.set("leader", MemberStatus::Left);
        assert!(!cluster.reconcile());
        cluster.members.clear();
        assert!(cluster.reconcile());
        assert_eq!((cluster.health("leader"), cluster.health("web")), (ALIVE, None));
    }

    #[test]
    fn reaped_member_is_removed_and_unreported_node_turns_critical_first() {
        let mut cluster = cluster();
        cluster.members.truncate(1);
        assert!(cluster.reconcile(), "pruned or reaped");
        assert!(cluster.catalog.node("web").is_none());

        let mut cluster = self::cluster();
        cluster.members.truncate(1);
        cluster.heard.clear();
        cluster.leading_for = Duration::from_secs(9);
        assert!(!cluster.reconcile(), "the member may join late");
        cluster.leading_for = Duration::from_secs(10);
        assert!(cluster.reconcile());
        assert_eq!(cluster.health("web"), DEAD);
        cluster.leading_for = Duration::from_hours(72);
        assert!(cluster.reconcile());
        assert!(cluster.catalog.node("web").is_none());
    }

    #[test]
    fn nodes_without_serf_health_and_other_clusters_are_not_touched() {
        let mut cluster = cluster();
        let node = NodeRegistration {
            node: "printer".to_owned(),
            address: "10.0.0.9".to_owned(),
            ..NodeRegistration::default()
        };
        cluster.register(Registration { node, ..Registration::default() });
        assert!(!cluster.reconcile());

        let id = "6a1c2f0e-3b52-4a41-9d0c-8a7be0f6f5a1";
        let born = Command::ClusterBorn { cluster_id: id.parse::<ClusterId>().unwrap() };
        cluster.catalog.apply(cluster.catalog.index() + 1, &born).result.unwrap();
        let mut stranger = member("stranger", "node", MemberStatus::Alive);
        stranger.tags.insert("cluster".to_owned(), "another".to_owned());
        let mut remote = member("remote", "node", MemberStatus::Alive);
        remote.tags.insert("dc".to_owned(), "dc2".to_owned());
        cluster.members.extend([stranger, remote]);
        assert!(!cluster.reconcile());
        cluster.members[1].tags.insert("cluster".to_owned(), id.to_owned());
        cluster.set("web", MemberStatus::Failed);
        assert!(cluster.reconcile());
    }

    #[test]
    fn the_leader_keeps_the_address_and_metadata_that_the_agent_wrote() {
        let mut cluster = cluster();
        let mut node = super::present(cluster.catalog.node("web").unwrap());
        node.address = "192.168.1.1".to_owned();
        node.meta = Some(BTreeMap::from([("rack".to_owned(), "7".to_owned())]));
        cluster.register(Registration { node, ..Registration::default() });
        cluster.set("web", MemberStatus::Failed);
        cluster.reconcile();
        cluster.set("web", MemberStatus::Alive);
        cluster.reconcile();
        let node = &cluster.catalog.node("web").unwrap().node;
        assert_eq!(
            (node.address.as_str(), node.meta.as_ref().unwrap()["rack"].as_str()),
            ("192.168.1.1", "7")
        );
    }

    #[test]
    fn an_agent_that_lost_its_disk_gets_its_name_back() {
        let mut cluster = cluster();
        let web = Service { id: "web".to_owned(), name: "web".to_owned(), ..Service::default() };
        let node = super::present(cluster.catalog.node("web").unwrap());
        cluster.register(Registration { node, service: Some(web), ..Registration::default() });
        cluster.members[1].tags.insert("id".to_owned(), "id-new".to_owned());
        assert!(cluster.reconcile());
        let row = cluster.catalog.node("web").unwrap();
        assert_eq!((row.node.id.as_str(), row.services.len()), ("id-new", 0));
        assert_eq!(cluster.health("web"), ALIVE);
    }

    #[test]
    fn renamed_machine_keeps_its_services_while_gossip_reports_both_names() {
        let mut cluster = cluster();
        cluster.members.push(Member { name: "web-2".to_owned(), ..cluster.members[1].clone() });
        assert!(!cluster.reconcile(), "its own agent renames the node");
        let web = Service { id: "web".to_owned(), name: "web".to_owned(), ..Service::default() };
        let mut node = super::present(cluster.catalog.node("web").unwrap());
        node.node = "web-2".to_owned();
        cluster.register(Registration { node, service: Some(web), ..Registration::default() });
        cluster.reconcile();
        assert_eq!((cluster.health("web"), cluster.health("web-2")), (None, ALIVE));
        cluster.set("web", MemberStatus::Failed);
        assert!(!cluster.reconcile());
        assert_eq!(cluster.catalog.node("web-2").unwrap().services.len(), 1);
    }

    #[test]
    fn machine_keeps_its_node_when_its_name_changes_case() {
        let mut cluster = cluster();
        cluster.members.push(Member { name: "Web".to_owned(), ..cluster.members[1].clone() });
        for status in [MemberStatus::Failed, MemberStatus::Left] {
            cluster.set("web", status);
            assert!(!cluster.reconcile());
            assert_eq!(cluster.health("web"), ALIVE);
        }
    }

    #[test]
    fn server_that_becomes_a_client_loses_the_consul_service() {
        let mut cluster = cluster();
        cluster.members[0].tags.insert("role".to_owned(), "node".to_owned());
        cluster.reconcile();
        assert!(cluster.catalog.service("consul").is_none());
    }

    #[test]
    fn modified_consul_service_and_serf_health_check_are_restored() {
        let mut cluster = cluster();
        let node = super::present(cluster.catalog.node("leader").unwrap());
        let consul =
            Service { id: "consul".to_owned(), name: "consul".to_owned(), port: 1, ..Service::default() };
        let check = Check { check_id: SERF_HEALTH.to_owned(), ..Check::default() };
        cluster.register(Registration {
            node,
            service: Some(consul),
            checks: vec![check],
            skip_node_update: true,
        });
        assert!(cluster.reconcile());
        assert_eq!(cluster.catalog.node("leader").unwrap().services["consul"].port, 8300);
        assert_eq!(cluster.health("leader"), ALIVE);
    }

    #[test]
    fn dead_nodes_excludes_own_name_and_live_case_variants() {
        let dead = |members: &[(&str, MemberStatus)]| {
            let members = members.iter().map(|(name, status)| member(name, "node", *status));
            dead_nodes(&members.collect::<super::MemberList>(), "me")
        };
        let (alive, failed) = (MemberStatus::Alive, MemberStatus::Failed);
        assert_eq!(dead(&[("Web", failed), ("me", failed)]), BTreeSet::from([key_of("web")]));
        assert!(dead(&[("Web", failed), ("web", alive)]).is_empty());
        assert!(dead(&[("Web", alive), ("web", failed)]).is_empty());
    }
}
