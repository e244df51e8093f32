//! Copies a running Consul cluster into ours, and keeps names resolving on both sides while machines move.
//!
//! [`model`] is pure. It has the three-way merge of stored data (`plan.rs`), and computes the copies of each
//! cluster's machines in the other one (`mirror.rs`). The other modules read both clusters and apply the results.
//!
//! # Design decisions
//!
//! - Stored data is read as a snapshot, because Consul's listings are not consistent with each other, and ACLs
//!   filter them silently.
//! - Only an operator can distinguish a move from a failure, so holding a machine's services ([`hold`]) is an
//!   explicit step.
//! - If an item that was copied is later left out, its copy is deleted. Copies of policies, roles and the
//!   anonymous token stay instead, and the run exits with status 1.
//! - A token whose secret already exists in the new cluster, such as `initial_management`, keeps the accessor
//!   id that it has there.

mod cluster;
mod copy;
mod dns;
mod follow;
mod losses;
mod mirroring;
pub mod model;
mod state_file;

pub use self::cluster::Cluster;
pub use self::copy::{Comparison, Migration};
pub use self::dns::DnsServer;
pub use self::follow::follow;
pub use self::mirroring::{hold, remove_copies};
pub use self::state_file::StateFile;
