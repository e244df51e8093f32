//! The catalog rows that one datacenter sends to another, for DNS and for the failover of prepared queries.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::translate::WAN_TAGS;
use crate::state::{Check, Instance, Node, NodeRow, Service};

/// The result of a lookup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteRows {
    /// The datacenter that has the rows. After a failover, it differs from the requested one.
    pub datacenter: String,
    /// The DNS TTL of the prepared query that selected the rows, as a Go duration.
    pub ttl: String,
    pub rows: Vec<RemoteRow>,
}

/// A node, or one instance with its node and checks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RemoteRow {
    node: Arc<Node>,
    service: Option<Arc<Service>>,
    checks: Vec<Arc<Check>>,
}

impl RemoteRow {
    pub fn of_node(row: &NodeRow) -> Self {
        Self { node: row.node.clone(), service: None, checks: Vec::new() }
    }

    pub fn with_checks(instance: &Instance<'_>) -> Self {
        Self {
            service: Some(instance.service.clone()),
            checks: instance.checks().cloned().collect(),
            ..Self::of_node(instance.row)
        }
    }

    /// Replaces the checks with their worst status, so that a change of their output causes no traffic.
    pub fn with_status(instance: &Instance<'_>) -> Self {
        let checks = vec![Arc::new(Check { status: instance.status(), ..Check::default() })];
        Self { service: Some(instance.service.clone()), checks, ..Self::of_node(instance.row) }
    }

    fn use_wan_addresses(&mut self) {
        let tagged =
            |tag: &&str| self.node.tagged_addresses.as_ref()?.get(*tag).filter(|address| !address.is_empty());
        if let Some(address) = WAN_TAGS.iter().find_map(tagged).cloned() {
            Arc::make_mut(&mut self.node).address = address;
        }
        if let Some(service) = self.service.as_mut().map(Arc::make_mut)
            && let Some(wan) = WAN_TAGS.iter().find_map(|tag| service.tagged_addresses.get(*tag))
        {
            if !wan.address.is_empty() {
                service.address.clone_from(&wan.address);
            }
            if wan.port != 0 {
                service.port = wan.port;
            }
        }
    }

    /// Converts to a catalog row with at most one service. `translates` is `translate_wan_addrs`.
    pub fn into_node_row(mut self, translates: bool) -> NodeRow {
        if translates {
            self.use_wan_addresses();
        }
        NodeRow {
            index: self.node.modify_index,
            node: self.node,
            services: self
                .service
                .into_iter()
                .map(|service| (Arc::<str>::from(&*service.id), service))
                .collect(),
            checks: self.checks.into_iter().collect(),
        }
    }
}
