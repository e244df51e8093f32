//! Pauses a request between two of its steps, so that a test decides the outcome of a race.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::handle::{Local, LocalChange, LocalChangeError, LocalError, Maintenance};
use corediscover_catalog::state::{Check, Service, Status};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_local::local::LocalState;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Counts the steps of a request: its calls to the servers, and its changes to the agent's registrations.
#[derive(Default)]
pub(in crate::tests) struct Pause {
    /// How many steps pass before one is paused; `None` lets all of them pass.
    remaining: Mutex<Option<usize>>,
    reached: Notify,
    resumed: Notify,
}

impl Pause {
    pub(in crate::tests) async fn step(&self) {
        let is_due = {
            let mut remaining = self.remaining.lock();
            let before = *remaining;
            *remaining = before.and_then(|steps| steps.checked_sub(1));
            before == Some(0)
        };
        if is_due {
            self.reached.notify_one();
            self.resumed.notified().await;
        }
    }

    /// Runs `meanwhile` after `steps` steps of `request`. Its result is `None` if the request has no further step.
    pub(super) async fn interleave<R, M>(
        &self,
        steps: usize,
        request: impl Future<Output = R>,
        meanwhile: impl Future<Output = M>,
    ) -> (R, Option<M>) {
        *self.remaining.lock() = Some(steps);
        let mut request = Box::pin(request);
        tokio::select! {
            reply = &mut request => {
                *self.remaining.lock() = None;
                (reply, None)
            }
            () = self.reached.notified() => {
                let result = meanwhile.await;
                self.resumed.notify_one();
                (request.await, Some(result))
            }
        }
    }
}

/// The real local state, with a step before each change.
pub(super) struct PausedLocal {
    pub(super) state: Arc<LocalState>,
    pub(super) pause: Arc<Pause>,
}

const UNCHECKED: &str = "handlers must use `Local::apply`, which checks permissions";

#[async_trait]
impl Local for PausedLocal {
    fn services(&self) -> BTreeMap<String, Arc<Service>> {
        self.state.services()
    }

    fn checks(&self) -> BTreeMap<String, Arc<Check>> {
        self.state.checks()
    }

    async fn apply(&self, change: LocalChange, caller: &Caller, node: &str) -> Result<(), LocalChangeError> {
        self.pause.step().await;
        self.state.apply(change, caller, node).await
    }

    async fn register_service(&self, _: ServiceRegistration) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }

    async fn deregister_service(&self, _: &str) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }

    async fn register_check(&self, _: CheckRegistration) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }

    async fn deregister_check(&self, _: &str) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }

    async fn update_ttl(&self, _: &str, _: Status, _: &str) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }

    async fn maintain(&self, _: Maintenance) -> Result<(), LocalError> {
        panic!("{UNCHECKED}")
    }
}
