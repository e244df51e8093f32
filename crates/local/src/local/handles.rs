//! The interfaces through which the HTTP API and the check runner use the local state.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_agent_core::handle::{
    Local, LocalChange, LocalChangeError, LocalError, Maintenance, ProbeBoard, ProbeOrders,
};
use corediscover_catalog::state::{Check, Service, Status};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::LocalState;

#[async_trait]
impl Local for LocalState {
    fn services(&self) -> BTreeMap<String, Arc<Service>> {
        self.shared.state.lock().owned.services.clone()
    }

    fn checks(&self) -> BTreeMap<String, Arc<Check>> {
        self.shared.state.lock().owned.checks.clone()
    }

    fn service(&self, service_id: &str) -> Option<Arc<Service>> {
        self.shared.state.lock().owned.services.get(service_id).cloned()
    }

    fn services_named(&self, name: &str) -> Vec<Arc<Service>> {
        let state = self.shared.state.lock();
        state.services_by_name.members(name).filter_map(|id| state.owned.services.get(id)).cloned().collect()
    }

    fn check(&self, check_id: &str) -> Option<Arc<Check>> {
        self.shared.state.lock().owned.checks.get(check_id).cloned()
    }

    fn checks_of(&self, service_id: &str) -> Vec<Arc<Check>> {
        self.shared.state.lock().check_rows_of(service_id).cloned().collect()
    }

    fn is_sync_pending(&self) -> bool {
        let state = self.shared.state.lock();
        state.is_syncing || !state.dirty.is_empty()
    }

    async fn apply(&self, change: LocalChange, caller: &Caller, node: &str) -> Result<(), LocalChangeError> {
        // TTL updates are frequent and write no file, so they do not wait for registrations.
        if matches!(change, LocalChange::UpdateTtl { .. }) {
            return self.shared.apply(change, caller, node);
        }
        let (caller, node) = (caller.clone(), node.to_owned());
        self.run_to_completion(move |shared| shared.apply(change, &caller, &node)).await
    }

    async fn register_service(&self, registration: ServiceRegistration) -> Result<(), LocalError> {
        self.run_to_completion(move |shared| shared.register_service(registration)).await
    }

    async fn deregister_service(&self, service_id: &str) -> Result<(), LocalError> {
        let service_id = service_id.to_owned();
        self.run_to_completion(move |shared| shared.deregister_service(&service_id)).await
    }

    async fn register_check(&self, registration: CheckRegistration) -> Result<(), LocalError> {
        self.run_to_completion(move |shared| shared.register_check(registration)).await
    }

    async fn deregister_check(&self, check_id: &str) -> Result<(), LocalError> {
        let check_id = check_id.to_owned();
        self.run_to_completion(move |shared| shared.deregister_check(&check_id)).await
    }

    async fn update_ttl(&self, check_id: &str, status: Status, output: &str) -> Result<(), LocalError> {
        self.shared.update_ttl(self.shared.state.lock(), check_id, status, output)
    }

    async fn maintain(&self, maintenance: Maintenance) -> Result<(), LocalError> {
        self.run_to_completion(move |shared| shared.maintain(&maintenance)).await
    }
}

impl ProbeBoard for LocalState {
    fn orders(&self) -> watch::Receiver<ProbeOrders> {
        self.shared.orders.subscribe()
    }

    fn output_max(&self) -> usize {
        self.shared.output_max
    }

    fn caller<'a>(&'a self, check_id: &'a str) -> BoxFuture<'a, Result<Caller, Denied>> {
        Box::pin(self.shared.caller_of_check(check_id))
    }

    fn report(&self, check_id: &str, generation: u64, status: Status, output: &str) {
        let shared = &self.shared;
        let (delay, now) = (shared.output_delay(), shared.now());
        {
            let mut state = shared.state.lock();
            if state.check(check_id).is_none_or(|check| check.generation != generation) {
                return;
            }
            state.update(check_id, status, output.to_owned(), delay, now);
        }
        // No need to wake the timers: a deferred output is due in minutes, and they check the next deadline every
        // few seconds.
        shared.wake(false);
    }
}
