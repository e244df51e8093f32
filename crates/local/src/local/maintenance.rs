//! Preserves the maintenance mode of removed services. Maintenance ends only when it is explicitly disabled,
//! so it resumes when the service is registered again.

use corediscover_catalog::health::maintenance_id;

use super::state::State;
use super::store::CheckOrigin;

impl State {
    /// Remembers the maintenance mode of a service that is about to be removed.
    pub(super) fn suspend_maintenance(&mut self, service_id: &str) {
        let check = self.check(&maintenance_id(service_id));
        let origin = check.map(|check| check.origin.clone()).filter(|origin| !origin.is_registered());
        if let Some(origin) = origin {
            self.suspended.insert(service_id.to_owned(), origin);
        }
    }

    /// Restores the maintenance mode of a service that has returned.
    pub(super) fn resume_maintenance(&mut self, service_id: &str) {
        if let Some(CheckOrigin::Maintenance { reason, .. }) = self.suspended.remove(service_id) {
            self.put_maintenance(service_id, &reason);
        }
    }
}
