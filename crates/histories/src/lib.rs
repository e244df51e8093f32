//! A test harness that executes thousands of randomised simulation runs with faults.
//!
//! Only tests use this crate. Each run can be replayed from its seed.
//!
//! * [`chance`]: the seeded RNG that supplies all randomness of a run.
//! * [`explore`]: executes runs on all cores, prints their seeds, and shrinks a failing run.
//! * [`mutants`]: faults that are injected into the code, and that the simulations must detect.
//! * [`soak`]: upper bounds on wall-clock time, which only `make soak` checks.
//!
//! By default all seeds are fixed, so a commit always gets the same result. An optimised build
//! (`make simulate`) executes all runs. An unoptimised build (`cargo test`, `make test`) executes one in a
//! thousand, but at least two. `make test-all` executes 2 percent.
//!
//! | environment variable | effect |
//! |---|---|
//! | `CDSIM_SEED=123` | Runs only this seed: `CDSIM_SEED=123 cargo test --lib NAME`. A failure prints that command. |
//! | `CDSIM_MINUTES=10` | Runs fresh seeds for this many minutes, as `make soak` does. |
//! | `CDSIM_PERCENT=10` | Executes this percentage of all runs. |
//! | `CDSIM_ALL=1` | Continues after a failure, and lists all failing seeds. |
//! | `CDSIM_SEARCH=300` | Tries this many other seeds (default 100) when a seed of [`explore::guards`] misses its fault. |
//! | `CDSIM_LOG=corediscover=debug` | Prints the agents' log messages. |

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use std::io::Write as _;

pub mod chance;
pub mod explore;
pub mod mutants;
pub mod panics;
mod seeds;
mod shrink;
pub mod soak;

/// Prints to stderr even if `cargo test` captures output, so that the seeds of every run are visible.
pub fn say(text: &str) {
    writeln!(std::io::stderr().lock(), "{text}").expect("stderr is writable");
}
