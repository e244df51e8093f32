//! For tests: runs thousands of random histories with all kinds of faults. Each can be repeated from its seed.
//!
//! * [`chance`]: all random numbers of a history come from its seed.
//! * [`explore`]: runs histories on all cores, prints their seeds, and shortens a failing one.
//! * [`mutants`]: faults that are planted in the code, and that the histories must find.
//! * [`soak`]: upper bounds on wall-clock time, which only `make soak` checks.
//!
//! By default all seeds are fixed, so a commit always gets the same result. An optimised build (`make simulate`) runs
//! the full number of histories. An unoptimised build (`cargo test`, `make test`) runs the first 2 percent of them.
//!
//! | environment variable | effect |
//! |---|---|
//! | `CDSIM_SEED=123` | Runs only this seed: `CDSIM_SEED=123 cargo test --lib NAME`. A failure prints that command. |
//! | `CDSIM_MINUTES=10` | Runs fresh seeds for this many minutes, as `make soak` does. |
//! | `CDSIM_PERCENT=10` | Runs this percentage of the full number of histories. |
//! | `CDSIM_ALL=1` | Continues after a failure, and lists all failing seeds. |
//! | `CDSIM_SEARCH=300` | Tries this many other seeds, not 100, when a seed of [`explore::guards`] no longer shows its fault. |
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
    writeln!(std::io::stderr().lock(), "{text}").expect("a screen");
}
