//! A rolling upgrade: the machines of a cluster go from an earlier release to this one and back, one by one, while the
//! cluster is used.
//!
//! `COREDISCOVER_OLD` is the absolute path of the earlier release's program, `COREDISCOVER_PROGRAM` that of the program under
//! test; without the latter it is the one that Cargo has built.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acls;
mod cluster;
mod load;
mod new_feature;
mod requests;
mod rolling;
#[allow(dead_code, unused_imports, reason = "the other tests use the rest of it")]
#[path = "../it/support/mod.rs"]
mod support;
