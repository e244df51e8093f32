//! ACL-filtered views of the catalog. A view is itself a catalog, so code that serves responses from it
//! cannot leak anything else.
//!
//! A view's indexes increase only when visible data changes, so blocking queries do not reveal changes to
//! hidden data.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use super::query::affected_services;
use super::{Catalog, Key, NodeRow, Selection, Service, ServiceRow, key_of};
use crate::acl::{Access, Permissions, Resource};

/// Which nodes a view includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Only the nodes that the token may read.
    ReadableNodes,
    /// All nodes. As in Consul, listing service names needs no permission for their nodes.
    AllNodes,
}

/// A catalog with an ACL-filtered view of it.
#[derive(Debug, Clone)]
pub struct Visible {
    /// The whole catalog.
    pub whole: Arc<Catalog>,
    /// The filtered view. It has no KV entries, which are authorized one by one.
    pub part: Arc<Catalog>,
}

impl Visible {
    /// An unfiltered view.
    pub fn all(whole: Arc<Catalog>) -> Self {
        Self { part: whole.clone(), whole }
    }

    /// Builds the view for these permissions.
    pub fn new(whole: Arc<Catalog>, may: &Permissions, extent: Extent) -> Self {
        let mut part = Catalog { indexes: whole.indexes, ..Catalog::default() };
        part.follow(&Catalog::default(), &whole, may, extent);
        // Start from the unfiltered indexes. Through another agent, a client may already have seen rows that
        // have since been deleted.
        part.tables.take_indexes(&whole.tables);
        Self { whole, part: Arc::new(part) }
    }

    /// Advances the view to a later state of the same catalog, processing only the differences.
    pub fn go_on(&mut self, whole: Arc<Catalog>, may: &Permissions, extent: Extent) {
        if Arc::ptr_eq(&self.whole, &whole) {
            return;
        }
        if self.whole.cluster != whole.cluster || self.whole.index > whole.index {
            *self = Self::new(whole, may, extent);
            return;
        }
        Arc::make_mut(&mut self.part).follow(&self.whole, &whole, may, extent);
        self.whole = whole;
    }

    /// Whether the view hides any node, service or check.
    pub fn hides_discovery(&self) -> bool {
        let checks = |catalog: &Catalog| catalog.nodes().map(|row| row.checks.len()).sum::<usize>();
        self.hides_nodes() || self.hides_services() || checks(&self.whole) != checks(&self.part)
    }

    /// Whether the view hides any node.
    pub fn hides_nodes(&self) -> bool {
        self.whole.node_count() != self.part.node_count()
    }

    /// Whether the view hides any service name.
    pub fn hides_services(&self) -> bool {
        self.whole.service_count() != self.part.service_count()
    }

    /// Whether the view hides this node or any service on it.
    pub fn hides_of_node(&self, node: &str) -> bool {
        let count = |catalog: &Catalog| catalog.node(node).map(|row| row.services.len());
        count(&self.whole) != count(&self.part)
    }

    /// Whether the view hides any instance of this service.
    pub fn hides_of_service(&self, service: &str) -> bool {
        let count = |catalog: &Catalog| catalog.service(service).map(|row| row.instances.len());
        count(&self.whole) != count(&self.part)
    }
}

impl Catalog {
    /// Updates this view with the changes between two states of the unfiltered catalog.
    fn follow(&mut self, before: &Self, now: &Self, may: &Permissions, extent: Extent) {
        self.index = now.index;
        self.protocol = now.protocol;
        self.cluster.clone_from(&now.cluster);
        self.servers = now.servers.clone();
        self.tables.follow(&before.tables, &now.tables, may);
        if Selection::Discovery.is_readable_in_full(may) {
            return self.share_discovery(now);
        }
        for (old, new) in now.nodes_changed_since(before) {
            let Some(row) = new.or(old) else { continue };
            let key = key_of(&row.node.node);
            let seen = match (self.nodes.get(&key), old, new) {
                (Some(seen), Some(old), Some(new)) if old.node == new.node => {
                    Some(updated(seen, old, new, may))
                }
                _ => new.and_then(|row| readable(row, may, extent)),
            };
            self.put_part(key, seen, now);
        }
    }

    /// Replaces a node with its currently readable part. Indexes are copied from the unfiltered catalog,
    /// where the same change has raised them.
    fn put_part(&mut self, key: Key, new: Option<NodeRow>, now: &Self) {
        let old = self.nodes.get(&key).cloned();
        let (had, has) = (old.as_deref(), new.as_ref());
        let services = |row: Option<&NodeRow>| row.map_or_default(|row| row.services.clone());
        let checks = |row: Option<&NodeRow>| row.map_or_default(|row| row.checks.clone());
        let is_same_node = had.map(|row| &row.node) == has.map(|row| &row.node);
        let has_same_services = services(had) == services(has);
        let has_same_checks = checks(had) == checks(has);
        if is_same_node && has_same_services && has_same_checks {
            return;
        }
        if !is_same_node {
            self.indexes.nodes = now.indexes.nodes;
        }
        if !has_same_services {
            self.indexes.services = now.indexes.services;
        }
        if !has_same_checks {
            self.indexes.checks = now.indexes.checks;
        }
        self.put_instances(&key, had, has, now);
        match new {
            Some(mut row) => {
                // Check changes do not raise a node's index.
                if let Some(had) = had.filter(|_| is_same_node && has_same_services) {
                    row.index = had.index;
                }
                self.nodes.insert(key, Arc::new(row));
            }
            None => _ = self.nodes.remove(&key),
        }
    }

    /// Replaces the changed instances of a node in the rows of their services.
    fn put_instances(&mut self, node: &Key, old: Option<&NodeRow>, new: Option<&NodeRow>, now: &Self) {
        // For each service name: the ids of its old and of its new instances.
        let mut names: BTreeMap<Key, [Vec<&Arc<str>>; 2]> = BTreeMap::new();
        for id in affected_services(old, new) {
            for (side, row) in [old, new].into_iter().enumerate() {
                if let Some((id, service)) = row.and_then(|row| row.services.get_key_value(id)) {
                    names.entry(key_of(&service.name)).or_default()[side].push(id);
                }
            }
        }
        for (name, [old_ids, new_ids]) in names {
            let whole = now.services.get(&name);
            let index = whole.map_or(now.indexes.service_extinction, |row| row.index);
            let row = self.services.get(&name).or(whole);
            let Some(mut row) = row.map(|row| ServiceRow::clone(row)) else { continue };
            if !self.services.contains_key(&name) {
                row.instances = OrdMap::new();
            }
            for id in old_ids {
                row.instances.remove(&(node.clone(), id.clone()));
            }
            for id in new_ids {
                row.instances.insert((node.clone(), id.clone()), ());
            }
            if row.instances.is_empty() {
                self.services.remove(&name);
                self.indexes.service_extinction = self.indexes.service_extinction.max(index);
            } else {
                row.index = index;
                row.name = whole.map_or(row.name, |whole| whole.name.clone());
                self.services.insert(name, Arc::new(row));
            }
        }
    }
}

/// The readable part of a node; `None` if the node is hidden.
fn readable(row: &NodeRow, may: &Permissions, extent: Extent) -> Option<NodeRow> {
    if extent == Extent::ReadableNodes && !may.allows(Resource::Node(&row.node.node), Access::Read) {
        return None;
    }
    let mut seen = row.clone();
    let is_hidden = |name: &str| !may.allows(Resource::Service(name), Access::Read);
    for (id, _) in row.services.iter().filter(|(_, service)| is_hidden(&service.name)) {
        seen.services.remove(id);
        for check in row.checks.of_service(id) {
            seen.checks.remove(&check.check_id);
        }
    }
    Some(seen)
}

/// The readable part of `new`, given that `seen` is the readable part of `old`. Only the changed rows are visited.
fn updated(seen: &NodeRow, old: &NodeRow, new: &NodeRow, may: &Permissions) -> NodeRow {
    let is_readable = |service: &Arc<Service>| may.allows(Resource::Service(&service.name), Access::Read);
    let mut seen = NodeRow { index: new.index, ..seen.clone() };
    let mut checks: Vec<&str> = new.checks.changed_since(&old.checks).collect();
    for id in new.services_changed_since(old) {
        match new.services.get_key_value(id).filter(|(_, service)| is_readable(service)) {
            Some((id, service)) => seen.services.insert(id.clone(), service.clone()),
            None => seen.services.remove(id),
        };
        // A new service name can hide or reveal the instance's checks.
        checks.extend(new.checks.of_service(id).map(|check| check.check_id.as_str()));
    }
    for id in checks {
        match new.checks.get(id) {
            Some(check) if new.services.get(check.service_id.as_str()).is_none_or(is_readable) => {
                seen.checks.insert(check.clone());
            }
            _ => _ = seen.checks.remove(id),
        }
    }
    seen
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::{Extent, Selection, Visible};
    use crate::acl::{Access, DefaultPolicy, Kind, Permissions, Rules};
    use crate::state::{
        Catalog, Check, Command, Deregistration, NodeRegistration, Registration, Service, Status,
    };

    /// Permissions to read nodes that begin with `a` and services that begin with `w`.
    fn reader() -> Permissions {
        let mut rules = Rules::default();
        rules.add_prefix(Kind::Node, "a", Access::Read);
        rules.add_prefix(Kind::Service, "w", Access::Read);
        Permissions::of([&rules], DefaultPolicy::Deny)
    }

    fn register(node: &str, service: &str, status: Status) -> Command {
        let check = Check {
            check_id: format!("c-{service}"),
            service_id: service.to_owned(),
            status,
            ..Check::default()
        };
        Command::Register(Box::new(Registration {
            node: NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() },
            skip_node_update: false,
            service: Some(Service { id: service.to_owned(), name: service.to_owned(), ..Service::default() }),
            checks: vec![check],
        }))
    }

    fn rename(node: &str, id: &str, name: &str) -> Command {
        Command::Register(Box::new(Registration {
            node: NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() },
            service: Some(Service { id: id.to_owned(), name: name.to_owned(), ..Service::default() }),
            ..Registration::default()
        }))
    }

    fn deregister(node: &str, service: Option<&str>) -> Command {
        Command::Deregister(Deregistration {
            node: node.to_owned(),
            service_id: service.map(str::to_owned),
            check_id: None,
        })
    }

    fn after(catalog: &Catalog, command: &Command) -> Arc<Catalog> {
        let mut next = catalog.clone();
        next.apply(catalog.index() + 1, command).result.unwrap();
        Arc::new(next)
    }

    #[test]
    fn hidden_changes_raise_no_index_and_visible_ones_do() {
        let mut whole = Arc::new(Catalog::default());
        for (node, service) in [("a1", "web"), ("a1", "db"), ("b1", "web")] {
            whole = after(&whole, &register(node, service, Status::Passing));
        }
        let mut seen = Visible::new(whole.clone(), &reader(), Extent::ReadableNodes);
        assert!(seen.hides_nodes() && seen.hides_of_service("web") && seen.hides_of_node("a1"));
        let indexes = |seen: &Visible| {
            let part = &seen.part;
            [part.nodes_index(), part.services_index(), part.checks_index(), part.service_index("web")]
        };
        let before = indexes(&seen);
        for hidden in [
            register("a1", "db", Status::Critical),
            register("b1", "web", Status::Critical),
            register("b2", "web", Status::Passing),
            deregister("b1", None),
        ] {
            whole = after(&whole, &hidden);
            seen.go_on(whole.clone(), &reader(), Extent::ReadableNodes);
            assert_eq!(indexes(&seen), before, "{hidden}");
        }
        whole = after(&whole, &register("a1", "web", Status::Critical));
        seen.go_on(whole.clone(), &reader(), Extent::ReadableNodes);
        assert_eq!(indexes(&seen), [before[0], before[1], whole.index(), whole.index()]);
        // An invisible instance is left, but for this token the service is gone.
        whole = after(&whole, &deregister("a1", Some("web")));
        seen.go_on(whole.clone(), &reader(), Extent::ReadableNodes);
        assert_eq!((seen.part.service_count(), seen.part.service_index("web")), (0, whole.index()));
        let names = Visible::new(whole, &reader(), Extent::AllNodes);
        assert_eq!(names.part.services().map(|row| &*row.name).collect::<Vec<_>>(), ["web"]);
    }

    proptest! {
        #[test]
        fn excerpts_have_exactly_the_readable_instances(
            instances in prop::collection::vec(("[aAb][12]", "[aAbΣ]{1,3}"), 0..20),
            grants in prop::collection::vec((any::<bool>(), "[aAbΣ]{0,2}", any::<bool>(), 0..4), 0..8),
            default in prop::sample::select(vec![DefaultPolicy::Allow, DefaultPolicy::Deny]),
        ) {
            let mut whole = Arc::new(Catalog::default());
            for (node, service) in &instances {
                whole = after(&whole, &register(node, service, Status::Passing));
            }
            let mut rules = Rules::default();
            for (is_node, name, is_exact, level) in grants {
                let add = if is_exact { Rules::add_exact } else { Rules::add_prefix };
                let access = if level == 0 { Access::Deny } else { Access::Read };
                add(&mut rules, if is_node { Kind::Node } else { Kind::Service }, &name, access);
            }
            let may = Permissions::of([&rules], default);
            let readable = |row| super::readable(row, &may, Extent::ReadableNodes);
            let nodes: Vec<_> = whole.nodes().filter_map(readable).collect();
            let all = whole.excerpt(&Selection::Discovery, &may);
            prop_assert_eq!(all.nodes().cloned().collect::<Vec<_>>(), nodes);
            for key in whole.nodes.keys() {
                let one = whole.excerpt(&Selection::NodeWithChecks(key.clone()), &may);
                prop_assert_eq!(one.node(key), all.node(key));
            }
            let seen = Visible::new(whole.clone(), &may, Extent::ReadableNodes).part;
            for key in whole.services.keys() {
                prop_assert_eq!(all.service(key), seen.service(key));
                let checks = |part: &Catalog| part.instances(key).flat_map(|one| one.checks().collect::<Vec<_>>()).cloned().collect::<Vec<_>>();
                prop_assert_eq!(checks(&whole.excerpt(&Selection::Service(key.clone()), &may)), checks(&seen));
            }
        }

        #[test]
        fn incrementally_updated_view_equals_a_fresh_one(
            steps in prop::collection::vec((0..3_usize, 0..3_usize, 0..5_usize, any::<bool>()), 1..30),
        ) {
            let mut whole = Catalog::default();
            whole.skip_to(10);
            let mut whole = Arc::new(whole);
            let mut seen = Visible::new(whole.clone(), &reader(), Extent::ReadableNodes);
            for (node, service, what, looks) in steps {
                let (node, service) = (["a1", "a2", "b1"][node], ["web", "work", "db"][service]);
                let command = match what {
                    0 => deregister(node, None),
                    1 => deregister(node, Some(service)),
                    2 => register(node, service, Status::Critical),
                    3 => rename(node, "web", service),
                    _ => register(node, service, Status::Passing),
                };
                let before = seen.clone();
                whole = after(&whole, &command);
                if looks {
                    seen.go_on(whole.clone(), &reader(), Extent::ReadableNodes);
                }
                let is_same = before.part.nodes == seen.part.nodes;
                prop_assert!(is_same || before.part.discovery_index() < seen.part.discovery_index());
            }
            seen.go_on(whole.clone(), &reader(), Extent::ReadableNodes);
            let new = Visible::new(whole, &reader(), Extent::ReadableNodes);
            let rows = |seen: &Visible| {
                let nodes = seen.part.nodes().map(|row| (row.node.clone(), row.services.clone(), row.checks.clone()));
                let services = seen.part.services().map(|row| (row.name.clone(), row.instances.clone()));
                (nodes.collect::<Vec<_>>(), services.collect::<Vec<_>>())
            };
            prop_assert_eq!(rows(&seen), rows(&new));
        }
    }
}
