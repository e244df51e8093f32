//! The check that reports in the catalog that a server's disk is full.
//!
//! It is attached to the `consul` service of the server's node, not to the node, so that the node's other
//! services stay healthy.

use super::one_check;
use crate::state::{CONSUL_SERVICE, Check, Command, NodeRow, Status};

/// The id of the check.
pub const STORAGE_CHECK: &str = "serverStorage";
const STORAGE_CHECK_NAME: &str = "Server Storage";

/// The command that makes the catalog report `full` for a server's node, or removes the report if `full` is
/// `None`. Returns `None` if the catalog is already up to date, or does not list the node as a server yet.
pub fn plan_storage(row: &NodeRow, full: Option<&str>) -> Option<Command> {
    let present = row.checks.get(STORAGE_CHECK);
    let Some(output) = full else {
        return one_check::remove(row, STORAGE_CHECK);
    };
    let is_known = row.services.contains_key(CONSUL_SERVICE);
    if !is_known || present.is_some_and(|check| check.output == output) {
        return None;
    }
    let check = Check {
        check_id: STORAGE_CHECK.to_owned(),
        name: STORAGE_CHECK_NAME.to_owned(),
        status: Status::Warning,
        output: output.to_owned(),
        service_id: CONSUL_SERVICE.to_owned(),
        ..Check::default()
    };
    Some(one_check::put(row, check))
}

#[cfg(test)]
mod tests {
    use super::{STORAGE_CHECK, plan_storage};
    use crate::state::{CONSUL_SERVICE, Catalog, Command, NodeRegistration, Registration, Service, Status};
    use crate::sync::{Owned, Scope, plan};

    #[test]
    fn full_disk_puts_a_warning_on_the_consul_service_until_resolved() {
        let mut catalog = Catalog::default();
        let node = NodeRegistration { node: "m1".into(), address: "10.0.0.1".into(), ..Default::default() };
        let mut register = |index, name: &str| {
            let service = Service { id: name.into(), name: name.into(), ..Service::default() };
            let registration =
                Registration { node: node.clone(), service: Some(service), ..Registration::default() };
            catalog.apply(index, &Command::Register(Box::new(registration))).result.unwrap();
            catalog.clone()
        };
        let before = register(1, "web");
        assert_eq!(plan_storage(before.node("m1").unwrap(), Some("full")), None, "no server yet");
        let mut catalog = register(2, CONSUL_SERVICE);
        assert_eq!(plan_storage(catalog.node("m1").unwrap(), None), None);
        let command = plan_storage(catalog.node("m1").unwrap(), Some("full")).unwrap();
        catalog.apply(3, &command).result.unwrap();
        let row = catalog.node("m1").unwrap();
        let check = row.checks.get(STORAGE_CHECK).unwrap();
        assert_eq!((check.status, check.output.as_str()), (Status::Warning, "full"));
        assert_eq!(check.service_name, CONSUL_SERVICE);
        assert!(!check.is_node_level(), "other services of the machine stay healthy");
        assert_eq!(plan_storage(row, Some("full")), None, "nothing is written twice");
        assert!(plan_storage(row, Some("fuller")).is_some());
        let owned = plan(&Owned::default(), &node, Some(row), Scope::All, &std::collections::BTreeSet::new());
        let touched = owned.iter().any(|command| format!("{command:?}").contains(STORAGE_CHECK));
        assert!(!touched, "anti-entropy leaves it alone: {owned:?}");
        let command = plan_storage(row, None).unwrap();
        catalog.apply(4, &command).result.unwrap();
        assert!(catalog.node("m1").unwrap().checks.get(STORAGE_CHECK).is_none());
    }
}
