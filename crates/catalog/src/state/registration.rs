//! Applies registrations and deregistrations to nodes, services and checks.
//!
//! The rules and error messages are those of Consul's `PUT /v1/catalog/register` and `…/deregister`. They
//! were checked against a running Consul 1.10.11; Consul 1.21 was only read, not run.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

use super::change::Changes;
use super::command::{CatalogError, Deregistration, NodeRegistration, Registration, Reply};
use super::rows::{Check, Node, Service, Status};
use super::{Catalog, CheckRows, Key, NodeRow, SERF_HEALTH, ServiceRow, SharedTags, key_of};

/// From this protocol version on, a check that moves raises the index of its former service, and a service
/// name follows the spelling of its instances.
///
/// These rules depend on the catalog's version and not on the command's, because older clients do not receive
/// commands of a later version and would miss the registration.
const PROTOCOL_WITH_MOVES: u32 = 4;

impl Catalog {
    pub(super) fn register(
        &mut self,
        registration: &Registration,
        changes: &mut Changes,
    ) -> Result<Reply, CatalogError> {
        let key = key_of(&registration.node.node);
        // Validate everything before making the first change.
        let exists = self.nodes.contains_key(&key);
        if !(registration.skip_node_update && exists) {
            self.check_node_name(&key, &registration.node)?;
        }
        self.check_services_of_checks(&key, registration)?;

        if !(registration.skip_node_update && exists) {
            self.put_node(&key, &registration.node, changes);
        }
        if let Some(service) = &registration.service {
            self.put_service(&key, service, changes)?;
        }
        // Raising the services' indexes and invalidating sessions each scan all of the node's services or
        // sessions, so both run once after the loop instead of once per check.
        let (mut node_check_changed, mut critical) = (false, Vec::new());
        let written = registration.checks.iter().try_for_each(|check| {
            let moved = self.moved_check(&key, check);
            if self.put_check(&key, check, changes)? {
                node_check_changed |= check.is_node_level();
                match moved {
                    Some(old) if old.is_node_level() => node_check_changed = true,
                    Some(old) => self.touch_service(key_of(&old.service_name), changes),
                    None => {}
                }
                critical.extend((check.status == Status::Critical).then_some(check.check_id.as_str()));
            }
            Ok(())
        });
        if node_check_changed {
            self.check_changed(&key, None, changes);
        }
        if !critical.is_empty() {
            self.end_sessions_of_checks(&key, &critical, changes);
        }
        written.map(|()| Reply::Done)
    }

    pub(super) fn deregister(&mut self, deregistration: &Deregistration, changes: &mut Changes) {
        let key = key_of(&deregistration.node);
        match (&deregistration.service_id, &deregistration.check_id) {
            (Some(service_id), _) => self.remove_service(&key, service_id, changes),
            (None, Some(check_id)) => self.remove_check(&key, check_id, changes),
            (None, None) => self.remove_node(&key, changes),
        }
    }

    /// Rejects a name that belongs to another node id, unless that agent's `serfHealth` is critical or missing.
    fn check_node_name(&self, key: &Key, wanted: &NodeRegistration) -> Result<(), CatalogError> {
        let Some(row) = self.nodes.get(key) else { return Ok(()) };
        let holder = &row.node;
        if wanted.id.is_empty() || holder.id.is_empty() || holder.id == wanted.id {
            return Ok(());
        }
        let alive = row.checks.get(SERF_HEALTH).is_some_and(|check| check.status != Status::Critical);
        if !alive {
            return Ok(());
        }
        Err(CatalogError::NodeNameReserved {
            id: wanted.id.clone(),
            name: wanted.node.clone(),
            holder: holder.id.clone(),
            address: holder.address.clone(),
        })
    }

    fn check_services_of_checks(&self, key: &Key, registration: &Registration) -> Result<(), CatalogError> {
        for check in registration.checks.iter().filter(|check| !check.is_node_level()) {
            let id = check.service_id.as_str();
            let comes = registration.service.as_ref().is_some_and(|service| service.id == id);
            let is_there = self.nodes.get(key).is_some_and(|row| row.services.contains_key(id));
            if !comes && !is_there {
                return Err(CatalogError::MissingService { node: registration.node.node.clone() });
            }
        }
        Ok(())
    }

    fn put_node(&mut self, key: &Key, wanted: &NodeRegistration, changes: &mut Changes) {
        // An agent that changed its name has kept its id, so the node with the old name is removed.
        let renamed = self.nodes_by_id.get(wanted.id.as_str()).filter(|other| *other != key).cloned();
        if let Some(old) = renamed {
            self.remove_node(&old, changes);
        }
        let index = self.index;
        let old = self.nodes.get(key).map(|row| row.node.clone());
        let id = match &old {
            Some(old) if wanted.id.is_empty() => old.id.clone(),
            _ => wanted.id.clone(),
        };
        let mut node = Node {
            id,
            node: wanted.node.clone(),
            address: wanted.address.clone(),
            datacenter: wanted.datacenter.clone(),
            tagged_addresses: wanted.tagged_addresses.clone(),
            meta: wanted.meta.clone(),
            create_index: index,
            modify_index: index,
        };
        if let Some(old) = &old {
            node.create_index = old.create_index;
            node.modify_index = old.modify_index;
            if node == **old {
                return;
            }
            node.modify_index = index;
        }
        let before = old.as_ref().map_or("", |old| old.id.as_str());
        if before != node.id {
            self.nodes_by_id.remove(before);
            self.nodes_by_id.insert(Arc::from(node.id.as_str()), key.clone());
        }
        let node = Arc::new(node);
        if let Some(row) = self.nodes.get_mut(key) {
            let row = Arc::make_mut(row);
            row.node = node;
            row.index = index;
        } else {
            let row = NodeRow { node, services: OrdMap::new(), checks: CheckRows::default(), index };
            self.nodes.insert(key.clone(), Arc::new(row));
        }
        self.indexes.nodes = index;
        changes.node_table = true;
        changes.nodes.insert(key.clone());
        self.touch_services_of(key, changes);
    }

    fn put_service(
        &mut self,
        key: &Key,
        wanted: &Service,
        changes: &mut Changes,
    ) -> Result<(), CatalogError> {
        let index = self.index;
        let row = Arc::make_mut(self.nodes.get_mut(key).ok_or(CatalogError::MissingNode)?);
        let mut service = Service { create_index: index, modify_index: index, ..wanted.clone() };
        let mut renamed_from = None;
        if let Some(old) = row.services.get(wanted.id.as_str()) {
            service.create_index = old.create_index;
            service.modify_index = old.modify_index;
            if service == **old {
                return Ok(());
            }
            service.modify_index = index;
            if key_of(&old.name) != key_of(&service.name) {
                renamed_from = Some(key_of(&old.name));
            }
        }
        let id: Arc<str> = Arc::from(service.id.as_str());
        let (name, tags) = (service.name.clone(), SharedTags::from(service.tags.clone()));
        row.services.insert(id.clone(), Arc::new(service));
        row.index = index;
        // All checks of a service have the same service name and tags, so comparing the first one is enough.
        let first = row.checks.of_service(&id).next();
        let are_stale = first.is_some_and(|check| check.service_name != name || check.service_tags != tags);
        let stale = row.checks.of_service(&id).take_while(|_| are_stale);
        let stale: Vec<Check> =
            stale.map(|check| Check { modify_index: index, ..Check::clone(check) }).collect();
        let check_changed = !stale.is_empty();
        for check in stale {
            row.checks.insert(Check { service_name: name.clone(), service_tags: tags.clone(), ..check });
        }
        if check_changed {
            self.indexes.checks = index;
            changes.check_table = true;
        }
        if let Some(old_name) = renamed_from {
            self.drop_instance(&old_name, key, &id, changes);
            self.respell(&old_name);
        }
        let service_key = key_of(&name);
        let entry = self.services.entry(service_key.clone()).or_insert_with(|| {
            Arc::new(ServiceRow { name: Arc::from(name.as_str()), instances: OrdMap::new(), index })
        });
        let entry = Arc::make_mut(entry);
        entry.instances.insert((key.clone(), id), ());
        entry.index = index;
        if *entry.name != *name {
            self.respell(&service_key);
        }
        self.indexes.services = index;
        changes.service_table = true;
        changes.services.insert(service_key);
        changes.nodes.insert(key.clone());
        Ok(())
    }

    /// Gives a service the spelling of its first instance, if no instance has the current spelling.
    fn respell(&mut self, service: &Key) {
        let Some(row) = self.services.get(service).filter(|_| self.protocol >= PROTOCOL_WITH_MOVES) else {
            return;
        };
        let spellings = || self.instances_of(row).map(|instance| instance.service.name.as_str());
        if spellings().any(|name| name == &*row.name) {
            return;
        }
        let Some(name) = spellings().next().map(Arc::from) else { return };
        let row = ServiceRow { name, ..ServiceRow::clone(row) };
        self.services.insert(service.clone(), Arc::new(row));
    }

    /// The stored check that `wanted` takes away from another service instance or from the node.
    fn moved_check(&self, key: &Key, wanted: &Check) -> Option<Arc<Check>> {
        let old = self.nodes.get(key)?.checks.get(&wanted.check_id)?;
        (self.protocol >= PROTOCOL_WITH_MOVES && old.service_id != wanted.service_id).then(|| old.clone())
    }

    /// Writes a check and returns whether it changed. The caller must record the change of a node-level
    /// check, and invalidate the sessions that depend on a critical check.
    fn put_check(&mut self, key: &Key, wanted: &Check, changes: &mut Changes) -> Result<bool, CatalogError> {
        let index = self.index;
        let row = Arc::make_mut(self.nodes.get_mut(key).ok_or(CatalogError::MissingNode)?);
        let mut check = Check { create_index: index, modify_index: index, ..wanted.clone() };
        check.node.clone_from(&row.node.node);
        if check.is_node_level() {
            check.service_name = String::new();
            check.service_tags = SharedTags::default();
        } else {
            let service = row
                .services
                .get(check.service_id.as_str())
                .ok_or_else(|| CatalogError::MissingService { node: check.node.clone() })?;
            check.service_name.clone_from(&service.name);
            check.service_tags = row.checks.tags_for(service);
        }
        if let Some(old) = row.checks.get(wanted.check_id.as_str()) {
            check.create_index = old.create_index;
            check.modify_index = old.modify_index;
            if check == **old {
                return Ok(false);
            }
            check.modify_index = index;
        }
        let service = (!check.is_node_level()).then(|| key_of(&check.service_name));
        row.checks.insert(check);
        if service.is_some() {
            self.check_changed(key, service, changes);
        }
        Ok(true)
    }

    fn check_changed(&mut self, key: &Key, service: Option<Key>, changes: &mut Changes) {
        self.indexes.checks = self.index;
        changes.check_table = true;
        match service {
            Some(service) => self.touch_service(service, changes),
            None => self.touch_services_of(key, changes),
        }
    }

    fn remove_check(&mut self, key: &Key, check_id: &str, changes: &mut Changes) {
        let Some(row) = self.nodes.get_mut(key) else { return };
        if row.checks.get(check_id).is_none() {
            return;
        }
        let Some(check) = Arc::make_mut(row).checks.remove(check_id) else { return };
        let service = (!check.is_node_level()).then(|| key_of(&check.service_name));
        self.check_changed(key, service, changes);
        self.end_sessions_of_checks(key, &[check_id], changes);
    }

    fn remove_service(&mut self, key: &Key, service_id: &str, changes: &mut Changes) {
        let index = self.index;
        let Some(row) = self.nodes.get_mut(key) else { return };
        if !row.services.contains_key(service_id) {
            return;
        }
        let row = Arc::make_mut(row);
        let Some(service) = row.services.remove(service_id) else { return };
        row.index = index;
        let checks: Vec<String> =
            row.checks.of_service(service_id).map(|check| check.check_id.clone()).collect();
        for check_id in &checks {
            row.checks.remove(check_id);
        }
        if !checks.is_empty() {
            self.indexes.checks = index;
            changes.check_table = true;
        }
        changes.nodes.insert(key.clone());
        let name = key_of(&service.name);
        self.drop_instance(&name, key, service_id, changes);
        self.respell(&name);
        let checks: Vec<&str> = checks.iter().map(String::as_str).collect();
        self.end_sessions_of_checks(key, &checks, changes);
    }

    fn remove_node(&mut self, key: &Key, changes: &mut Changes) {
        let index = self.index;
        let Some(row) = self.nodes.remove(key) else { return };
        self.nodes_by_id.remove(row.node.id.as_str());
        let mut names = BTreeSet::new();
        for service in row.services.values() {
            let name = key_of(&service.name);
            self.drop_instance(&name, key, &service.id, changes);
            names.insert(name);
        }
        for name in &names {
            self.respell(name);
        }
        if !row.checks.is_empty() {
            self.indexes.checks = index;
            changes.check_table = true;
        }
        self.indexes.nodes = index;
        changes.node_table = true;
        changes.nodes.insert(key.clone());
        self.end_sessions_of_node(key, changes);
        self.notify_tables_of_removed_node(key, changes);
    }

    fn drop_instance(&mut self, service: &Key, node: &Key, id: &str, changes: &mut Changes) {
        let index = self.index;
        if let Some(entry) = self.services.get_mut(service) {
            let entry = Arc::make_mut(entry);
            entry.instances.remove(&(node.clone(), Arc::from(id)));
            entry.index = index;
            if entry.instances.is_empty() {
                self.services.remove(service);
                self.indexes.service_extinction = index;
            }
        }
        self.indexes.services = index;
        changes.service_table = true;
        changes.services.insert(service.clone());
    }

    fn touch_service(&mut self, service: Key, changes: &mut Changes) {
        if let Some(entry) = self.services.get_mut(&service) {
            Arc::make_mut(entry).index = self.index;
        }
        changes.services.insert(service);
    }

    /// Raises the index of every service on the node, so that blocking queries on those services see a
    /// node-level change.
    fn touch_services_of(&mut self, key: &Key, changes: &mut Changes) {
        let Some(row) = self.nodes.get(key) else { return };
        let services: Vec<Key> = row.services.values().map(|service| key_of(&service.name)).collect();
        for service in services {
            self.touch_service(service, changes);
        }
    }
}
