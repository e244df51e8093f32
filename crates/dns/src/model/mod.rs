//! DNS logic without I/O: computes the records that answer a question from the catalog, and encodes them.
//!
//! Sockets, recursors and caches are in `agent::dns`. Names and answers are compatible with Consul.

mod answer;
mod host_address;
mod large_service;
mod limit;
mod name;
mod policy;
mod prepared_query;
mod question;
mod record;
mod remote;
mod resolve;
mod reverse;
#[cfg(test)]
mod tests;
pub mod wire;

pub use self::answer::{Answer, Outside, Queries, Rcode, RecursorQuery, View, answer, is_healthy};
pub use self::host_address::is_host_address;
pub use self::large_service::{Candidates, LargeService};
pub use self::limit::{Transport, bytes_max, fit, records_needed};
pub use self::name::{Name, NameError};
pub use self::policy::{Policy, SoaPolicy};
pub use self::prepared_query::depends_on_client;
pub use self::question::{Network, Question, Target, Zones};
pub use self::record::{Record, RecordData, RecordType, Soa};
pub use self::remote::{answer_remote, datacenter_in};
pub use self::reverse::AddressIndex;
