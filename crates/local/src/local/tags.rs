//! The tags of local services, which all checks of a service share.

use std::sync::Arc;

use corediscover_catalog::state::SharedTags;

use super::state::State;

impl State {
    /// Replaces a service's tags with those from the catalog, without marking the service as changed.
    pub(super) fn adopt_tags(&mut self, service_id: &str, tags: &[String]) {
        if let Some(service) = self.owned.services.get_mut(service_id) {
            tags.clone_into(&mut Arc::make_mut(service).tags);
        }
        self.share_with_checks(service_id);
    }

    /// Copies a service's current name and tags to its checks.
    pub(super) fn share_with_checks(&mut self, service_id: &str) {
        let Some(service) = self.owned.services.get(service_id) else { return };
        let tags = SharedTags::from(service.tags.clone());
        for id in self.checks_by_service.members(service_id) {
            let Some(row) = self.owned.checks.get_mut(id).map(Arc::make_mut) else { continue };
            row.service_name.clone_from(&service.name);
            row.service_tags = tags.clone();
        }
        self.shared_tags.insert(service_id.to_owned(), tags);
    }
}
