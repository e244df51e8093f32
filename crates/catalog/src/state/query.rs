//! Reads nodes, services and checks, and provides the index that each blocking query waits on.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::rows::{Check, Node, Service, Status};
use super::{Catalog, NodeRow, ServiceRow, TableIndexes, key_of};

/// A service instance with its node.
#[derive(Debug, Clone, Copy)]
pub struct Instance<'a> {
    /// The node, with its checks.
    pub row: &'a NodeRow,
    pub service: &'a Arc<Service>,
}

impl NodeRow {
    /// The service instances on this node.
    pub fn instances(&self) -> impl Iterator<Item = Instance<'_>> {
        self.services.values().map(|service| Instance { row: self, service })
    }
}

impl<'a> Instance<'a> {
    pub fn node(&self) -> &'a Node {
        &self.row.node
    }

    /// Its checks: first those of the node, then its own, each sorted by id.
    pub fn checks(&self) -> impl Iterator<Item = &'a Arc<Check>> {
        self.row.checks.of_service("").chain(self.row.checks.of_service(&self.service.id))
    }

    /// The worst status of its checks; passing when there are none.
    pub fn status(&self) -> Status {
        let checks = &self.row.checks;
        let of_node =
            [Status::Critical, Status::Warning].into_iter().find(|status| checks.count_of_node(*status) > 0);
        let own = checks.of_service(&self.service.id).map(|check| check.status);
        own.chain(of_node).max().unwrap_or(Status::Passing)
    }

    /// The address that clients connect to: the service's address if set, otherwise the node's.
    pub fn address(&self) -> &'a str {
        if self.service.address.is_empty() { &self.row.node.address } else { &self.service.address }
    }

    /// Whether the instance has `tag`. As in Consul, tags are case-insensitive.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }
}

impl NodeRow {
    /// The ids of the services that differ from `old`. Data that both states share is skipped.
    pub fn services_changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a str> {
        changed_keys(&old.services, &self.services)
    }
}

/// The ids of the services that a change of a node's row affects.
pub(super) fn affected_services<'a>(
    before: Option<&'a NodeRow>,
    after: Option<&'a NodeRow>,
) -> BTreeSet<&'a str> {
    if let Some((before, after)) = before.zip(after).filter(|(before, after)| before.node == after.node) {
        let changed = after.checks.changed_since(&before.checks);
        let checks = changed.flat_map(|id| [before.checks.get(id), after.checks.get(id)]).flatten();
        let ids: BTreeSet<_> = checks
            .map(|check| check.service_id.as_str())
            .chain(after.services_changed_since(before))
            .collect();
        // A check of the node itself affects all its services.
        if !ids.contains("") {
            return ids;
        }
    }
    before.into_iter().chain(after).flat_map(|row| row.services.keys()).map(|id| &**id).collect()
}

/// The keys that were added, changed or removed.
pub(super) fn changed_keys<'a, V: PartialEq>(
    old: &'a OrdMap<Arc<str>, V>,
    new: &'a OrdMap<Arc<str>, V>,
) -> impl Iterator<Item = &'a str> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } | DiffItem::Remove(key, _) => &**key,
    })
}

impl Catalog {
    /// All nodes, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values().map(Arc::as_ref)
    }

    /// Number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Looks up a node by name, case-insensitively.
    pub fn node(&self, name: &str) -> Option<&NodeRow> {
        self.nodes.get(&key_of(name)).map(Arc::as_ref)
    }

    /// The node with this id.
    pub fn node_with_id(&self, id: &str) -> Option<&NodeRow> {
        self.nodes.get(self.nodes_by_id.get(id)?).map(Arc::as_ref)
    }

    /// Whether any node's name ends with `.name`. `name` must be in lower case.
    pub fn has_node_below(&self, name: &str) -> bool {
        self.nodes.keys().any(|key| key.strip_suffix(name).is_some_and(|first| first.ends_with('.')))
    }

    /// All services, sorted by name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceRow> {
        self.services.values().map(Arc::as_ref)
    }

    /// Number of service names.
    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    /// Looks up a service by name, case-insensitively.
    pub fn service(&self, name: &str) -> Option<&ServiceRow> {
        self.services.get(&key_of(name)).map(Arc::as_ref)
    }

    /// The instances of a service, sorted by node name and service id, as in every list.
    pub fn instances(&self, name: &str) -> impl Iterator<Item = Instance<'_>> {
        self.service(name).into_iter().flat_map(|row| self.instances_of(row))
    }

    /// Like [`Catalog::instances`], for a service row that was already found.
    pub fn instances_of<'a>(&'a self, row: &'a ServiceRow) -> impl Iterator<Item = Instance<'a>> {
        row.instances.keys().filter_map(|(node, id)| {
            let row = self.nodes.get(node)?;
            let service = row.services.get(id)?;
            Some(Instance { row, service })
        })
    }

    /// All checks, sorted by node and check id.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.nodes().flat_map(|row| row.checks.iter())
    }

    /// The Raft index at which each table last changed.
    pub fn table_indexes(&self) -> TableIndexes {
        self.indexes
    }

    /// Index of `catalog/nodes`.
    pub fn nodes_index(&self) -> u64 {
        self.indexes.nodes.max(1)
    }

    /// Index of `catalog/services`. Registrations raise it, checks do not.
    pub fn services_index(&self) -> u64 {
        self.indexes.services.max(1)
    }

    /// Index of `health/node` and `health/state`.
    pub fn checks_index(&self) -> u64 {
        self.indexes.checks.max(1)
    }

    /// Index of `catalog/service/X`, `health/service/X` and `health/checks/X`; it never decreases.
    pub fn service_index(&self, name: &str) -> u64 {
        self.service(name).map_or(self.indexes.service_extinction, |row| row.index).max(1)
    }

    /// The highest index of the node, service and check tables.
    pub fn discovery_index(&self) -> u64 {
        self.nodes_index().max(self.services_index()).max(self.checks_index())
    }

    /// The nodes that differ from `old`, as pairs of old and new rows. Data that both states share is skipped.
    pub fn nodes_changed_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a NodeRow>, Option<&'a NodeRow>)> {
        old.nodes.diff(&self.nodes).map(|item| match item {
            DiffItem::Add(_, row) => (None, Some(&**row)),
            DiffItem::Update { old: (_, before), new: (_, after) } => (Some(&**before), Some(&**after)),
            DiffItem::Remove(_, row) => (Some(&**row), None),
        })
    }

    /// The instances whose service, checks or node differ from `old`, as pairs of old and new instances.
    pub fn instances_changed_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (Option<Instance<'a>>, Option<Instance<'a>>)> {
        self.nodes_changed_since(old).flat_map(|(before, after)| {
            let instance = |row: Option<&'a NodeRow>, id: &str| {
                Some(Instance { row: row?, service: row?.services.get(id)? })
            };
            affected_services(before, after)
                .into_iter()
                .map(move |id| (instance(before, id), instance(after, id)))
        })
    }

    /// Index of `catalog/node/X`.
    pub fn node_index(&self, name: &str) -> u64 {
        self.node(name).map_or(self.indexes.nodes, |row| row.index).max(1)
    }
}
