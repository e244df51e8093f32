//! Encodes the last interval as JSON for `GET /v1/agent/metrics`. As in Consul, the output cannot contain
//! `NaN`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Metrics;
use super::report::INTERVAL;
use crate::metrics::timer::Totals;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    timestamp: String,
    gauges: Vec<GaugeValue>,
    points: [(); 0],
    counters: Vec<SampledValue>,
    samples: Vec<SampledValue>,
}

type Labels = BTreeMap<&'static str, String>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GaugeValue {
    name: String,
    value: f64,
    labels: Labels,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SampledValue {
    name: String,
    count: u64,
    /// The sum per second.
    rate: f64,
    sum: f64,
    min: f64,
    max: f64,
    mean: f64,
    stddev: f64,
    labels: Labels,
}

impl SampledValue {
    fn of_timer(name: String, labels: Labels, totals: &Totals) -> Self {
        Self {
            name,
            count: totals.count(),
            rate: totals.sum() / INTERVAL.as_secs_f64(),
            sum: totals.sum(),
            min: totals.min(),
            max: totals.max(),
            mean: totals.mean(),
            stddev: totals.deviation(),
            labels,
        }
    }

    /// Represents a counter as `count` samples of value 1.
    #[allow(clippy::cast_precision_loss, reason = "exact up to 2^53")]
    fn of_counter(name: String, labels: Labels, count: u64) -> Self {
        let sum = count as f64;
        let rate = sum / INTERVAL.as_secs_f64();
        Self { name, count, rate, sum, min: 1.0, max: 1.0, mean: 1.0, stddev: 0.0, labels }
    }
}

impl Metrics {
    /// The response body for `GET /v1/agent/metrics`.
    ///
    /// # Errors
    /// If a value cannot be encoded as JSON, which would be a bug.
    pub fn json(&self) -> serde_json::Result<Vec<u8>> {
        let gauges = self.gauges.iter().filter_map(|gauge| {
            let name = self.gauge_name(gauge.name, false)?;
            Some(GaugeValue { name, value: gauge.value, labels: labels(gauge.name, &gauge.labels) })
        });
        let counters = self.counters.iter().filter(|counter| counter.interval > 0).filter_map(|counter| {
            let name = self.name(counter.name)?;
            Some(SampledValue::of_counter(name, labels(counter.name, &[]), counter.interval))
        });
        let samples = self.timers.iter().filter(|timer| timer.interval.count() > 0).filter_map(|timer| {
            let name = self.name(timer.name)?;
            Some(SampledValue::of_timer(name, labels(timer.name, &timer.labels), &timer.interval))
        });
        let report = Report {
            timestamp: jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string(),
            gauges: gauges.collect(),
            points: [],
            counters: counters.collect(),
            samples: samples.collect(),
        };
        corediscover_catalog::encoding::go::compact(&report)
    }
}

fn labels(name: &str, own: &[(&'static str, String)]) -> Labels {
    super::labels(name, own).collect()
}
