//! Anti-entropy as a pure function: compares what is registered at an agent with the catalog's rows of its node, and
//! returns the commands that remove the differences.
//!
//! An agent is authoritative for its own node and ignores all others. If both sides agree, there is no
//! command (invariant I7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::gossip_port::GOSSIP_PORT_CHECK;
use crate::state::{
    CONSUL_SERVICE, Check, Command, Deregistration, NodeRegistration, NodeRow, Registration, SERF_HEALTH,
    Service,
};

/// Maximum number of commands in one batch. It keeps a log entry far below the size limit of a proposal, even
/// when checks have long outputs.
pub const BATCH_COMMANDS_MAX: usize = 128;

/// The services and checks that are registered at an agent, by id.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Owned {
    /// Services, without `consul`.
    pub services: BTreeMap<String, Arc<Service>>,
    /// Checks, without `serfHealth`. A check of a service is here only if the service is, too.
    pub checks: BTreeMap<String, Arc<Check>>,
}

/// Which rows are compared.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// All rows of the node.
    All,
    /// Only rows that are known to have changed.
    Only {
        /// Service ids.
        services: &'a BTreeSet<String>,
        /// Check ids.
        checks: &'a BTreeSet<String>,
    },
}

/// The commands that make the catalog's `row` of the agent's own node agree with `owned`. The node itself comes
/// first.
///
/// * Missing and differing rows are registered, and rows that the agent does not own are removed. The
///   exceptions are the leader's rows (the `consul` service and the `serfHealth` check) and the `gossipPort`
///   check, which is maintained separately.
/// * Tags are compared like any other field, so the caller must first adopt the result of [`overridden_tags`].
/// * A check in `output_waits` is not written if only its output differs.
/// * If the catalog has a node with this name but another id, only the node is written, because the catalog
///   must accept the new id first.
pub fn plan(
    owned: &Owned,
    node: &NodeRegistration,
    row: Option<&NodeRow>,
    scope: Scope<'_>,
    output_waits: &BTreeSet<String>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if !row.is_some_and(|row| is_same_node(node, row)) {
        commands.push(Command::Register(Box::new(Registration {
            node: node.clone(),
            ..Registration::default()
        })));
    }
    if row.is_some_and(|row| !row.node.id.is_empty() && row.node.id != node.id) {
        return commands;
    }
    let differences = Differences { owned, node, row, output_waits };
    if let (Scope::Only { services, checks }, Some(row)) = (scope, row) {
        // A check cannot be registered before its service.
        let mut services: BTreeSet<&str> = services.iter().map(String::as_str).collect();
        for check in checks.iter().filter_map(|id| owned.checks.get(id)) {
            if !check.is_node_level() && !row.services.contains_key(check.service_id.as_str()) {
                services.insert(&check.service_id);
            }
        }
        let checks = checks.iter().map(String::as_str).collect();
        differences.add_to(&services, &checks, &mut commands);
    } else {
        let mut services: BTreeSet<&str> = owned.services.keys().map(String::as_str).collect();
        let mut checks: BTreeSet<&str> = owned.checks.keys().map(String::as_str).collect();
        if let Some(row) = row {
            services.extend(row.services.keys().map(|id| &**id));
            checks.extend(row.checks.iter().map(|check| check.check_id.as_str()));
        }
        differences.add_to(&services, &checks, &mut commands);
    }
    batches(commands)
}

/// The catalog's tags for services with `enable_tag_override`, where they differ from the agent's. As in
/// Consul, the last write takes precedence, so services in `registered` keep the tags of their new
/// registration.
pub fn overridden_tags(
    owned: &Owned,
    row: &NodeRow,
    registered: &BTreeSet<String>,
) -> Vec<(String, Vec<String>)> {
    let overridable = owned.services.values().filter(|service| service.enable_tag_override);
    overridable
        .filter(|service| !registered.contains(&service.id))
        .filter_map(|service| {
            let there = row.services.get(service.id.as_str())?;
            (there.tags != service.tags).then(|| (service.id.clone(), there.tags.clone()))
        })
        .collect()
}

/// Groups commands into as few log entries as [`BATCH_COMMANDS_MAX`] allows. Each check in a registration
/// counts as one command.
pub(super) fn batches(commands: Vec<Command>) -> Vec<Command> {
    if commands.len() <= 1 {
        return commands;
    }
    let (mut batches, mut batch, mut size) = (Vec::new(), Vec::new(), 0);
    for command in commands {
        let own_size = match &command {
            Command::Register(registration) => registration.checks.len().max(1),
            _ => 1,
        };
        if size > 0 && size + own_size > BATCH_COMMANDS_MAX {
            batches.push(Command::Batch(std::mem::take(&mut batch)));
            size = 0;
        }
        size += own_size;
        batch.push(command);
    }
    batches.push(Command::Batch(batch));
    batches
}

struct Differences<'a> {
    owned: &'a Owned,
    node: &'a NodeRegistration,
    row: Option<&'a NodeRow>,
    output_waits: &'a BTreeSet<String>,
}

impl Differences<'_> {
    fn add_to(&self, services: &BTreeSet<&str>, checks: &BTreeSet<&str>, commands: &mut Vec<Command>) {
        let mut checks_to_register: BTreeMap<&str, Vec<Check>> = BTreeMap::new();
        let mut new_services = BTreeSet::new();
        for id in services.iter().filter(|id| !self.has_service(id)) {
            new_services.insert(*id);
        }
        // A new service is registered together with all its checks, or it would be served before it is known to be
        // healthy.
        if !new_services.is_empty() {
            let is_of_new = |check: &&Arc<Check>| new_services.contains(check.service_id.as_str());
            for check in self.owned.checks.values().filter(is_of_new) {
                if !checks.contains(check.check_id.as_str()) {
                    checks_to_register.entry(&check.service_id).or_default().push(check.without_tags());
                }
            }
        }
        for check in checks.iter().filter_map(|id| self.owned.checks.get(*id)) {
            let has_home = check.is_node_level() || self.owned.services.contains_key(&check.service_id);
            if has_home && !self.has_check(check) {
                checks_to_register.entry(&check.service_id).or_default().push(check.without_tags());
            }
        }
        // When a check moves to another service, the catalog raises only the new service's index. That
        // behavior cannot be changed, because all releases must apply a command identically. Removing the
        // check first raises the old service's index too, which wakes its watchers and invalidates its cached
        // DNS answers.
        for check in checks_to_register.values().flatten().filter(|check| self.has_moved(check)) {
            commands.push(self.deregister(None, Some(&check.check_id)));
        }
        for id in services {
            match self.owned.services.get(*id) {
                Some(service) if !self.is_same_service(service) => {
                    let checks = checks_to_register.remove(*id).unwrap_or_default();
                    commands.push(self.register(Some(Service::clone(service)), checks));
                }
                None if *id != CONSUL_SERVICE && self.has_service(id) => {
                    commands.push(self.deregister(Some(id), None));
                }
                _ => {}
            }
        }
        for checks in checks_to_register.into_values() {
            let parts = checks.chunks(BATCH_COMMANDS_MAX);
            commands.extend(parts.map(|part| self.register(None, part.to_vec())));
        }
        for id in checks {
            let surplus = self.row.and_then(|row| row.checks.get(id)).filter(|check| {
                ![SERF_HEALTH, GOSSIP_PORT_CHECK].contains(&check.check_id.as_str())
                    && check.service_id != CONSUL_SERVICE
                    && !self.owned.checks.contains_key(*id)
                    && (check.is_node_level() || self.owned.services.contains_key(&check.service_id))
            });
            if surplus.is_some() {
                commands.push(self.deregister(None, Some(id)));
            }
        }
    }

    fn has_service(&self, id: &str) -> bool {
        self.row.is_some_and(|row| row.services.contains_key(id))
    }

    /// Whether the catalog has this check attached elsewhere: to the node itself, or to another service that
    /// still exists.
    fn has_moved(&self, check: &Check) -> bool {
        self.row.and_then(|row| row.checks.get(&check.check_id)).is_some_and(|there| {
            there.service_id != check.service_id
                && (there.is_node_level() || self.owned.services.contains_key(&there.service_id))
        })
    }

    fn is_same_service(&self, service: &Service) -> bool {
        let Some(there) = self.row.and_then(|row| row.services.get(service.id.as_str())) else {
            return false;
        };
        // Every field is named, so that a new field cannot be forgotten here.
        let Service {
            id,
            name,
            tags,
            address,
            tagged_addresses,
            meta,
            has_empty_meta,
            port,
            socket_path,
            weights,
            enable_tag_override,
            kind,
            mesh,
            create_index: _,
            modify_index: _,
        } = service;
        *id == there.id
            && *name == there.name
            && *tags == there.tags
            && *address == there.address
            && *tagged_addresses == there.tagged_addresses
            && *meta == there.meta
            && *has_empty_meta == there.has_empty_meta
            && *port == there.port
            && *socket_path == there.socket_path
            && *weights == there.weights
            && *enable_tag_override == there.enable_tag_override
            && *kind == there.kind
            && *mesh == there.mesh
    }

    /// Whether the catalog has this check. Node, service name and service tags are not compared, because the catalog
    /// fills them in.
    fn has_check(&self, check: &Check) -> bool {
        let Some(there) = self.row.and_then(|row| row.checks.get(&check.check_id)) else { return false };
        let Check {
            node: _,
            check_id,
            name,
            status,
            notes,
            output,
            service_id,
            service_name: _,
            service_tags: _,
            kind,
            interval,
            timeout,
            definition,
            create_index: _,
            modify_index: _,
        } = check;
        *check_id == there.check_id
            && *name == there.name
            && *status == there.status
            && *notes == there.notes
            && (*output == there.output || self.output_waits.contains(check_id))
            && *service_id == there.service_id
            && *kind == there.kind
            && *interval == there.interval
            && *timeout == there.timeout
            && *definition == there.definition
    }

    fn register(&self, service: Option<Service>, checks: Vec<Check>) -> Command {
        let node = self.node.clone();
        Command::Register(Box::new(Registration { node, skip_node_update: true, service, checks }))
    }

    fn deregister(&self, service_id: Option<&str>, check_id: Option<&str>) -> Command {
        Command::Deregister(Deregistration {
            node: self.node.node.clone(),
            service_id: service_id.map(str::to_owned),
            check_id: check_id.map(str::to_owned),
        })
    }
}

fn is_same_node(node: &NodeRegistration, row: &NodeRow) -> bool {
    let there = &row.node;
    let NodeRegistration { id, node, address, datacenter, tagged_addresses, meta } = node;
    *id == there.id
        && *node == there.node
        && *address == there.address
        && *datacenter == there.datacenter
        && *tagged_addresses == there.tagged_addresses
        && *meta == there.meta
}
