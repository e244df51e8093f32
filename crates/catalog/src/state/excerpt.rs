//! Excerpts of the catalog: the rows that one request asks for and that its token may read. An excerpt is itself a
//! catalog, so code that builds a response from it cannot leak anything else.
//!
//! An excerpt costs about as much as the response, and is dropped with it. A [`super::Visible`] covers the whole
//! catalog, which is too much to keep for every token.

use std::collections::BTreeSet;
use std::hash::{Hash as _, Hasher};
use std::sync::Arc;

use imbl::OrdMap;

use super::tables::coordinates::Coordinates;
use super::{
    Catalog, Check, CheckRows, Instance, Key, NodeRow, Service, ServiceRow, Status, TableName, key_of,
};
use crate::acl::{Access, Kind, Permissions, Resource};

/// For a service with this many instances, removing the hidden rows may cost less than copying the selected ones.
const INSTANCES_MANY: usize = 256;

/// The rows that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Selection {
    Nothing,
    /// All nodes, without services and checks.
    Nodes,
    /// All instances, without checks. As in Consul, listing service names needs no permission for their nodes.
    Services,
    /// All checks, with their nodes and services.
    Checks,
    /// The checks that are not passing, with their nodes.
    FailingChecks,
    /// All nodes, services and checks.
    Discovery,
    /// One node with its services.
    Node(Key),
    /// One node with its services and checks.
    NodeWithChecks(Key),
    /// The instances of one service, with their nodes and checks.
    Service(Key),
    /// One table. Coordinates come with all nodes.
    Table(TableName),
}

impl Selection {
    /// Whether `may` allows every selected row, whatever the catalog contains.
    pub fn is_readable_in_full(&self, may: &Permissions) -> bool {
        match self {
            Self::Nothing => true,
            Self::Table(TableName::Sessions) => may.reads_all(Kind::Session),
            Self::Table(TableName::PreparedQueries) => may.allows(Resource::Acl, Access::Write),
            Self::Table(TableName::ConfigEntries) => {
                let others = [Resource::Operator, Resource::Mesh];
                may.reads_all(Kind::Service)
                    && others.into_iter().all(|other| may.allows(other, Access::Read))
            }
            Self::Table(TableName::ContainerNetwork) => may.allows(Resource::Operator, Access::Read),
            Self::Table(TableName::Applications) => may.reads_all(Kind::Service),
            Self::Table(name) if *name != TableName::Coordinates => false,
            _ => may.reads_all(Kind::Node) && may.reads_all(Kind::Service),
        }
    }

    /// Whether a large part of the catalog is selected.
    fn is_wide(&self, catalog: &Catalog) -> bool {
        if let Self::Service(key) = self {
            return catalog.services.get(key).is_some_and(|row| row.instances.len() >= INSTANCES_MANY);
        }
        matches!(
            self,
            Self::Nodes
                | Self::Services
                | Self::Checks
                | Self::Discovery
                | Self::Table(TableName::Coordinates)
        )
    }

    fn has_checks(&self) -> bool {
        matches!(
            self,
            Self::Checks | Self::FailingChecks | Self::Discovery | Self::NodeWithChecks(_) | Self::Service(_)
        )
    }
}

impl Catalog {
    /// The selected rows that `may` allows. Other readable rows may be included too.
    #[must_use]
    pub fn excerpt(&self, selection: &Selection, may: &Permissions) -> Self {
        let mut part = Self {
            index: self.index,
            protocol: self.protocol,
            cluster: self.cluster.clone(),
            indexes: self.indexes,
            servers: self.servers.clone(),
            ..Self::default()
        };
        if let Selection::Table(name) = selection {
            part.tables =
                self.tables.only(*name, Some(may).filter(|may| !selection.is_readable_in_full(may)));
        } else if let Selection::Service(_) | Selection::Discovery = selection {
            // Instances can be sorted by distance.
            part.tables = self.tables.only(TableName::Coordinates, Some(may));
        }
        let mut builder = Builder { whole: self, part: &mut part, selection, may };
        if Selection::Discovery.is_readable_in_full(may) || selection.is_wide(self) && builder.reads_most() {
            builder.share_and_remove_hidden();
        } else {
            builder.add_selected();
        }
        part
    }

    /// Takes all nodes, services and checks of `whole`, without copying them.
    pub fn share_discovery(&mut self, whole: &Self) {
        self.nodes.clone_from(&whole.nodes);
        self.nodes_by_id.clone_from(&whole.nodes_by_id);
        self.services.clone_from(&whole.services);
        self.indexes = whole.indexes;
    }

    /// Hashes the selected rows of an excerpt. The hash changes whenever one of them is added, changed or removed.
    pub fn hash_selected(&self, selection: &Selection, state: &mut impl Hasher) {
        match selection {
            Selection::Table(TableName::Coordinates) => {
                let coordinates = self.table::<Coordinates>();
                let rows: Vec<_> =
                    self.nodes.keys().filter_map(|key| Some((key, coordinates.of(key)?))).collect();
                rmp_serde::to_vec(&rows).ok().hash(state);
            }
            Selection::Service(key) => {
                let mut last_node = None;
                for Instance { row, service } in self.instances(key) {
                    (&row.node.node, row.node.modify_index, &service.id, service.modify_index).hash(state);
                    // The instances of a node are adjacent, and its checks are hashed once.
                    let is_first = last_node.replace(&row.node.node) != Some(&row.node.node);
                    let checks = row
                        .checks
                        .of_service("")
                        .take_while(|_| is_first)
                        .chain(row.checks.of_service(&service.id));
                    checks.for_each(|check| (&check.check_id, check.modify_index).hash(state));
                }
            }
            Selection::Table(_) => rmp_serde::to_vec(&self.tables).ok().hash(state),
            _ => {
                for (key, row) in &self.nodes {
                    if !matches!(
                        selection,
                        Selection::Services | Selection::Checks | Selection::FailingChecks
                    ) {
                        (key, row.node.modify_index).hash(state);
                    }
                    if !matches!(selection, Selection::Nodes | Selection::Checks) {
                        row.services
                            .values()
                            .for_each(|service| (&service.id, service.modify_index).hash(state));
                    }
                    if selection.has_checks() {
                        row.checks.iter().for_each(|check| (&check.check_id, check.modify_index).hash(state));
                    }
                }
            }
        }
    }
}

struct Builder<'a> {
    whole: &'a Catalog,
    part: &'a mut Catalog,
    selection: &'a Selection,
    may: &'a Permissions,
}

impl Builder<'_> {
    fn hides_node(&self, row: &NodeRow) -> bool {
        *self.selection != Selection::Services
            && !self.may.allows(Resource::Node(&row.node.node), Access::Read)
    }

    fn hides_service(&self, service: &Service) -> bool {
        !self.may.allows(Resource::Service(&service.name), Access::Read)
    }

    /// Estimates whether more rows are readable than hidden.
    fn reads_most(&self) -> bool {
        let (whole, may) = (self.whole, self.may);
        let nodes = || 2 * candidates(&whole.nodes, may.covering(Kind::Node, true)).len() > whole.nodes.len();
        let services = || {
            let names = candidates(&whole.services, may.covering(Kind::Service, true));
            let readable: usize = names.into_iter().map(|key| whole.services[key].instances.len()).sum();
            // Stop counting once the catalog is twice as large, so that a narrow token visits few rows.
            whole
                .services()
                .try_fold(2 * readable, |left, row| left.checked_sub(row.instances.len()))
                .is_some()
        };
        (may.reads_by_default(Kind::Node) || nodes()) && (may.reads_by_default(Kind::Service) || services())
    }

    /// Builds the excerpt at a cost that follows the number of hidden rows.
    fn share_and_remove_hidden(&mut self) {
        self.part.share_discovery(self.whole);
        for key in candidates(&self.whole.nodes, self.may.covering(Kind::Node, false)) {
            let row = &self.whole.nodes[key];
            if self.hides_node(row) {
                self.part.nodes.remove(key);
                row.services.values().for_each(|service| self.remove_instance(Instance { row, service }));
            }
        }
        for key in candidates(&self.whole.services, self.may.covering(Kind::Service, false)) {
            for instance in self.whole.instances(key) {
                if self.hides_service(instance.service) {
                    self.remove_instance(instance);
                }
            }
        }
    }

    fn remove_instance(&mut self, Instance { row, service }: Instance<'_>) {
        let (node, name) = (key_of(&row.node.node), key_of(&service.name));
        if let Some(kept) = self.part.nodes.get_mut(&node).map(Arc::make_mut) {
            kept.services.remove(service.id.as_str());
            row.checks.of_service(&service.id).for_each(|check| _ = kept.checks.remove(&check.check_id));
        }
        let Some(kept) = self.part.services.get_mut(&name).map(Arc::make_mut) else { return };
        kept.instances.remove(&(node, service.id.as_str().into()));
        if kept.instances.is_empty() {
            self.part.services.remove(&name);
        }
    }

    /// Builds the excerpt at a cost that follows the number of readable rows.
    fn add_selected(&mut self) {
        match self.selection {
            Selection::Nodes | Selection::Table(TableName::Coordinates) => self.add_nodes(),
            Selection::Nothing | Selection::Table(_) => {}
            Selection::Services => self.add_services(),
            Selection::FailingChecks => self.add_failing_checks(),
            Selection::Checks | Selection::Discovery => {
                self.add_nodes();
                self.add_services();
            }
            Selection::Node(key) | Selection::NodeWithChecks(key) => {
                let Some(row) = self.whole.nodes.get(key) else { return };
                self.add_node(key, row);
                row.services.values().for_each(|service| self.add_instance(Instance { row, service }));
            }
            Selection::Service(key) => self.whole.instances(key).for_each(|one| self.add_instance(one)),
        }
    }

    fn add_nodes(&mut self) {
        for key in candidates(&self.whole.nodes, self.may.covering(Kind::Node, true)) {
            self.add_node(key, &self.whole.nodes[key]);
        }
    }

    fn add_services(&mut self) {
        for key in candidates(&self.whole.services, self.may.covering(Kind::Service, true)) {
            self.whole.instances(key).for_each(|instance| self.add_instance(instance));
        }
    }

    fn add_failing_checks(&mut self) {
        for (key, row) in &self.whole.nodes {
            let is_readable = |check: &&Arc<Check>| {
                check.is_node_level() || self.may.allows(Resource::Service(&check.service_name), Access::Read)
            };
            let failing = [Status::Warning, Status::Critical]
                .into_iter()
                .flat_map(|status| row.checks.with_status(Some(status)));
            let checks: CheckRows = failing.filter(is_readable).cloned().collect();
            if !checks.is_empty()
                && let Some(added) = self.add_node(key, row)
            {
                added.checks = checks;
            }
        }
    }

    /// Adds a node without its services, and returns its row in the excerpt; `None` if the node is hidden.
    fn add_node(&mut self, key: &Key, row: &NodeRow) -> Option<&mut NodeRow> {
        if self.hides_node(row) {
            return None;
        }
        let added = self.part.nodes.entry(key.clone()).or_insert_with(|| {
            let checks: CheckRows =
                row.checks.of_service("").filter(|_| self.selection.has_checks()).cloned().collect();
            Arc::new(NodeRow { node: row.node.clone(), services: OrdMap::new(), checks, index: row.index })
        });
        Some(Arc::make_mut(added))
    }

    /// Adds an instance with its node, unless either is hidden.
    fn add_instance(&mut self, Instance { row, service }: Instance<'_>) {
        if self.hides_service(service) {
            return;
        }
        let Some((name, known)) = self.whole.services.get_key_value(&key_of(&service.name)) else { return };
        let (node, id) = (key_of(&row.node.node), Arc::<str>::from(service.id.as_str()));
        let has_checks = self.selection.has_checks();
        let Some(added) = self.add_node(&node, row) else { return };
        added.services.insert(id.clone(), service.clone());
        if has_checks {
            row.checks.of_service(&id).for_each(|check| added.checks.insert(check.clone()));
        }
        let empty = || Arc::new(ServiceRow { instances: OrdMap::new(), ..ServiceRow::clone(known) });
        Arc::make_mut(self.part.services.entry(name.clone()).or_insert_with(empty))
            .instances
            .insert((node, id), ());
    }
}

/// The keys of the rows that these names and prefixes may match, found without visiting the other rows.
fn candidates<'a, V>(
    rows: &'a OrdMap<Key, V>,
    (names, prefixes): (Vec<&str>, Vec<&str>),
) -> BTreeSet<&'a Key> {
    let named = names.into_iter().filter_map(|name| rows.get_key_value(&key_of(name)));
    let under = prefixes.into_iter().flat_map(|prefix| {
        // Outside ASCII, the lower case of a letter can depend on the letters that follow it.
        let start = key_of(prefix.split(|letter: char| !letter.is_ascii()).next().unwrap_or_default());
        rows.range(start.clone()..).take_while(move |(key, _)| key.starts_with(&*start))
    });
    named.chain(under).map(|(key, _)| key).collect()
}
