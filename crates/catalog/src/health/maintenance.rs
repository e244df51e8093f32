//! Maintenance mode, implemented as a critical check that keeps a node or service out of DNS until the check
//! is removed.

use crate::state::{Check, Status};

/// The check ID for a node in maintenance mode.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the check ID for a service in maintenance mode; the service ID is appended.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";
/// The `Type` of maintenance checks, as in Consul.
pub const MAINTENANCE_KIND: &str = "maintenance";

const NODE_NAME: &str = "Node Maintenance Mode";
const SERVICE_NAME: &str = "Service Maintenance Mode";
const NODE_NOTES: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_NOTES: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

/// Id of the maintenance check for a service, or for the node if `service_id` is empty.
pub fn maintenance_id(service_id: &str) -> String {
    if service_id.is_empty() {
        NODE_MAINTENANCE.to_owned()
    } else {
        format!("{SERVICE_MAINTENANCE_PREFIX}{service_id}")
    }
}

/// Whether `check_id` is the ID of a node or service maintenance check.
pub fn is_maintenance(check_id: &str) -> bool {
    check_id == NODE_MAINTENANCE || check_id.starts_with(SERVICE_MAINTENANCE_PREFIX)
}

/// Builds the maintenance check for a service, or for the node if `service_id` is empty. The caller fills in
/// the node name and the service's name and tags.
pub fn maintenance_check(service_id: &str, reason: &str) -> Check {
    let (name, default_notes) =
        if service_id.is_empty() { (NODE_NAME, NODE_NOTES) } else { (SERVICE_NAME, SERVICE_NOTES) };
    Check {
        check_id: maintenance_id(service_id),
        name: name.to_owned(),
        status: Status::Critical,
        notes: if reason.is_empty() { default_notes } else { reason }.to_owned(),
        service_id: service_id.to_owned(),
        kind: MAINTENANCE_KIND.to_owned(),
        ..Check::default()
    }
}

#[cfg(test)]
mod tests {
    use super::maintenance_check;

    #[test]
    fn ids_names_and_notes_match_consul() {
        let node = maintenance_check("", "");
        assert_eq!(
            (node.check_id.as_str(), node.name.as_str()),
            ("_node_maintenance", "Node Maintenance Mode")
        );
        assert!(node.notes.starts_with("Maintenance mode is enabled for this node, but"), "{}", node.notes);
        let service = maintenance_check("web-1", "disk swap");
        assert_eq!(service.check_id, "_service_maintenance:web-1");
        assert_eq!(service.name, "Service Maintenance Mode");
        assert_eq!((service.notes.as_str(), service.service_id.as_str()), ("disk swap", "web-1"));
    }
}
