//! The data sets and their operations, in the notation of [`super::operation`]. A new route gets a row in each data set
//! that its cost could depend on.

mod acl;
mod administration;
mod catalog;
mod definitions;
mod kv;
mod local;
#[cfg(test)]
mod tests;

pub(super) use self::acl::{NEW_READ_ALL_TOKEN, NEW_RESTRICTED_TOKEN};
pub(super) use self::catalog::INSTANCES;
use super::operation::DataSet;

pub(super) const ALL: &[DataSet] = &[
    kv::KEYS,
    kv::TOMBSTONES,
    kv::SESSIONS,
    catalog::INSTANCES,
    catalog::SERVICES,
    catalog::COORDINATES,
    catalog::REPLICA,
    administration::INSTANCES,
    local::SERVICES,
    definitions::QUERIES,
    definitions::CONFIG_ENTRIES,
    definitions::UNITS,
    acl::TOKENS,
    acl::AUTH_METHODS,
];

const DEFAULTS: DataSet = DataSet {
    name: "",
    size: 1000,
    at_client: false,
    fill: &[],
    fixed: &[],
    change: &[],
    reads: &[],
    others: &[],
};
