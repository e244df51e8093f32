//! Converts Consul's stored data into ours: the snapshots of its servers, and the data directory of an agent.

pub mod agent_files;
mod check;
mod nodes;
mod packed;
mod records;
mod report;
mod snapshot;
#[cfg(test)]
mod syntax_tests;
#[cfg(test)]
mod tests;
mod unknown;
mod values;

pub use self::check::{COMMANDS_MAX, REQUEST_BYTES_MAX, ROUTE, Rejection, apply, check};
pub use self::nodes::{MIRROR_OF, NodeRows};
pub use self::packed::{PackedError, VALUES_MAX, check_encoding};
pub use self::report::{LeftOut, Lock, RecordStats, Report};
pub(crate) use self::snapshot::HEADER_START;
pub use self::snapshot::{RecordError, convert};
