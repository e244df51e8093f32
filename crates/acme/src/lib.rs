//! Orders and renews certificates from an ACME CA (RFC 8555), with HTTP-01 challenges. Only the leader runs this code.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | decides which names have rows, when to order, and how long to back off |
//! | `transport` | sends the requests of `instant-acme` through our own HTTP client |
//! | `authority` | manages the account, runs one order, and reads renewal information (RFC 9773) |
//! | `probe` | checks whether a name leads to a proxy |
//! | `cluster` | declares the access to the replicated table |
//! | `job` | takes one step for one name, and records the result |
//! | `manager` | maintains the account, and starts the jobs that are due |
//!
//! # A certificate
//!
//! A route appears → the leader adds a row → proxies respond to challenges for the name → `probe` → the order is
//! recorded in the log, and then its token → the CA validates and signs → the certificate is stored in the log → proxies load it.
//!
//! # Design decisions
//!
//! - A challenge's response is its token and the thumbprint of the account's key. The account's key therefore stays on the
//!   servers. The token goes through the log, so that proxies can pass other tokens to a service with its own ACME client.
//! - Each name has its own certificate, so a name that fails validation affects no other.
//! - An order counts as failed before it begins. The rate limits therefore hold even if leaders crash repeatedly.
//! - The probe never prevents an order, because many networks cannot reach their own public address. It explains
//!   failures, and ends the backoff as soon as the operator has corrected the name's DNS record.

mod authority;
mod cluster;
mod job;
mod manager;
pub mod model;
mod probe;
mod transport;

pub use self::cluster::Cluster;
pub use self::manager::run;
