//! JSON for `/v1/internal/ui`: summaries of services and nodes, with instance counts by health.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::state::{Catalog, Instance, NodeRow, ServiceRow, Status};

/// Instance and check counts for one service.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceSummary<'a> {
    name: &'a str,
    datacenter: &'a str,
    tags: BTreeSet<&'a str>,
    nodes: BTreeSet<&'a str>,
    instance_count: usize,
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    // Consul has no such fields. Its check counts do not show how many instances are healthy.
    instances_passing: usize,
    instances_warning: usize,
    instances_critical: usize,
}

impl<'a> ServiceSummary<'a> {
    /// Summarizes the service in `row`.
    pub fn of(catalog: &'a Catalog, row: &'a ServiceRow, datacenter: &'a str) -> Self {
        let (mut tags, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        let (mut checks, mut instances) = ([0; 3], [0; 3]);
        for instance in catalog.instances_of(row) {
            tags.extend(instance.service.tags.iter().map(String::as_str));
            nodes.insert(instance.node().node.as_str());
            for status in [Status::Passing, Status::Warning, Status::Critical] {
                checks[status as usize] += instance.row.checks.count_of_node(status);
            }
            for check in instance.row.checks.of_service(&instance.service.id) {
                checks[check.status as usize] += 1;
            }
            instances[instance.status() as usize] += 1;
        }
        let count = |counts: &[usize; 3], status: Status| counts[status as usize];
        Self {
            name: &row.name,
            datacenter,
            tags,
            nodes,
            instance_count: instances.iter().sum(),
            checks_passing: count(&checks, Status::Passing),
            checks_warning: count(&checks, Status::Warning),
            checks_critical: count(&checks, Status::Critical),
            instances_passing: count(&instances, Status::Passing),
            instances_warning: count(&instances, Status::Warning),
            instances_critical: count(&instances, Status::Critical),
        }
    }
}

/// Instance counts for one node. Consul has no such summary.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSummary<'a> {
    node: &'a str,
    address: &'a str,
    instance_count: usize,
    instances_passing: usize,
    instances_warning: usize,
    instances_critical: usize,
}

impl<'a> NodeSummary<'a> {
    /// Summarizes the node in `row`.
    pub fn of(row: &'a NodeRow) -> Self {
        let mut instances = [0; 3];
        for service in row.services.values() {
            instances[Instance { row, service }.status() as usize] += 1;
        }
        Self {
            node: &row.node.node,
            address: &row.node.address,
            instance_count: row.services.len(),
            instances_passing: instances[Status::Passing as usize],
            instances_warning: instances[Status::Warning as usize],
            instances_critical: instances[Status::Critical as usize],
        }
    }
}
