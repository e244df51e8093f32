//! Builds commands that change one check of a node and leave the rest of the node unchanged.

use crate::state::{Check, Command, Deregistration, NodeRegistration, NodeRow, Registration};

/// Adds a check, or replaces the one with its id.
pub(super) fn put(row: &NodeRow, check: Check) -> Command {
    Command::Register(Box::new(Registration {
        node: present(row),
        skip_node_update: true,
        service: None,
        checks: vec![check],
    }))
}

/// Removes a check; there is no command if the node does not have it.
pub(super) fn remove(row: &NodeRow, id: &str) -> Option<Command> {
    row.checks.get(id).is_some().then(|| {
        Command::Deregister(Deregistration {
            node: row.node.node.clone(),
            service_id: None,
            check_id: Some(id.to_owned()),
        })
    })
}

/// A registration that matches the node's current state in the catalog.
pub(super) fn present(row: &NodeRow) -> NodeRegistration {
    let node = &row.node;
    NodeRegistration {
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        datacenter: node.datacenter.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        meta: node.meta.clone(),
    }
}
