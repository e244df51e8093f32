//! Computes the change history between two catalog states: nodes and instances that were added or removed,
//! checks that changed status, and servers that were replaced.

use serde::Serialize;

use crate::health::maintenance_id;
use crate::state::{Catalog, NodeRow, ServerTable, Service, Status, Swap};

/// Maximum length of [`Change::text`] in characters. Check output can be long, and its beginning is the most
/// informative part.
const TEXT_CHARS_MAX: usize = 300;

const ADDED: &str = "added";
const REMOVED: &str = "removed";

/// The kind of object that changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// A node in the catalog.
    #[default]
    Node,
    /// An instance of a service.
    Instance,
    /// The state of a check.
    Check,
    /// The set of servers.
    Server,
}

/// One entry in the change history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// Its sequence number on the agent that observed it.
    pub index: u64,
    /// When that agent observed it (RFC 3339).
    pub time: String,
    /// The kind of object that changed.
    pub kind: Subject,
    /// The node's name.
    pub node: String,
    /// The service's name; empty if the change concerns the whole node.
    pub service: String,
    /// The service's id.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The name of the check.
    pub check: String,
    /// The check's previous status; empty if the check is new.
    pub from: &'static str,
    /// For a check, its new status. For other objects, `added`, `removed` or `changed`. A machine that is to
    /// become a server is `nominated`, and `withdrawn` if it did not become one.
    pub to: &'static str,
    /// The check's output, or the reason for maintenance or for the server change.
    pub text: String,
}

/// The changes between two states.
pub fn compare(old: &Catalog, new: &Catalog) -> Vec<Change> {
    let mut changes = Vec::new();
    for (before, after) in new.nodes_changed_since(old) {
        let Some(after) = after else {
            // Its services and checks are not reported separately.
            changes.extend(before.map(|before| of_node(before, REMOVED)));
            continue;
        };
        if let Some(before) = before {
            compare_instances(before, after, &mut changes);
        } else {
            changes.push(of_node(after, ADDED));
            changes.extend(after.services.values().map(|service| of_instance(after, service, ADDED)));
        }
        compare_checks(before, after, &mut changes);
    }
    compare_servers(old.servers(), new.servers(), &mut changes);
    changes
}

fn of_node(row: &NodeRow, to: &'static str) -> Change {
    Change { kind: Subject::Node, node: row.node.node.clone(), to, ..Change::default() }
}

fn of_instance(row: &NodeRow, service: &Service, to: &'static str) -> Change {
    Change {
        kind: Subject::Instance,
        service: service.name.clone(),
        service_id: service.id.clone(),
        ..of_node(row, to)
    }
}

/// The fields of an instance that matter to the service's clients.
fn offer(service: &Service) -> (&str, &[String], &str, u16) {
    (&service.name, &service.tags, &service.address, service.port)
}

fn compare_instances(before: &NodeRow, after: &NodeRow, changes: &mut Vec<Change>) {
    let changed = || after.services_changed_since(before);
    for (id, service) in changed().filter_map(|id| after.services.get_key_value(id)) {
        match before.services.get(id) {
            None => changes.push(of_instance(after, service, ADDED)),
            Some(known) if offer(known) != offer(service) => {
                changes.push(of_instance(after, service, "changed"));
            }
            Some(_) => {}
        }
    }
    let gone =
        changed().filter(|id| !after.services.contains_key(*id)).filter_map(|id| before.services.get(id));
    changes.extend(gone.map(|service| of_instance(before, service, REMOVED)));
}

/// Reports the checks whose status changed. A new check is reported only if it is not passing, because added
/// nodes and instances are assumed to be healthy. A new check is critical before it has run, so its first
/// output is reported too.
fn compare_checks(before: Option<&NodeRow>, after: &NodeRow, changes: &mut Vec<Change>) {
    let before = before.map_or_default(|row| row.checks.clone());
    for check in after.checks.changed_since(&before).filter_map(|id| after.checks.get(id)) {
        let known = before.get(&check.check_id);
        let has_first_failure = check.status != Status::Passing
            && !check.output.is_empty()
            && known.is_some_and(|known| known.output.is_empty());
        let known = known.map(|known| known.status);
        if known.unwrap_or(Status::Passing) != check.status || has_first_failure {
            let is_maintenance = check.check_id == maintenance_id(&check.service_id);
            let text = if is_maintenance { &check.notes } else { &check.output };
            changes.push(Change {
                kind: Subject::Check,
                service: check.service_name.clone(),
                service_id: check.service_id.clone(),
                check: if check.name.is_empty() { check.check_id.clone() } else { check.name.clone() },
                from: known.map_or("", Status::as_str),
                text: text.trim().chars().take(TEXT_CHARS_MAX).collect(),
                ..of_node(after, check.status.as_str())
            });
        }
    }
}

fn compare_servers(old: &ServerTable, new: &ServerTable, changes: &mut Vec<Change>) {
    let change = |node: &str, to: &'static str, text: String| Change {
        kind: Subject::Server,
        node: node.to_owned(),
        to,
        text,
        ..Change::default()
    };
    let joined: Vec<&Swap> = new.history.iter().filter(|swap| !old.history.contains(swap)).collect();
    let serial = |table: &ServerTable| table.nomination.as_ref().map(|nomination| nomination.serial);
    if serial(old) != serial(new) {
        if let Some(ended) = &old.nomination
            && !joined.iter().any(|swap| swap.node == ended.node)
        {
            changes.push(change(&ended.node, "withdrawn", new.failure.clone().unwrap_or_default()));
        }
        let nominated = new.nomination.as_ref();
        changes.extend(nominated.map(|next| change(&next.node, "nominated", next.purpose.to_string())));
    }
    changes.extend(joined.iter().map(|swap| change(&swap.node, ADDED, swap.purpose.to_string())));
}

#[cfg(test)]
mod tests {
    use super::{Change, compare};
    use crate::state::{
        Catalog, Check, Command, Deregistration, NodeRegistration, Purpose, Registration, ServersCommand,
        Service, Settlement, Status,
    };

    fn apply(catalog: &mut Catalog, command: &Command) {
        catalog.apply(catalog.index() + 1, command).result.unwrap();
    }

    fn register(catalog: &mut Catalog, node: &str, port: u16, status: Status) {
        let service =
            (port > 0).then(|| Service { id: "w1".into(), name: "web".into(), port, ..Service::default() });
        let service_id = if port > 0 { "w1" } else { "" };
        let check = Check {
            check_id: "up".into(),
            status,
            output: format!(" is {} ", status.as_str()),
            service_id: service_id.into(),
            ..Check::default()
        };
        let node =
            NodeRegistration { node: node.into(), address: "10.0.0.1".into(), ..NodeRegistration::default() };
        let registration = Registration { node, skip_node_update: false, service, checks: vec![check] };
        apply(catalog, &Command::Register(Box::new(registration)));
    }

    fn described(old: &Catalog, new: &Catalog) -> Vec<String> {
        let sentence = |change: Change| {
            let Change { kind, node, service, check, from, to, text, .. } = change;
            format!("{kind:?} {node} {service} {check} {from} {to} {text}")
        };
        compare(old, new).into_iter().map(sentence).collect()
    }

    #[test]
    fn reports_added_changed_and_removed_nodes_instances_and_checks() {
        let mut catalog = Catalog::default();
        register(&mut catalog, "n0", 0, Status::Passing);
        let mut before = catalog.clone();
        let mut since = |catalog: &Catalog| {
            let described = described(&before, catalog);
            before = catalog.clone();
            described
        };
        register(&mut catalog, "n1", 80, Status::Passing);
        assert_eq!(since(&catalog), ["Node n1    added ", "Instance n1 web   added "]);
        register(&mut catalog, "n1", 81, Status::Critical);
        assert_eq!(
            since(&catalog),
            ["Instance n1 web   changed ", "Check n1 web up passing critical is critical"]
        );
        register(&mut catalog, "n1", 81, Status::Critical);
        assert_eq!(since(&catalog), [""; 0]);
        // The check is already critical when the instance first appears.
        register(&mut catalog, "n2", 80, Status::Critical);
        assert_eq!(
            since(&catalog),
            ["Node n2    added ", "Instance n2 web   added ", "Check n2 web up  critical is critical"]
        );
        let gone = |service_id: Option<&str>| {
            let service_id = service_id.map(str::to_owned);
            Command::Deregister(Deregistration { node: "n1".into(), service_id, check_id: None })
        };
        apply(&mut catalog, &gone(Some("w1")));
        assert_eq!(since(&catalog), ["Instance n1 web   removed "]);
        apply(&mut catalog, &gone(None));
        assert_eq!(since(&catalog), ["Node n1    removed "]);
    }

    #[test]
    fn reports_nominations_and_their_outcomes() {
        let mut catalog = Catalog::default();
        let nominate = |node: &str| {
            let (node, incarnation) = (node.to_owned(), String::new());
            Command::Servers(ServersCommand::Nominate { node, incarnation, purpose: Purpose::Grow })
        };
        let settle = |serial, outcome| {
            Command::Servers(ServersCommand::Settle { serial, retire: Vec::new(), outcome })
        };
        for (command, want) in [
            (nominate("m1"), "Server m1    nominated one more server"),
            (
                settle(1, Settlement::Withdrawn { why: "too slow".into() }),
                "Server m1    withdrawn m1 did not become a server: too slow",
            ),
            (nominate("m2"), "Server m2    nominated one more server"),
            (settle(3, Settlement::Fulfilled { at: 0 }), "Server m2    added one more server"),
        ] {
            let before = catalog.clone();
            apply(&mut catalog, &command);
            assert_eq!(described(&before, &catalog), [want]);
        }
    }
}
