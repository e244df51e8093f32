//! The check with which a machine reports in the catalog that a firewall blocks its gossip traffic.
//!
//! Gossip cannot deliver this report, but the log can, because RPC uses a separate port. The check always
//! passes, so the machine's services stay discoverable for as long as `serfHealth` allows.

use std::fmt;

use super::one_check;
use crate::state::{Check, Command, NodeRow, Status};

/// The id of the check.
pub const GOSSIP_PORT_CHECK: &str = "gossipPort";
const GOSSIP_PORT_CHECK_NAME: &str = "Gossip Port";

/// The direction in which a machine's gossip packets are blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    /// Packets from other machines to this machine's port.
    Incoming,
    /// Packets from this machine to other machines' ports.
    Outgoing,
    /// Packets in both directions.
    Both,
}

impl Blocked {
    /// Returns `None` if neither direction is blocked.
    pub fn of(incoming: bool, outgoing: bool) -> Option<Self> {
        match (incoming, outgoing) {
            (true, true) => Some(Self::Both),
            (true, false) => Some(Self::Incoming),
            (false, true) => Some(Self::Outgoing),
            (false, false) => None,
        }
    }

    /// Parses the check's notes.
    pub fn read(notes: &str) -> Option<Self> {
        [Self::Incoming, Self::Outgoing, Self::Both].into_iter().find(|blocked| blocked.to_string() == notes)
    }

    /// Whether packets to this machine are dropped.
    pub fn incoming(self) -> bool {
        self != Self::Outgoing
    }

    /// Whether packets from this machine are dropped.
    pub fn outgoing(self) -> bool {
        self != Self::Incoming
    }
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Incoming => "incoming",
            Self::Outgoing => "outgoing",
            Self::Both => "incoming and outgoing",
        })
    }
}

/// A machine's report about its blocked gossip port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipPort {
    /// The blocked direction.
    pub blocked: Blocked,
    pub port: u16,
    /// The name of the other machine, if the cluster has exactly two. Its firewall may be the cause instead.
    pub only_other: Option<String>,
}

impl GossipPort {
    fn text(&self, node: &str) -> String {
        let Self { blocked, port, only_other } = self;
        let or = only_other
            .as_ref()
            .map_or_default(|other| format!(". The cause may also be the firewall of {other}"));
        format!(
            "{node} is cut off from gossip: its firewall drops {blocked} packets for port {port} (UDP and TCP){or}"
        )
    }
}

/// The command that makes the catalog report `found` for this node, or removes the report if `found` is
/// `None`. Returns `None` if the catalog is already up to date.
pub fn plan_gossip_port(row: &NodeRow, found: Option<&GossipPort>) -> Option<Command> {
    let present_check = row.checks.get(GOSSIP_PORT_CHECK);
    let Some(found) = found else {
        return one_check::remove(row, GOSSIP_PORT_CHECK);
    };
    let output = found.text(&row.node.node);
    if present_check.is_some_and(|check| check.output == output) {
        return None;
    }
    let check = Check {
        check_id: GOSSIP_PORT_CHECK.to_owned(),
        name: GOSSIP_PORT_CHECK_NAME.to_owned(),
        status: Status::Passing,
        notes: found.blocked.to_string(),
        output,
        ..Check::default()
    };
    Some(one_check::put(row, check))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Blocked, GOSSIP_PORT_CHECK, GossipPort, plan_gossip_port};
    use crate::state::{Catalog, Command, NodeRegistration, Registration, Status};
    use crate::sync::{Owned, Scope, plan};

    #[test]
    fn the_direction_is_read_from_the_notes() {
        for (incoming, outgoing) in [(true, false), (false, true), (true, true)] {
            let blocked = Blocked::of(incoming, outgoing).unwrap();
            assert_eq!((blocked.incoming(), blocked.outgoing()), (incoming, outgoing));
            assert_eq!(Blocked::read(&blocked.to_string()), Some(blocked));
        }
        assert_eq!((Blocked::of(false, false), Blocked::read("")), (None, None));
    }

    #[test]
    fn blocked_port_is_reported_once_and_the_report_is_removed_when_unblocked() {
        let mut catalog = Catalog::default();
        let node = NodeRegistration { node: "m1".into(), address: "10.0.0.1".into(), ..Default::default() };
        let registration = Registration { node: node.clone(), ..Registration::default() };
        catalog.apply(1, &Command::Register(Box::new(registration))).result.unwrap();
        assert_eq!(plan_gossip_port(catalog.node("m1").unwrap(), None), None);
        let found = GossipPort { blocked: Blocked::Incoming, port: 8301, only_other: None };
        let command = plan_gossip_port(catalog.node("m1").unwrap(), Some(&found)).unwrap();
        catalog.apply(2, &command).result.unwrap();
        let row = catalog.node("m1").unwrap();
        let check = row.checks.get(GOSSIP_PORT_CHECK).unwrap();
        assert_eq!((check.status, check.notes.as_str()), (Status::Passing, "incoming"));
        assert_eq!(
            check.output,
            "m1 is cut off from gossip: its firewall drops incoming packets for port 8301 (UDP and TCP)"
        );
        assert_eq!(plan_gossip_port(row, Some(&found)), None, "nothing is written twice");
        let owned = plan(&Owned::default(), &node, Some(row), Scope::All, &BTreeSet::new());
        let touched = owned.iter().any(|command| format!("{command:?}").contains(GOSSIP_PORT_CHECK));
        assert!(!touched, "anti-entropy leaves it alone: {owned:?}");
        let two = GossipPort { blocked: Blocked::Both, only_other: Some("m2".to_owned()), ..found };
        let command = format!("{:?}", plan_gossip_port(row, Some(&two)).unwrap());
        assert!(
            command.contains("incoming and outgoing packets")
                && command.contains("may also be the firewall of m2")
        );
        let command = plan_gossip_port(row, None).unwrap();
        catalog.apply(3, &command).result.unwrap();
        assert!(catalog.node("m1").unwrap().checks.get(GOSSIP_PORT_CHECK).is_none());
    }
}
