//! Selects a few rows of a table, so that their blocking query index does not need a hash of the whole table.

use std::sync::Arc;

use corediscover_catalog::acl::{Access, Permissions, Resource};
use corediscover_catalog::state::tables::config_entries::{ConfigEntries, needed_to_read};
use corediscover_catalog::state::tables::coordinates::Coordinates;
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;
use corediscover_catalog::state::tables::sessions::{Session, Sessions};
use corediscover_catalog::state::{Catalog, TableName};

/// The rows that a request names in its path.
#[derive(Debug, Hash)]
pub enum TableRows {
    Session { id: String },
    Sessions { node: String },
    PreparedQuery { id: String },
    ConfigEntry { kind: String, name: String },
    Coordinate { node: String },
}

impl TableRows {
    pub(super) fn table(&self) -> TableName {
        match self {
            Self::Session { .. } | Self::Sessions { .. } => TableName::Sessions,
            Self::PreparedQuery { .. } => TableName::PreparedQueries,
            Self::ConfigEntry { .. } => TableName::ConfigEntries,
            Self::Coordinate { .. } => TableName::Coordinates,
        }
    }

    /// Numbers that change whenever a row that `may` allows changes. The list is empty if there is no such row.
    pub(super) fn versions(&self, catalog: &Catalog, may: &Permissions) -> Vec<u64> {
        let reads = |resource: Resource<'_>| may.allows(resource, Access::Read);
        let of_session =
            |session: &Arc<Session>| reads(Resource::Session(&session.node)).then_some(session.modify_index);
        match self {
            Self::Session { id } => {
                catalog.table::<Sessions>().get(id).and_then(of_session).into_iter().collect()
            }
            Self::Sessions { node } => {
                catalog.table::<Sessions>().of_node(node).filter_map(of_session).collect()
            }
            Self::PreparedQuery { id } => {
                let query = catalog.table::<PreparedQueries>().get(id);
                let query = query.filter(|query| query.ruled_name().map(Resource::Query).is_none_or(reads));
                query.map(|query| query.modify_index).into_iter().collect()
            }
            Self::ConfigEntry { kind, name } => {
                let entry = catalog.table::<ConfigEntries>().get(kind, name);
                let entry = entry.filter(|_| needed_to_read(kind, name).is_none_or(reads));
                entry.map(|entry| entry.modify_index).into_iter().collect()
            }
            Self::Coordinate { node } => {
                let row = catalog.node(node).filter(|row| reads(Resource::Node(&row.node.node)));
                let Some(at) = row.and(catalog.table::<Coordinates>().of(node)) else { return Vec::new() };
                // A coordinate has no index of its own.
                at.vec.into_iter().chain([at.error, at.adjustment, at.height]).map(f64::to_bits).collect()
            }
        }
    }
}
