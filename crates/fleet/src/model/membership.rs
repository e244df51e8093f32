//! Determines which of the selected machines are not worth waiting for, from the view of one that is connected.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use serde::Deserialize;

/// A part of the output of `status --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct View {
    leader: String,
    voters: Vec<String>,
    members: Vec<Member>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Member {
    name: String,
    address: String,
    status: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Absence {
    /// The machine is a member that does not respond, with this node name.
    Down(String),
    /// The machine was removed, or it is a client that has shut down.
    Gone,
}

/// A selected machine to which there is no connection.
pub(crate) struct Wanted<'a> {
    pub(crate) host: &'a str,
    /// `None` unless the machine is remembered.
    pub(crate) machine_id: Option<&'a str>,
}

pub(crate) struct Membership {
    pub(crate) view: View,
    /// `None` without the scheduler, or without a leader.
    pub(crate) overview: Option<Overview>,
    /// The remembered id of a cluster with the scheduler.
    pub(crate) cluster_id: Option<String>,
    /// The remembered node names, by machine-id.
    pub(crate) nodes: BTreeMap<String, String>,
}

impl View {
    /// The names and addresses of the live members.
    pub(crate) fn alive(&self) -> impl Iterator<Item = (&str, &str)> {
        let alive = self.members.iter().filter(|member| member.status == "alive");
        alive.map(|member| (member.name.as_str(), member.address.as_str()))
    }

    /// Whether the cluster has one server only because it had fewer than three machines before these were added.
    pub(crate) fn has_outgrown_its_server(&self, added: usize) -> bool {
        let members = self.members.iter().filter(|member| member.status != "left").count();
        self.voters.len() == 1 && self.alive().count() >= 3 && members < 3 + added
    }

    pub(crate) fn has_leader(&self) -> bool {
        !self.leader.is_empty()
    }
}

impl Membership {
    /// Returns `None` for a machine that should respond, and for one that cannot be identified.
    pub(crate) fn absence(&self, wanted: &Wanted<'_>) -> Option<Absence> {
        // The connected machine may have moved to another cluster.
        if self
            .overview
            .as_ref()
            .zip(self.cluster_id.as_ref())
            .is_some_and(|(overview, id)| overview.cluster != *id)
        {
            return None;
        }
        let scheduled = || self.overview.iter().flat_map(|overview| &overview.machines);
        let row = scheduled().find(|(_, machine)| Some(machine.machine_id.as_str()) == wanted.machine_id);
        let node = row.map(|(node, _)| node).or_else(|| self.nodes.get(wanted.machine_id?));
        let is_meant = |member: &&Member| match node {
            Some(node) => member.name == *node,
            None => member.name == wanted.host || member.address == wanted.host,
        };
        // Without a leader, the connected machine may be the one that is cut off.
        let gone = self.view.has_leader().then_some(Absence::Gone);
        let Some(member) = self.view.members.iter().find(is_meant) else {
            return gone
                .filter(|_| node.is_some() || (wanted.machine_id.is_some() && self.overview.is_some()));
        };
        // The scheduler knows whether the kernel of a machine responds, so that SSH can repair its agent.
        let responds = scheduled()
            .any(|(node, machine)| *node == member.name && machine.presence == Presence::AgentStopped);
        match member.status.as_str() {
            "failed" if !responds => Some(Absence::Down(member.name.clone())),
            "left" if !responds => gone,
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Absence, Membership, Wanted};

    fn absence(leader: &str, host: &str, machine_id: Option<&str>) -> Option<Absence> {
        let member = |name: &str, status: &str| json!({"name": name, "status": status});
        let members =
            [member("a", "alive"), member("b", "failed"), member("c", "left"), member("e", "failed")];
        let overview = json!({"Machines": {"e": {"MachineID": "id-e", "Presence": "agent-stopped"}}});
        let membership = Membership {
            view: serde_json::from_value(json!({"leader": leader, "members": members})).unwrap(),
            overview: Some(serde_json::from_value(overview).unwrap()),
            cluster_id: None,
            nodes: ["a", "b", "c", "d"].map(|node| (format!("id-{node}"), node.to_owned())).into(),
        };
        membership.absence(&Wanted { host, machine_id })
    }

    #[test]
    fn failed_member_is_down_unless_only_its_agent_has_stopped() {
        assert_eq!(absence("a", "alias", Some("id-a")), None);
        assert_eq!(absence("", "alias", Some("id-b")), Some(Absence::Down("b".to_owned())));
        assert_eq!(absence("a", "b", None), Some(Absence::Down("b".to_owned())));
        assert_eq!(absence("a", "alias", Some("id-e")), None);
    }

    #[test]
    fn only_a_cluster_with_a_leader_declares_a_known_machine_gone() {
        for id in ["id-c", "id-d"] {
            assert_eq!(absence("a", "alias", Some(id)), Some(Absence::Gone));
            assert_eq!(absence("", "alias", Some(id)), None);
        }
        assert_eq!(absence("a", "new-machine", None), None);
    }
}
