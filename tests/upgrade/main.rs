//! Rolling upgrade tests: a cluster under load is upgraded from release 0.5 to this one and rolled
//! back, one machine at a time.
//!
//! `COREDISCOVER_OLD` is the absolute path of the binary of release 0.5. The module `refusal` also needs that of
//! release 0.4 in `COREDISCOVER_OLDER`. `COREDISCOVER_PROGRAM` is the path of the binary under test, and defaults to
//! the one that Cargo built.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod load;
mod refusal;
mod requests;
mod rolling;
mod secure_cluster;
#[allow(dead_code, unused_imports, reason = "the other tests use the rest of it")]
#[path = "../it/support/mod.rs"]
mod support;
