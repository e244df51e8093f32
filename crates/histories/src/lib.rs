//! For tests: runs thousands of random histories with all kinds of faults. Each can be repeated from its seed.
//!
//! * [`chance`]: all random numbers of a history come from its seed.
//! * [`explore`]: runs histories on all cores, prints their seeds, and shortens a failing one.
//! * [`mutants`]: faults that are planted in the code, and that the histories must find.
//! * [`soak`]: upper bounds on wall-clock time, which only `make soak` checks.
//!
//! Environment variables: `CDSIM_SEED=123 cargo test --lib births` repeats one history of each kind.
//! `CDSIM_MINUTES=10` runs new ones for that time, and `CDSIM_PERCENT=10` a tenth of the usual number. `CDSIM_ALL=1`
//! continues after a failure and lists all failing seeds. `CDSIM_LOG=corediscover=debug` prints the agents' log
//! messages. `make simulate` runs all of them at full speed; a plain `cargo test`, which is not optimised, one in 50.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use std::io::Write as _;

pub mod chance;
pub mod explore;
pub mod mutants;
pub mod panics;
mod seeds;
mod shrink;
pub mod soak;

/// Prints to stderr even if `cargo test` captures output, so that the new seeds of every run are visible.
pub fn say(text: &str) {
    writeln!(std::io::stderr().lock(), "{text}").expect("a screen");
}
