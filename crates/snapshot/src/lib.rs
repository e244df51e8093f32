//! Snapshot archives, and the conversion of Consul's stored data.
//!
//! [`snapshot_file`] reads and writes the archives of `snapshot save`. [`import`] converts Consul's snapshots and
//! agent files, and validates imported commands.
//!
//! This crate is pure: it uses no async code, I/O, clock, environment, random source or log. Time, randomness and
//! the order of events are passed in as values.

pub mod import;
pub mod snapshot_file;
