//! Selects the seeds to run: fixed ones, a single given one, or fresh ones for a number of minutes.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::time::{Duration, Instant};

/// Runs are about ten times slower without optimisation, so a plain `cargo test` executes only one in this many.
const UNOPTIMISED_DIVISOR: u64 = 1_000;
const UNOPTIMISED_RUNS_MIN: u64 = 2;

/// The seeds to run for one simulation.
pub(super) enum Seeds {
    /// A single seed.
    One(u64),
    /// This many seeds, beginning at zero.
    Fixed(u64),
    /// Seeds from `base` on, until this time.
    Until { base: u64, end: Instant },
}

/// The value of an environment variable, which must be a number if it is set.
pub(super) fn number_in(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

impl Seeds {
    /// Reads the selection from the environment. The default is all or some of the seeds `0..count`.
    pub(super) fn of_environment(count: u64) -> Self {
        if let Some(seed) = number_in("CDSIM_SEED") {
            return Self::One(seed);
        }
        if let Some(minutes) = number_in("CDSIM_MINUTES") {
            // Below 10^12, so that it is easy to type.
            let base = RandomState::new().build_hasher().finish() % 1_000_000_000_000;
            return Self::Until { base, end: Instant::now() + Duration::from_mins(minutes) };
        }
        Self::Fixed(match number_in("CDSIM_PERCENT") {
            Some(percent) => (count * percent).div_ceil(100),
            None if cfg!(debug_assertions) => (count / UNOPTIMISED_DIVISOR).max(UNOPTIMISED_RUNS_MIN),
            None => count,
        })
    }

    /// The seed of the run with this number, or `None` if there are no more runs.
    pub(super) fn get(&self, number: u64) -> Option<u64> {
        match self {
            Self::One(seed) => (number == 0).then_some(*seed),
            Self::Fixed(count) => (number < *count).then_some(number),
            Self::Until { base, end } => (Instant::now() < *end).then(|| base.wrapping_add(number)),
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::One(seed) => format!("seed {seed}"),
            Self::Fixed(count) => format!("{count} seeds from 0"),
            Self::Until { base, .. } => format!("seeds from {base}"),
        }
    }
}
