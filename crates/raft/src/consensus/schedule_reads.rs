//! Serves the executors' reads: attachments only to their own machine, and the list of images from a cache.

use corediscover_agent_core::codec::RemoteError;
use corediscover_catalog::schedule::overview::{ScheduleQuery, ScheduleRows};
use corediscover_catalog::state::ServerQuery;
use corediscover_host::runtime::compute;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::state::ServerState;
use crate::rpc::Hello;

pub(super) fn schedule_query(query: &ServerQuery) -> Option<&ScheduleQuery> {
    match query {
        ServerQuery::Authorized(_, query) => schedule_query(query),
        ServerQuery::Schedule(query) => Some(query),
        _ => None,
    }
}

fn is_for_other_machine(query: &ServerQuery, caller: &str) -> bool {
    matches!(schedule_query(query), Some(ScheduleQuery::Attachments { node, .. }) if node != caller)
}

impl ServerState {
    /// Refuses a client's read of another machine's attachments. Servers are exempt, because they forward reads while
    /// their disk is full. A member chooses its own greeting, so this does not restrain a holder of the cluster key.
    pub(super) fn admit_read(&self, peer: &Hello, query: &ServerQuery) -> Result<(), RemoteError> {
        let is_server = || {
            self.raft.metrics().borrow_watched().membership_config.membership().get_node(&peer.node).is_some()
        };
        if is_for_other_machine(query, &peer.name) && !is_server() {
            return Err(RemoteError::Failed(
                "a member can read only the attachments of its own units".to_owned(),
            ));
        }
        Ok(())
    }

    pub(super) async fn wanted_images(&self) -> ScheduleRows {
        let mut cache = self.images.lock().await;
        let catalog = self.replica.snapshot();
        ScheduleRows::Images(compute(true, || cache.get(catalog.table())).await)
    }
}

#[cfg(test)]
mod tests {
    use super::{ScheduleQuery, ServerQuery, is_for_other_machine};

    #[test]
    fn attachments_are_bound_to_the_caller_with_and_without_a_token() {
        let plain =
            ServerQuery::Schedule(ScheduleQuery::Attachments { node: "a".into(), unit: "db.service".into() });
        for query in [plain.clone(), ServerQuery::Authorized(Vec::new(), Box::new(plain))] {
            assert_eq!(["a", "b"].map(|caller| is_for_other_machine(&query, caller)), [false, true]);
        }
    }
}
