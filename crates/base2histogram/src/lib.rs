//! Histograms for openraft's batch size statistics.
//!
//! Openraft depends on a crate of this name, which builds 24 MiB of lookup tables when the first histogram is
//! created. This replacement implements the part of the API that openraft uses, and computes bucket indexes
//! instead.

use std::fmt;
use std::marker::PhantomData;

/// Buckets per power of two. Reported values are within an eighth of the true value, and exact below 8.
const STEPS: usize = 4;

/// A histogram of recorded values. Its memory use grows with the highest value: 352 bytes for 4,095, at most
/// 2 KiB.
///
/// Openraft specifies the type parameter, but always as `()`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Histogram<T = ()> {
    /// One count for each bucket up to that of the highest value.
    counts: Vec<u64>,
    parameter: PhantomData<T>,
}

impl Histogram {
    /// Creates an empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records `value` once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `times` occurrences of `value`.
    pub fn record_n(&mut self, value: u64, times: u64) {
        if times == 0 {
            return;
        }
        let bucket = bucket_of(value);
        if bucket >= self.counts.len() {
            self.counts.reserve_exact(bucket + 1 - self.counts.len());
            self.counts.resize(bucket + 1, 0);
        }
        self.counts[bucket] += times;
    }

    /// The number of recorded values.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the common percentiles, or zeros if the histogram is empty.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total(),
            p0_1: self.per_mille(1),
            p1: self.per_mille(10),
            p5: self.per_mille(50),
            p10: self.per_mille(100),
            p50: self.per_mille(500),
            p90: self.per_mille(900),
            p99: self.per_mille(990),
            p99_9: self.per_mille(999),
        }
    }

    /// The value that `share` of 1,000 recorded values do not exceed.
    fn per_mille(&self, share: u128) -> u64 {
        let rank = (u128::from(self.total()) * share).div_ceil(1000);
        let mut seen = 0;
        let reached = self.counts.iter().position(|count| {
            seen += u128::from(*count);
            *count > 0 && seen >= rank
        });
        reached.map_or(0, middle_of)
    }
}

/// Number of low bits of `value` that do not affect its bucket: all but the three most significant.
fn dropped_bits(value: u64) -> u32 {
    (u64::BITS - 3).saturating_sub(value.leading_zeros())
}

fn bucket_of(value: u64) -> usize {
    let dropped = dropped_bits(value);
    STEPS * dropped as usize + (value >> dropped) as usize
}

fn middle_of(bucket: usize) -> u64 {
    let dropped = (bucket / STEPS).saturating_sub(1);
    let lowest = ((bucket - STEPS * dropped) as u64) << dropped;
    lowest + (1 << dropped) / 2
}

/// Percentiles of a histogram: `p99` is the value that 99 % of all values do not exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the percentile in its name")]
pub struct PercentileStats {
    /// The number of recorded values.
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A text rendering of histograms, with one line of percentiles for each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart(String);

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram to the chart.
    #[must_use]
    pub fn add(self, name: &str, histogram: Histogram) -> Self {
        Self(format!("{}{name}: {}\n", self.0, histogram.percentile_stats()))
    }

    /// Returns the rendered chart.
    #[must_use]
    pub fn detailed(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: impl IntoIterator<Item = u64>) -> Histogram {
        let mut histogram = Histogram::<()>::new();
        values.into_iter().for_each(|value| histogram.record(value));
        histogram
    }

    #[test]
    fn small_values_are_exact_and_others_within_an_eighth() {
        for value in 0..8 {
            assert_eq!(of([value]).percentile_stats().p50, value);
        }
        let powers = (3..u64::BITS).map(|bit| 1 << bit);
        for value in powers.flat_map(|power| [power, power + power / 3, power + (power - 1)]) {
            let told = of([value]).percentile_stats().p50;
            assert!(told.abs_diff(value) <= value / 8, "{value} is reported as {told}");
        }
    }

    #[test]
    fn percentiles_are_those_of_the_sorted_values() {
        let mut most_are_one = of([7, 3]);
        most_are_one.record_n(1, 998);
        let told = most_are_one.percentile_stats();
        assert_eq!((told.samples, told.p0_1, told.p50, told.p99, told.p99_9), (1000, 1, 1, 1, 3));

        let told = of(0..1000).percentile_stats();
        let exact = [(told.p1, 9), (told.p5, 49), (told.p10, 99), (told.p50, 499), (told.p90, 899)];
        for (told, exact) in exact {
            assert!(told.abs_diff(exact) <= exact / 8, "{exact} is reported as {told}");
        }
    }

    #[test]
    fn empty_histogram_reports_zeros() {
        let mut empty = Histogram::new();
        empty.record_n(5, 0);
        assert_eq!(empty, Histogram::new());
        let told = empty.percentile_stats();
        assert_eq!((told.samples, told.p0_1, told.p99_9), (0, 0, 0));
    }

    #[test]
    fn a_histogram_of_batches_takes_a_few_hundred_bytes() {
        let bytes = |histogram: &Histogram| histogram.counts.capacity() * size_of::<u64>();
        assert_eq!(bytes(&Histogram::new()), 0);
        assert_eq!(bytes(&of(0..4096)), 352);
        assert_eq!(bytes(&of([u64::MAX])), 2016);
    }

    #[test]
    fn a_chart_has_a_line_for_each_histogram() {
        let chart = AsciiChart::new().add("received", of([2])).add("applied", of([4, 4]));
        let lines: Vec<&str> = chart.detailed().lines().collect();
        let [received, applied] = lines[..] else { panic!("{lines:?}") };
        assert!(received.starts_with("received: ") && received.contains("samples: 1, p0_1: 2"), "{received}");
        assert!(applied.starts_with("applied: ") && applied.contains("samples: 2, p0_1: 4"), "{applied}");
    }
}
