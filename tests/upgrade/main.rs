//! Rolling upgrade tests: a cluster under load is upgraded from an earlier release to this one and rolled
//! back, one machine at a time.
//!
//! `COREDISCOVER_OLD` is the absolute path of the earlier release's binary. `COREDISCOVER_PROGRAM` is the
//! path of the binary under test, and defaults to the one that Cargo built.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acls;
mod cluster;
mod load;
mod new_feature;
mod requests;
mod rolling;
mod secure_cluster;
#[allow(dead_code, unused_imports, reason = "the other tests use the rest of it")]
#[path = "../it/support/mod.rs"]
mod support;
