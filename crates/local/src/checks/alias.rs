//! Alias checks that refer to another node. Their status is read from the agent's catalog replica, with the
//! permissions of the check's token.

use std::time::Duration;

use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_agent_core::handle::Topic;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::health::alias_result;
use corediscover_catalog::state::{Catalog, NodeRow, Status, key_of};
use corediscover_host::timers::ticks;

use super::{CheckResult, Probe};

/// Interval at which the check's token is resolved again while the catalog does not change.
const TOKEN_INTERVAL: Duration = Duration::from_millis(1024);

/// Reports the health of a service (or of the node, if `service` is empty), and then every change to it.
pub(super) async fn follow(probe: &Probe, node: &str, service: &str) -> ! {
    let replica = &probe.tools.replica;
    let mut checks = replica.watch(Topic::Checks);
    let mut services = replica.watch(Topic::Node(key_of(node)));
    let mut timer = ticks(TOKEN_INTERVAL);
    loop {
        let found = match probe.board.caller(&probe.id).await {
            Ok(caller) => find(&replica.snapshot(), &caller, node, service),
            // The check keeps its status while no server is reachable.
            Err(Denied::NoServer | Denied::PolicyUnknown) => None,
            Err(denied) => {
                Some((Status::Critical, format!("The token of this alias check is invalid: {denied}")))
            }
        };
        if let Some(found) = found {
            probe.report(found);
        }
        tokio::select! {
            () = checks.changed() => {}
            () = services.changed() => {}
            _ = timer.tick() => {}
        }
    }
}

/// Returns `None` while the replica of a new agent is still empty.
fn find(catalog: &Catalog, caller: &Caller, node: &str, service: &str) -> Option<CheckResult> {
    if catalog.index() == 0 {
        return None;
    }
    let Some(row) = catalog.node(node).filter(|row| is_visible(row, caller, service)) else {
        // A hidden target and a missing target must have the same result.
        let (status, mut output) = alias_result(node, service, false, None);
        if caller.is_restricted() {
            output.push_str(", or the token of this alias check may not read it");
        }
        return Some((status, output));
    };
    Some(alias_result(node, service, true, row.checks.of_service("").chain(row.checks.of_service(service))))
}

/// Whether the caller may read the node and, unless `service_id` is empty, an instance with that id on it.
fn is_visible(row: &NodeRow, caller: &Caller, service_id: &str) -> bool {
    let may_read = |resource| caller.allows(resource, Access::Read);
    may_read(Resource::Node(&row.node.node))
        && (service_id.is_empty()
            || row.services.get(service_id).is_some_and(|service| may_read(Resource::Service(&service.name))))
}
