//! End-to-end tests that set up clusters of simulated machines as a user would, and inject failures.
//!
//! Tests start in alphabetical order. Long tests should not sort last, or they run alone while the other CPUs
//! are idle.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acls;
mod blank;
mod by_ignition;
mod by_manual;
mod by_vagrant;
#[path = "../it/support/compose.rs"]
mod compose;
mod debian_13;
mod deployments;
#[allow(dead_code, reason = "the other tests use the rest of it")]
#[path = "../it/support/docker.rs"]
mod docker;
mod doctor;
mod election;
mod fleet;
mod growing;
mod host;
#[path = "../it/support/ignition.rs"]
mod ignition;
mod machines;
#[path = "../it/manual.rs"]
mod manual;
mod matrix;
mod network;
mod operator;
mod over_ssh;
mod package;
#[path = "../it/support/pebble.rs"]
mod pebble;
#[allow(dead_code, reason = "only `soak` uses it here")]
#[path = "../it/support/random.rs"]
mod random;
mod reboots;
mod released;
mod shell;
#[allow(dead_code, reason = "the other tests use the rest of it")]
#[path = "../it/support/soak.rs"]
mod soak;
mod story;
mod wait;
