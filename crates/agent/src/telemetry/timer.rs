//! How long things take: counts in buckets of fixed bounds, so that a measurement costs two additions and no lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Shorter times count as this one: 2^10 ns, a microsecond.
const EXPONENT_MIN: u32 = 10;
/// Buckets between a time and its double. A bucket is so narrow that its middle is at most 6 % off.
const PARTS_BITS: u32 = 3;
const PARTS: usize = 1 << PARTS_BITS;
/// The last bucket begins at two minutes; a blocking query that takes longer counts as that.
const BUCKETS: usize = 28 * PARTS;

const NANOSECONDS_PER_MILLISECOND: f64 = 1e6;

/// All measurements of one thing since the start.
pub(crate) struct Timer {
    buckets: [AtomicU64; BUCKETS],
    nanoseconds: AtomicU64,
}

impl Timer {
    pub(crate) const fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], nanoseconds: AtomicU64::new(0) }
    }

    /// Adds a measurement.
    pub(crate) fn record(&self, took: Duration) {
        self.record_many(took, 1);
    }

    /// Adds several that took so long each.
    pub(crate) fn record_many(&self, each: Duration, times: u64) {
        let nanoseconds = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        self.buckets[bucket_of(nanoseconds)].fetch_add(times, Ordering::Relaxed);
        self.nanoseconds.fetch_add(nanoseconds.saturating_mul(times), Ordering::Relaxed);
    }

    /// All measurements so far.
    pub(super) fn totals(&self) -> Totals {
        let read = |number: &AtomicU64| number.load(Ordering::Relaxed);
        Totals { buckets: self.buckets.iter().map(read).collect(), nanoseconds: read(&self.nanoseconds) }
    }
}

fn bucket_of(nanoseconds: u64) -> usize {
    let nanoseconds = nanoseconds.max(1 << EXPONENT_MIN);
    let exponent = nanoseconds.ilog2();
    let part = usize::try_from(nanoseconds >> (exponent - PARTS_BITS)).unwrap_or(PARTS) % PARTS;
    let octave = usize::try_from(exponent - EXPONENT_MIN).unwrap_or(0);
    (octave * PARTS + part).min(BUCKETS - 1)
}

/// The middle of a bucket in milliseconds.
fn middle_of(bucket: usize) -> f64 {
    let (octave, part) = (bucket / PARTS, bucket % PARTS);
    let width = 1_u64 << (octave + (EXPONENT_MIN - PARTS_BITS) as usize);
    let middle = width * (PARTS + part) as u64 + width / 2;
    milliseconds(middle)
}

#[allow(clippy::cast_precision_loss, reason = "the digits that are lost are smaller than a clock's error")]
fn milliseconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / NANOSECONDS_PER_MILLISECOND
}

#[allow(clippy::cast_precision_loss, reason = "exact up to 2^53")]
fn float(count: u64) -> f64 {
    count as f64
}

/// The measurements of some time. All results are in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Totals {
    /// Empty for none.
    buckets: Vec<u64>,
    nanoseconds: u64,
}

impl Totals {
    /// What was added since `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Self {
        let before = |bucket: usize| earlier.buckets.get(bucket).copied().unwrap_or(0);
        let added = self.buckets.iter().enumerate().map(|(bucket, now)| now.saturating_sub(before(bucket)));
        Self { buckets: added.collect(), nanoseconds: self.nanoseconds.saturating_sub(earlier.nanoseconds) }
    }

    pub(super) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub(super) fn sum(&self) -> f64 {
        milliseconds(self.nanoseconds)
    }

    pub(super) fn mean(&self) -> f64 {
        self.sum() / float(self.count().max(1))
    }

    /// The buckets that are not empty: their middle, and how many measurements they have.
    pub(super) fn filled(&self) -> impl DoubleEndedIterator<Item = (f64, u64)> {
        let filled = self.buckets.iter().enumerate().filter(|(_, count)| **count > 0);
        filled.map(|(bucket, count)| (middle_of(bucket), *count))
    }

    pub(super) fn min(&self) -> f64 {
        self.filled().next().map_or(0.0, |(middle, _)| middle.min(self.mean()))
    }

    pub(super) fn max(&self) -> f64 {
        self.filled().next_back().map_or(0.0, |(middle, _)| middle.max(self.mean()))
    }

    /// The standard deviation.
    pub(super) fn deviation(&self) -> f64 {
        let count = self.count();
        if count < 2 {
            return 0.0;
        }
        let mean = self.mean();
        let squares: f64 = self.filled().map(|(middle, count)| (middle - mean).powi(2) * float(count)).sum();
        (squares / float(count - 1)).sqrt()
    }

    /// The time that this share of the measurements did not exceed; `None` without measurements.
    pub(super) fn quantile(&self, share: f64) -> Option<f64> {
        let wanted = float(self.count()) * share;
        let mut seen = 0;
        self.filled().find_map(|(middle, count)| {
            seen += count;
            (float(seen) >= wanted).then_some(middle)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Timer, Totals};

    fn is_near(found: f64, wanted: f64) -> bool {
        (found - wanted).abs() <= wanted * 0.07
    }

    #[test]
    fn quantiles_are_near_and_the_mean_is_exact() {
        let timer = Timer::new();
        for milliseconds in 1..=1000 {
            timer.record(Duration::from_millis(milliseconds));
        }
        let totals = timer.totals();
        assert_eq!((totals.count(), totals.mean()), (1000, 500.5));
        for (share, wanted) in [(0.5, 500.0), (0.9, 900.0), (0.99, 990.0)] {
            let found = totals.quantile(share).unwrap();
            assert!(is_near(found, wanted), "{share}: {found}");
        }
        assert!(
            is_near(totals.min(), 1.0) && is_near(totals.max(), 1000.0),
            "{} {}",
            totals.min(),
            totals.max()
        );
        assert!(is_near(totals.deviation(), 288.8), "{}", totals.deviation());
    }

    #[test]
    fn only_what_was_added_since_counts() {
        let timer = Timer::new();
        timer.record(Duration::from_secs(100_000));
        let earlier = timer.totals();
        timer.record_many(Duration::from_micros(3), 32);
        let added = timer.totals().since(&earlier);
        assert_eq!(added.count(), 32);
        assert!(is_near(added.quantile(0.99).unwrap(), 0.003), "{added:?}");
        assert_eq!((Totals::default().quantile(0.5), Totals::default().deviation()), (None, 0.0));
    }
}
