//! A latency histogram with fixed buckets, so that a measurement costs two atomic additions and no lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The exponent of the smallest bucket: shorter durations are rounded up to 2^10 ns, about a microsecond.
const EXPONENT_MIN: u32 = 10;
/// The base-2 logarithm of the number of buckets per doubling. A bucket's midpoint is within 6 % of any value
/// in it.
const PARTS_BITS: u32 = 3;
const PARTS: usize = 1 << PARTS_BITS;
/// The number of buckets. They cover 18 minutes, which is more than the default limit for a blocking query. The
/// last one also collects all longer durations.
const BUCKETS: usize = 30 * PARTS;

const NANOSECONDS_PER_MILLISECOND: f64 = 1e6;

/// A histogram of all measurements since the start.
pub struct Timer {
    buckets: [AtomicU64; BUCKETS],
    nanoseconds: AtomicU64,
}

impl Timer {
    pub(crate) const fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], nanoseconds: AtomicU64::new(0) }
    }

    /// Adds a measurement.
    pub fn record(&self, took: Duration) {
        self.record_many(took, 1);
    }

    /// Adds `times` measurements of the same duration.
    pub fn record_many(&self, each: Duration, times: u64) {
        let nanoseconds = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        self.buckets[bucket_of(nanoseconds)].fetch_add(times, Ordering::Relaxed);
        self.nanoseconds.fetch_add(nanoseconds.saturating_mul(times), Ordering::Relaxed);
    }

    /// All measurements so far.
    pub(crate) fn totals(&self) -> Totals {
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

/// The midpoint of a bucket in milliseconds.
fn middle_of(bucket: usize) -> f64 {
    let (octave, part) = (bucket / PARTS, bucket % PARTS);
    let width = 1_u64 << (octave + (EXPONENT_MIN - PARTS_BITS) as usize);
    let middle = width * (PARTS + part) as u64 + width / 2;
    milliseconds(middle)
}

#[allow(clippy::cast_precision_loss, reason = "the rounding error is below the clock's accuracy")]
fn milliseconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / NANOSECONDS_PER_MILLISECOND
}

#[allow(clippy::cast_precision_loss, reason = "exact up to 2^53")]
fn float(count: u64) -> f64 {
    count as f64
}

/// The measurements of a period. All results are in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Empty if there are no measurements.
    buckets: Vec<u64>,
    nanoseconds: u64,
}

impl Totals {
    /// The measurements added since `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let before = |bucket: usize| earlier.buckets.get(bucket).copied().unwrap_or(0);
        let added = self.buckets.iter().enumerate().map(|(bucket, now)| now.saturating_sub(before(bucket)));
        Self { buckets: added.collect(), nanoseconds: self.nanoseconds.saturating_sub(earlier.nanoseconds) }
    }

    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub(crate) fn sum(&self) -> f64 {
        milliseconds(self.nanoseconds)
    }

    pub(crate) fn mean(&self) -> f64 {
        self.sum() / float(self.count().max(1))
    }

    /// The midpoint and count of each non-empty bucket.
    pub(crate) fn filled(&self) -> impl DoubleEndedIterator<Item = (f64, u64)> {
        let filled = self.buckets.iter().enumerate().filter(|(_, count)| **count > 0);
        filled.map(|(bucket, count)| (middle_of(bucket), *count))
    }

    /// At most `size_max` values with the distribution of the measurements, as ascending pairs of a value and
    /// its number of repetitions.
    ///
    /// If there are more measurements, they are sorted and cut into `size_max` equal slices, and each value is
    /// the mean of one slice. Unlike a random sample, this keeps a rare slow measurement's effect on the mean.
    pub(crate) fn sample(&self, size_max: u64) -> Vec<(f64, u64)> {
        // A measurement weighs `size` and a slice weighs `total`, so that no weight is a fraction.
        let total = self.count();
        let size = total.min(size_max);
        let mut values = Vec::new();
        // The weight and the weighted sum of the slice that is not full yet.
        let (mut partial, mut sum) = (0_u64, 0.0_f64);
        for (middle, count) in self.filled() {
            let mut weight = count.saturating_mul(size);
            if partial > 0 {
                let taken = weight.min(total - partial);
                weight -= taken;
                partial += taken;
                sum += middle * float(taken);
                if partial < total {
                    continue;
                }
                values.push((sum / float(total), 1));
            }
            if weight >= total {
                values.push((middle, weight / total));
            }
            partial = weight % total;
            sum = middle * float(partial);
        }
        values
    }

    pub(crate) fn min(&self) -> f64 {
        self.filled().next().map_or(0.0, |(middle, _)| middle.min(self.mean()))
    }

    pub(crate) fn max(&self) -> f64 {
        self.filled().next_back().map_or(0.0, |(middle, _)| middle.max(self.mean()))
    }

    /// The standard deviation.
    pub(crate) fn deviation(&self) -> f64 {
        let count = self.count();
        if count < 2 {
            return 0.0;
        }
        let mean = self.mean();
        let squares: f64 = self.filled().map(|(middle, count)| (middle - mean).powi(2) * float(count)).sum();
        (squares / float(count - 1)).sqrt()
    }

    /// The quantile for `share` between 0 and 1; `None` without measurements.
    pub(crate) fn quantile(&self, share: f64) -> Option<f64> {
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
    fn quantiles_are_approximate_and_the_mean_is_exact() {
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
    fn sample_keeps_the_mean_and_the_quantiles() {
        let timer = Timer::new();
        for milliseconds in 1..=1000 {
            timer.record_many(Duration::from_millis(milliseconds), 7);
        }
        // This one measurement raises the mean by 17 %.
        timer.record(Duration::from_mins(10));
        let totals = timer.totals();
        assert_eq!(totals.sample(7001), totals.filled().collect::<Vec<_>>());
        let repeated = |(value, times): (f64, u64)| (0..times).map(move |_| value);
        let values: Vec<f64> = totals.sample(300).into_iter().flat_map(repeated).collect();
        assert_eq!(values.len(), 300);
        let mean = values.iter().sum::<f64>() / 300.0;
        assert!(is_near(mean, totals.mean()), "{mean}");
        for (position, wanted) in [(149, 500.0), (269, 900.0), (296, 990.0)] {
            assert!(is_near(values[position], wanted), "{position}: {}", values[position]);
        }
        std::assert_matches!(Totals::default().sample(300)[..], []);
    }

    #[test]
    fn since_returns_only_later_measurements() {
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
