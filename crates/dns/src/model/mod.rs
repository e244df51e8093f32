//! DNS logic without I/O: computes the records that answer a question from the catalog.
//!
//! Names and answers are compatible with Consul. The wire format is in [`corediscover_base::dns`].

mod answer;
mod host_address;
mod large_service;
mod limit;
mod policy;
mod prepared_query;
mod question;
mod remote;
mod resolve;
mod reverse;
mod scope;
#[cfg(test)]
mod tests;

pub use self::answer::{Queries, View, answer, is_healthy};
pub use self::host_address::is_host_address;
pub use self::large_service::{Candidates, LargeService};
pub use self::limit::{Transport, bytes_max, fit, records_needed};
pub use self::policy::{Policy, SoaPolicy};
pub use self::prepared_query::depends_on_client;
pub use self::question::{Network, Question, Target, Zones};
pub use self::remote::{answer_remote, datacenter_in};
pub use self::reverse::AddressIndex;
pub(crate) use self::scope::tagged_endpoint;
