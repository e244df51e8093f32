//! Aggregates all counters and timers since startup, over the last interval, and over the last minute.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use crate::metrics::counted::{COUNTERS, TIMERS, labelled};
use crate::metrics::timer::Totals;

/// Consul's aggregation interval. JSON reports and pushed metrics cover the last complete interval.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// The number of interval snapshots kept. Quantiles cover the last minute, so that graphs have values at low
/// traffic.
const ENDS_MAX: usize = 7;

/// The values of all counters and timers at one point in time.
struct Snapshot {
    /// The totals of [`TIMERS`], followed by those of the labelled timers.
    timers: Vec<Totals>,
    counters: Vec<u64>,
}

impl Snapshot {
    fn now() -> Self {
        let plain = TIMERS.iter().map(|timer| timer.metric.totals());
        let timers = plain.chain(labelled().iter().map(|timer| timer.timer.totals())).collect();
        Self { timers, counters: COUNTERS.iter().map(|counter| counter.metric.total()).collect() }
    }
}

static ENDS: Mutex<VecDeque<Snapshot>> = Mutex::new(VecDeque::new());

/// Ends an interval and begins the next one.
pub(super) fn end_interval() {
    let now = Snapshot::now();
    let mut ends = ENDS.lock();
    if ends.len() == ENDS_MAX {
        ends.pop_front();
    }
    ends.push_back(now);
}

/// A timer's aggregated values.
pub(super) struct TimerRow {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) labels: Vec<(&'static str, String)>,
    /// Since the start.
    pub(super) all: Totals,
    /// Over the last complete interval, or since the start if there is none yet.
    pub(super) interval: Totals,
    /// Over the last minute.
    pub(super) recent: Totals,
}

/// A counter's aggregated values.
pub(super) struct CounterRow {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// Since the start.
    pub(super) all: u64,
    /// Over the last complete interval.
    pub(super) interval: u64,
}

/// All timers and counters. The timers with labels come last.
pub(super) fn rows() -> (Vec<TimerRow>, Vec<CounterRow>) {
    let now = Snapshot::now();
    let ends = ENDS.lock();
    let end = ends.back().filter(|_| ends.len() > 1);
    let begin = ends.len().checked_sub(2).and_then(|position| ends.get(position));
    let none = Totals::default();
    let timer_at = |snapshot: Option<&Snapshot>, position: usize| {
        snapshot.and_then(|snapshot| snapshot.timers.get(position)).cloned().unwrap_or_else(|| none.clone())
    };
    let plain = TIMERS.iter().map(|timer| (timer.name, timer.help, Vec::new()));
    let with_labels = labelled();
    let with_labels = with_labels.iter().map(|timer| (timer.name, timer.help, timer.labels.clone()));
    // A timer created after the snapshot has no values in it, and appears in the next report.
    let timers = plain.chain(with_labels).zip(now.timers).enumerate().map(|(position, (named, all))| {
        let (name, help, labels) = named;
        let interval = match end {
            Some(_) => timer_at(end, position).since(&timer_at(begin, position)),
            None => all.clone(),
        };
        let recent = all.since(&timer_at(ends.front(), position));
        TimerRow { name, help, labels, all, interval, recent }
    });
    let counter_at =
        |snapshot: &Snapshot, position: usize| snapshot.counters.get(position).copied().unwrap_or(0);
    let counters = COUNTERS.iter().zip(&now.counters).enumerate().map(|(position, (counter, all))| {
        let interval = match (begin, end) {
            (Some(begin), Some(end)) => counter_at(end, position) - counter_at(begin, position),
            _ => *all,
        };
        CounterRow { name: counter.name, help: counter.help, all: *all, interval }
    });
    (timers.collect(), counters.collect())
}
