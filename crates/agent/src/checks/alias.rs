//! Alias checks that refer to another node. Their status is read from the agent's catalog replica.

use std::convert::Infallible;
use std::sync::Arc;

use corediscover_model::catalog::{Catalog, key_of};
use corediscover_model::health::alias_result;

use super::CheckResult;
use crate::handle::{Replica, Topic};

/// Reports the health of a service (or of the node, if `service` is empty), and then every change to it.
pub(super) async fn follow(
    replica: &Arc<Replica>,
    node: &str,
    service: &str,
    tell: impl Fn(CheckResult),
) -> Infallible {
    let mut checks = replica.watch(Topic::Checks);
    let mut services = replica.watch(Topic::Node(key_of(node)));
    loop {
        let found = find(&replica.snapshot(), node, service);
        if let Some(found) = found {
            tell(found);
        }
        tokio::select! {
            () = checks.changed() => {}
            () = services.changed() => {}
        }
    }
}

/// Returns `None` while the replica of a new agent is still empty.
fn find(catalog: &Catalog, node: &str, service: &str) -> Option<CheckResult> {
    if catalog.index() == 0 {
        return None;
    }
    let Some(row) = catalog.node(node) else {
        return Some(alias_result(node, service, false, std::iter::empty()));
    };
    let exists = service.is_empty() || row.services.contains_key(service);
    let of_service = row.checks.iter().filter(|check| !check.is_node_level() && check.service_id == service);
    Some(alias_result(node, service, exists, row.checks.of_service("").chain(of_service)))
}
