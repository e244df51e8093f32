//! Decides when a cluster in a rolling upgrade may use features that servers of earlier releases do not
//! support.
//!
//! The first request that needs a higher protocol version raises the cluster's version, provided that every
//! server supports it. Without such a request, the version is raised once all servers have supported it for
//! [`ROLL_BACK_WINDOW`]. The delay exists because an upgrade cannot be rolled back after the version is
//! raised. A new cluster does not wait, since it has no earlier release to roll back to.

use std::sync::Arc;
use std::time::Duration;

use corediscover_base::protocol;
use corediscover_gossip::{Member, MemberStatus, TAG_NODE_ID};

use super::ServerMember;
use super::autopilot::{AutopilotState, View};

/// How long an upgrade can be rolled back, unless a request raises the protocol version earlier.
pub(super) const ROLL_BACK_WINDOW: Duration = Duration::from_hours(1);

impl View<'_> {
    /// Names of the servers that do not support this protocol version, among voters, learners and the
    /// nominated client. A server that is missing from gossip is assumed to run the first release.
    pub fn servers_below(&self, number: u32) -> Vec<String> {
        let speaks = |is_it: &dyn Fn(&Member) -> bool| {
            let found = self.members.iter().filter(|member| is_it(member));
            found.map(|member| protocol::of_tags(&member.tags)).min().unwrap_or(protocol::FIRST)
        };
        let mut below: Vec<String> = self
            .configured
            .iter()
            .filter(|server| {
                let is_it = |member: &Member| ServerMember::of(member).is_some_and(|one| one.id == server.id);
                speaks(&is_it) < number
            })
            .map(|server| server.name.clone())
            .collect();
        if let Some(nomination) = &self.catalog.servers().nomination {
            let is_it =
                |member: &Member| member.tags.get(TAG_NODE_ID) == Some(nomination.incarnation.as_str());
            if speaks(&is_it) < number && !below.contains(&nomination.node) {
                below.push(nomination.node.clone());
            }
        }
        below
    }
}

impl AutopilotState {
    /// The protocol version to raise the cluster to, if an automatic raise is due.
    pub(super) fn due_protocol(&mut self, now: Duration, view: &View<'_>) -> Option<u32> {
        if view.catalog.protocol() >= protocol::CURRENT || !view.servers_below(protocol::CURRENT).is_empty() {
            self.all_upgraded = None;
            return None;
        }
        let since = *self.all_upgraded.get_or_insert(now);
        let due = self.newly_formed || now.saturating_sub(since) >= ROLL_BACK_WINDOW;
        due.then_some(protocol::CURRENT)
    }
}

/// Returns the members, with outdated servers marked as failed. A server that does not support the catalog's
/// protocol version cannot follow the log, so it must be replaced.
pub fn usable(mut members: Vec<Member>, number: u32) -> Arc<Vec<Member>> {
    let is_outdated = |member: &Member| {
        member.is_server() && member.status == MemberStatus::Alive && protocol::of_tags(&member.tags) < number
    };
    for member in members.iter_mut().filter(|member| is_outdated(member)) {
        member.status = MemberStatus::Failed;
    }
    Arc::new(members)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use corediscover_base::names::ClusterId;
    use corediscover_base::protocol::{self, CURRENT, FIRST};
    use corediscover_gossip::{Member, MemberStatus};

    use super::{ROLL_BACK_WINDOW, usable};
    use crate::state::{Catalog, Command, Purpose, ServersCommand};
    use crate::sync::servers::{Action, AutopilotState, ConfiguredServer, Mode, Policy, View};

    fn member(number: u8, speaks: u32) -> Member {
        let mut tags = BTreeMap::from([
            ("role".to_owned(), "consul".to_owned()),
            ("rid".to_owned(), number.to_string()),
            ("port".to_owned(), "8300".to_owned()),
            ("id".to_owned(), format!("i{number}")),
        ]);
        if speaks > FIRST {
            tags.insert(protocol::TAG.to_owned(), speaks.to_string());
        }
        let address = [10, 0, 0, number].into();
        Member {
            name: format!("m{number}"),
            address,
            port: 8301,
            tags: tags.into(),
            status: MemberStatus::Alive,
            incarnation: 0,
        }
    }

    fn voter(number: u8) -> ConfiguredServer {
        ConfiguredServer {
            id: number.into(),
            name: format!("m{number}"),
            address: format!("10.0.0.{number}:8300"),
            incarnation: format!("i{number}"),
            voter: true,
            caught_up: true,
            leader: number == 1,
            last_index: None,
            heard: Some(Duration::ZERO),
        }
    }

    struct TestCluster {
        catalog: Catalog,
        cluster: ClusterId,
        configured: Vec<ConfiguredServer>,
        members: Vec<Member>,
    }

    impl TestCluster {
        /// An established cluster of three servers that support the given protocol versions.
        fn new(speak: [u32; 3]) -> Self {
            let cluster = ClusterId::from_random(1);
            let mut catalog = Catalog::default();
            catalog.apply(1, &Command::ClusterBorn { cluster_id: cluster.clone() });
            catalog.apply(2, &Command::Servers(ServersCommand::Born { servers: 3 }));
            let members = (1..).zip(speak).map(|(number, speaks)| member(number, speaks)).collect();
            Self { catalog, cluster, configured: [1, 2, 3].map(voter).to_vec(), members }
        }

        fn view(&self) -> View<'_> {
            View {
                configured: &self.configured,
                joint: false,
                members: &self.members,
                cluster: &self.cluster,
                catalog: &self.catalog,
                policy: Policy { mode: Mode::Auto, replace_after: Duration::from_secs(30) },
                wall: 0,
            }
        }
    }

    #[test]
    fn outdated_servers_include_nominees_and_those_missing_from_gossip() {
        let mut world = TestCluster::new([CURRENT, FIRST, CURRENT]);
        assert_eq!(world.view().servers_below(CURRENT), ["m2"]);
        assert_eq!(world.view().servers_below(FIRST), [""; 0]);
        world.members.remove(1);
        assert_eq!(world.view().servers_below(CURRENT), ["m2"], "m2 is missing from gossip");
        world.members.push(member(2, CURRENT));
        let nominate = |node: &str, incarnation: &str| {
            let (node, incarnation) = (node.to_owned(), incarnation.to_owned());
            Command::Servers(ServersCommand::Nominate { node, incarnation, purpose: Purpose::Grow })
        };
        assert_eq!(world.view().servers_below(CURRENT), [""; 0]);
        world.catalog.apply(3, &nominate("m4", "i4"));
        assert_eq!(world.view().servers_below(CURRENT), ["m4"]);
        world.members.push(member(4, CURRENT));
        assert_eq!(world.view().servers_below(CURRENT), [""; 0]);
    }

    #[test]
    fn protocol_is_raised_an_hour_after_the_last_server_is_upgraded() {
        let mut world = TestCluster::new([CURRENT, CURRENT, FIRST]);
        let mut autopilot = AutopilotState::default();
        let step =
            |autopilot: &mut AutopilotState, world: &TestCluster, now| autopilot.step(now, &world.view());
        let upgraded = Duration::from_hours(5);
        assert_eq!(step(&mut autopilot, &world, Duration::ZERO), None);
        assert_eq!(step(&mut autopilot, &world, upgraded), None, "one server is not upgraded yet");
        world.members[2] = member(3, CURRENT);
        assert_eq!(step(&mut autopilot, &world, upgraded), None);
        let soon = upgraded + ROLL_BACK_WINDOW.mul_f64(0.999);
        assert_eq!(step(&mut autopilot, &world, soon), None);
        let later = upgraded + ROLL_BACK_WINDOW;
        assert_eq!(step(&mut autopilot, &world, later), Some(Action::RaiseProtocol(CURRENT)));
        world.catalog.apply(9, &Command::Protocol { number: CURRENT });
        assert_eq!(step(&mut autopilot, &world, later), None);
    }

    #[test]
    fn new_cluster_raises_its_protocol_immediately() {
        for (speak, raised) in [([CURRENT; 3], true), ([CURRENT, FIRST, CURRENT], false)] {
            let mut world = TestCluster::new(speak);
            world.catalog = Catalog::default();
            world.catalog.apply(1, &Command::ClusterBorn { cluster_id: world.cluster.clone() });
            let mut autopilot = AutopilotState::default();
            let Some(Action::Write(born)) = autopilot.step(Duration::ZERO, &world.view()) else { panic!() };
            world.catalog.apply(2, &Command::Servers(born));
            let next = autopilot.step(Duration::ZERO, &world.view());
            assert_eq!(next, raised.then_some(Action::RaiseProtocol(CURRENT)));
        }
    }

    #[test]
    fn server_below_the_cluster_protocol_version_is_marked_failed() {
        let members = [member(1, CURRENT), member(2, FIRST)];
        let status =
            |number| usable(members.to_vec(), number).iter().map(|one| one.status).collect::<Vec<_>>();
        assert_eq!(status(FIRST), [MemberStatus::Alive; 2]);
        assert_eq!(status(CURRENT), [MemberStatus::Alive, MemberStatus::Failed]);
    }
}
