//! Authorizes and applies the changes of API clients atomically.

use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::handle::{LocalChange, LocalChangeError, LocalError};
use corediscover_catalog::state::Status;
use parking_lot::MutexGuard;

use super::Shared;
use super::state::State;

impl Shared {
    /// Applies a change if `caller` may make it. The owner of a service or check changes only while both
    /// `registration_lock` and `state` are locked. A TTL update keeps `state` locked; for any other change, the calling
    /// thread must hold `registration_lock`.
    pub(super) fn apply(
        &self,
        change: LocalChange,
        caller: &Caller,
        node: &str,
    ) -> Result<(), LocalChangeError> {
        let mut state = self.state.lock();
        let owned = &state.owned;
        change.authorize(
            caller,
            node,
            |id| owned.services.get(id).cloned(),
            |id| owned.checks.get(id).cloned(),
        )?;
        Ok(match change {
            LocalChange::UpdateTtl { check_id, status, output } => {
                self.update_ttl(state, &check_id, status, &output)
            }
            LocalChange::RegisterService(service) => {
                MutexGuard::unlocked(&mut state, || self.register_service(*service))
            }
            LocalChange::DeregisterService(id) => {
                MutexGuard::unlocked(&mut state, || self.deregister_service(&id))
            }
            LocalChange::RegisterCheck(check) => {
                MutexGuard::unlocked(&mut state, || self.register_check(*check))
            }
            LocalChange::DeregisterCheck(id) => {
                MutexGuard::unlocked(&mut state, || self.deregister_check(&id))
            }
            LocalChange::Maintain(wanted) => MutexGuard::unlocked(&mut state, || self.maintain(&wanted)),
        }?)
    }

    pub(super) fn update_ttl(
        &self,
        mut state: MutexGuard<'_, State>,
        check_id: &str,
        status: Status,
        output: &str,
    ) -> Result<(), LocalError> {
        if state.check(check_id).is_none() {
            return Err(LocalError::UnknownCheck(check_id.to_owned()));
        }
        let had_expired =
            state.report_ttl(check_id, status, output, self.output_max, self.output_delay(), self.now());
        drop(state);
        self.wake(had_expired.ok_or_else(|| LocalError::NotTtl(check_id.to_owned()))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use corediscover_agent_core::acl::Caller;
    use corediscover_agent_core::handle::{Local as _, LocalChange, LocalChangeError};
    use corediscover_catalog::api::decode_service;
    use corediscover_catalog::state::NodeRegistration;
    use futures_util::FutureExt as _;
    use serde_json::json;

    use crate::local::{LocalState, Settings};

    #[tokio::test]
    async fn change_that_waits_for_a_registration_is_authorized_after_it() {
        let local = LocalState::open(Settings::new(NodeRegistration::default(), None)).unwrap();
        let caller = Caller::default();
        let mut removal = local.apply(LocalChange::DeregisterService("db".to_owned()), &caller, "n1");
        {
            let _lock = local.shared.registration_lock.lock();
            assert_eq!((&mut removal).now_or_never(), None);
            local.shared.register_service(decode_service(&json!({"Name": "db"})).unwrap()).unwrap();
        }
        assert!(matches!(removal.await, Err(LocalChangeError::Denied(_))));
        assert!(local.service("db").is_some());
    }
}
