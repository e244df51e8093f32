//! Selects the seeds of a run: fixed and new ones, a single given one, or new ones for a number of minutes.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::time::{Duration, Instant};

/// Histories are some ten times slower without optimisation, so a plain `cargo test` runs a few of them.
const USUAL_PERCENT: u64 = if cfg!(debug_assertions) { 2 } else { 100 };

/// The seeds of one run of one kind of history.
pub(super) enum Seeds {
    /// A single seed.
    One(u64),
    /// The seeds from zero to `fixed`, then `fresh` new ones beginning at `base`.
    Counted { fixed: u64, base: u64, fresh: u64 },
    /// Seeds from `base` on, until this time.
    Until { base: u64, end: Instant },
}

impl Seeds {
    /// The selection from the environment. By default `count` seeds, of which one in `fresh_one_in` is new.
    pub(super) fn of_environment(count: u64, fresh_one_in: u64) -> Self {
        let number = |name: &str| {
            std::env::var(name)
                .ok()
                .map(|text| text.parse::<u64>().unwrap_or_else(|_| panic!("{name}={text} is no number")))
        };
        // Below 10^12, so that it is easy to type.
        let base = RandomState::new().build_hasher().finish() % 1_000_000_000_000;
        if let Some(seed) = number("CDSIM_SEED") {
            return Self::One(seed);
        }
        if let Some(minutes) = number("CDSIM_MINUTES") {
            return Self::Until { base, end: Instant::now() + Duration::from_mins(minutes) };
        }
        let count = (count * number("CDSIM_PERCENT").unwrap_or(USUAL_PERCENT)).div_ceil(100);
        let fresh = count / fresh_one_in;
        Self::Counted { fixed: count - fresh, base, fresh }
    }

    /// The seed of the history with this number, if the run has that many.
    pub(super) fn get(&self, number: u64) -> Option<u64> {
        match self {
            Self::One(seed) => (number == 0).then_some(*seed),
            Self::Counted { fixed, .. } if number < *fixed => Some(number),
            Self::Counted { fixed, base, fresh } => {
                (number - fixed < *fresh).then(|| base.wrapping_add(number - fixed))
            }
            Self::Until { base, end } => (Instant::now() < *end).then(|| base.wrapping_add(number)),
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::One(seed) => format!("seed {seed}"),
            Self::Counted { fixed, base, fresh } => {
                format!("{fixed} from seed 0 and {fresh} from seed {base}")
            }
            Self::Until { base, .. } => format!("from seed {base}"),
        }
    }
}
