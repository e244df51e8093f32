//! A seeded random number generator. The seed is printed so that a run can be reproduced.

use std::io::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The seed outside `make soak`. It is not 1, because some tests also run with that seed.
const FIXED_SEED: u64 = 2;

/// A new seed under `make soak`, and otherwise a fixed one. The environment variable `COREDISCOVER_SEED` overrides both.
/// The seed is printed.
pub(crate) fn fresh_seed() -> u64 {
    let seed = match std::env::var("COREDISCOVER_SEED") {
        Ok(text) => text.parse().expect("COREDISCOVER_SEED is a number"),
        Err(_) if !super::soak::is_on() => FIXED_SEED,
        // Microseconds are precise enough to differ, and short enough to type.
        Err(_) => u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap(),
    };
    print_seed(seed);
    seed
}

/// Prints the seed, bypassing the output capture of `cargo test`, so that it is visible even for interrupted
/// runs.
pub(crate) fn print_seed(seed: u64) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a thread");
    writeln!(std::io::stderr().lock(), "{test}: COREDISCOVER_SEED={seed}").expect("stderr is writable");
}

/// Duration of soak runs, set by `make soak MINUTES=…`. `None` means that tests run their short versions.
pub(crate) fn soak() -> Option<Duration> {
    let text = std::env::var("COREDISCOVER_SOAK_MINUTES").ok()?;
    let minutes: f64 = text.parse().expect("COREDISCOVER_SOAK_MINUTES is a number of minutes");
    Some(Duration::from_secs_f64(minutes * 60.0))
}

/// A `SplitMix64` random number generator (Steele, Lea, Flood 2014).
#[derive(Debug, Clone)]
pub(crate) struct Rng(u64);

impl Rng {
    /// Creates a generator; the same seed gives the same sequence.
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number from 0 to `end` - 1.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % u64::try_from(end).unwrap()).unwrap()
    }

    /// Returns true with a probability of `percent`%.
    pub(crate) fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// A number from 0 to 1.
    pub(crate) fn fraction(&mut self) -> f64 {
        f64::from(u32::try_from(self.next() >> 32).unwrap()) / f64::from(u32::MAX)
    }

    /// A random duration between two limits.
    pub(crate) fn between(&mut self, least: Duration, most: Duration) -> Duration {
        least + most.saturating_sub(least).mul_f64(self.fraction())
    }
}
