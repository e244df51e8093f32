//! Raft consensus among the servers, the replication of the catalog to clients, and RPC between agents.
//!
//! | module | contents |
//! |---|---|
//! | [`consensus`] | openraft with our own log storage (`log/`), snapshots, write forwarding, read index, and the replication stream for clients |
//! | [`replica`] | the client side of that stream |
//! | [`rpc`] | framed TCP on port 8300, which rejects other clusters. `handshake.rs` upgrades to TLS if agents have a key or certificates, and `encryption.rs` defines which credentials are required |
//!
//! This crate routes operator commands to the leader, but does not execute them. The agent supplies their handler.
//!
//! # Reads that are not stale
//!
//! `Consensus::barrier(mode)` fetches the leader's read index, with one request for all waiting reads, and then the
//! read is served locally. The leader skips the quorum check while its lease is valid and its whole log is applied
//! (`consensus/lease.rs`).
//!
//! # Design decisions
//!
//! - openraft is pinned to one version, because its types are part of our messages and files, and our timeouts depend
//!   on its timers. `consensus/wire.rs` has the messages whose encoding differs from that of its types.
//! - The log storage is our own. It uses preallocated segments, and one write and one fdatasync for each batch of
//!   entries.
//! - A restarted voter neither votes nor stands for one lease period. Otherwise lease-based reads could miss writes.
//! - The feature `testing` adds the hooks and injected faults of the agent's simulations. They must have no effect
//!   outside a simulation, because Cargo also enables the feature in the binary that integration tests run.

pub mod consensus;
pub mod replica;
pub mod rpc;
