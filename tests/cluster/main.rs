//! Clusters of whole machines: setting them up as a user does, and handling failures.
//!
//! Tests begin in the order of their names. Long ones should not be the last, when the processors have nothing else to do.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod by_ignition;
mod by_manual;
#[allow(dead_code, reason = "only `soak` uses it here")]
#[path = "../it/support/chance.rs"]
mod chance;
mod debian_13;
#[allow(dead_code, reason = "the other tests use the rest of it")]
#[path = "../it/support/docker.rs"]
mod docker;
mod doctor;
mod fleet;
mod growing;
#[path = "../it/support/ignition.rs"]
mod ignition;
mod machines;
mod over_ssh;
mod package;
mod reboots;
mod released;
mod shell;
#[allow(dead_code, reason = "the other tests use the rest of it")]
#[path = "../it/support/soak.rs"]
mod soak;
mod story;
mod vagrant;
mod wait;
