//! Limits the amount of repeated data in a response.
//!
//! Consul's response format repeats data that the catalog stores only once: every check repeats the tags of
//! its service, and every instance repeats its node and the node's checks. The repeated bytes are summed
//! before anything is encoded or filtered. For example, a service with 20,000 tags and 1,000 checks takes
//! about 100 KB to register, but would put 20 million tags into one response.
//!
//! Data that appears only once is not counted, so a large catalog can always be listed.

use std::sync::Arc;

use super::LimitError;
use crate::cost::cost_of;
use crate::state::{Check, Instance, Node, NodeRow};

/// Maximum amount of repeated data in one response, as measured by [`cost_of`].
pub(super) const REPEATED_COST_MAX: usize = 64 << 20;
/// The cost of the field names and numbers of a node or check.
const ROW_COST: usize = 256;

/// A running total of the repeated data in one response. Each method fails as soon as the total exceeds the
/// limit.
#[derive(Debug, Default)]
pub struct Repeats<'a> {
    total: usize,
    /// The current run of consecutive rows that repeat the same node or service.
    current: Share<'a>,
    largest: Share<'a>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Share<'a> {
    node: &'a str,
    /// Empty if the node itself is repeated.
    service_id: &'a str,
    cost: usize,
}

impl<'a> Repeats<'a> {
    /// Adds checks, each with the tags of its service.
    pub fn checks(&mut self, checks: impl IntoIterator<Item = &'a Arc<Check>>) -> Result<(), LimitError> {
        checks
            .into_iter()
            .try_for_each(|check| self.add(&check.node, &check.service_id, check.service_tags.cost()))
    }

    /// Adds instances, each with its node, as in `catalog/service`.
    pub fn instances(&mut self, instances: impl IntoIterator<Item = Instance<'a>>) -> Result<(), LimitError> {
        self.nodes(instances, |row| node_cost(&row.node))
    }

    /// Adds instances, each with its node and that node's checks, but without its own checks.
    pub fn instances_with_node_checks(
        &mut self,
        instances: impl IntoIterator<Item = Instance<'a>>,
    ) -> Result<(), LimitError> {
        self.nodes(instances, |row| {
            node_cost(&row.node) + row.checks.of_service("").map(|check| check_cost(check)).sum::<usize>()
        })
    }

    /// Adds instances, each with its node and all checks, as in `health/service`.
    pub fn health(&mut self, instances: &[Instance<'a>]) -> Result<(), LimitError> {
        self.instances_with_node_checks(instances.iter().copied())?;
        instances.iter().try_for_each(|instance| {
            let (row, service) = (instance.row, instance.service);
            self.checks(row.checks.of_service(&service.id))
        })
    }

    /// Adds node-level checks that are repeated `times` times after their first appearance.
    pub fn node_checks(&mut self, checks: &'a [Arc<Check>], times: usize) -> Result<(), LimitError> {
        checks.iter().try_for_each(|check| self.add(&check.node, "", check_cost(check).saturating_mul(times)))
    }

    /// Adds the cost of a node for each of its instances except the first. The instances of a node must be
    /// adjacent.
    fn nodes(
        &mut self,
        instances: impl IntoIterator<Item = Instance<'a>>,
        cost: impl Fn(&NodeRow) -> usize,
    ) -> Result<(), LimitError> {
        let (mut previous, mut known_cost) = (None, None);
        for Instance { row, .. } in instances {
            if previous.replace(row).is_some_and(|previous| std::ptr::eq(previous, row)) {
                self.add(&row.node.node, "", *known_cost.get_or_insert_with(|| cost(row)))?;
            } else {
                known_cost = None;
            }
        }
        Ok(())
    }

    fn add(&mut self, node: &'a str, service_id: &'a str, cost: usize) -> Result<(), LimitError> {
        if cost == 0 {
            return Ok(());
        }
        if (self.current.node, self.current.service_id) != (node, service_id) {
            self.current = Share { node, service_id, cost: 0 };
        }
        self.current.cost = self.current.cost.saturating_add(cost);
        if self.current.cost > self.largest.cost {
            self.largest = self.current;
        }
        self.total = self.total.saturating_add(cost);
        if self.total <= REPEATED_COST_MAX {
            return Ok(());
        }
        let largest = match self.largest {
            Share { node, service_id: "", .. } => format!("node {node:?}"),
            Share { node, service_id, .. } => format!("service {service_id:?} on node {node:?}"),
        };
        Err(LimitError::Response { largest })
    }
}

fn node_cost(node: &Node) -> usize {
    let pairs = node.meta.iter().chain(&node.tagged_addresses).flatten();
    let strings = pairs.flat_map(|(key, value)| [key, value]).chain([&node.id, &node.node, &node.address]);
    ROW_COST + strings.map(|text| cost_of(text)).sum::<usize>()
}

fn check_cost(check: &Check) -> usize {
    let Check { node, check_id, name, notes, output, kind, interval, timeout, definition, .. } = check;
    let strings = [node, check_id, name, notes, output, kind, interval, timeout, definition];
    ROW_COST + strings.into_iter().map(|text| cost_of(text)).sum::<usize>()
}
