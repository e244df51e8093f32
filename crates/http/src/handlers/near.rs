//! `?near=NODE`: sorts that node's rows first, then the others by their distance from it.

use corediscover_catalog::state::tables::coordinates::Coordinates;
use corediscover_catalog::state::tables::prepared_queries::NEAR_AGENT;

use crate::api::Api;
use crate::message::request::Request;

impl Api {
    /// Sorts rows by `?near=`, where `_agent` is this agent's node. Rows keep their order without `?near=`,
    /// and when distances are equal or unknown.
    pub(super) fn nearest_first<T>(
        &self,
        request: &Request,
        rows: impl Iterator<Item = T>,
        node_of: impl Fn(&T) -> &str,
    ) -> impl Iterator<Item = T> {
        let origin = match request.query.text("near") {
            "" => None,
            NEAR_AGENT => Some(self.agent.identity.node_name.as_str()),
            name => Some(name),
        };
        let (sorted, unsorted) = match origin {
            Some(origin) => {
                let catalog = self.agent.replica.load();
                let coordinates = catalog.table::<Coordinates>();
                (coordinates.nearest_first(rows.collect(), origin, node_of), None)
            }
            None => (Vec::new(), Some(rows)),
        };
        sorted.into_iter().chain(unsorted.into_iter().flatten())
    }
}
