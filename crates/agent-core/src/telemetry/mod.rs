//! The agent's metrics, under the names that Consul dashboards expect.
//!
//! Counters and timers are defined in `metrics/counted.rs` and updated lock-free where events occur. All other values
//! are computed on demand. Names have the prefix `consul.`, and use underscores in the Prometheus format.

mod gauges;
mod json;
mod prometheus;
mod push;
#[cfg(test)]
mod reference;
mod report;
mod settings;

use corediscover_host::tasks::Spawner;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::gauges::Gauge;
use self::report::{CounterRow, INTERVAL, TimerRow};
pub use self::settings::Settings;
use crate::handle::AgentHandle;
pub use crate::metrics::counted::*;
pub use crate::metrics::timer::Timer;

/// A snapshot of all metrics, with the settings that determine their names.
pub struct Metrics {
    settings: Settings,
    /// This machine's name, for the names of gauges.
    host: String,
    gauges: Vec<Gauge>,
    counters: Vec<CounterRow>,
    timers: Vec<TimerRow>,
}

impl Metrics {
    /// Collects the current values.
    pub async fn collect(agent: &AgentHandle, settings: &Settings) -> Self {
        let gauges = gauges::gauges(agent).await;
        let (timers, counters) = report::rows();
        let host = corediscover_host::name().unwrap_or_else(|_| agent.identity.node_name.clone());
        Self { settings: settings.clone(), host, gauges, counters, timers }
    }

    /// The full name of a counter or timer; `None` if it is filtered out.
    fn name(&self, name: &str) -> Option<String> {
        let name = format!("{}.{name}", self.settings.prefix);
        self.settings.reports(&name).then_some(name)
    }

    /// The full name of a gauge. With `pushed`, it includes the host name by default, because the receiver
    /// does not know the sender.
    fn gauge_name(&self, name: &str, pushed: bool) -> Option<String> {
        let plain = self.name(name)?;
        let has_host = self.settings.hostname.unwrap_or(pushed);
        Some(if has_host { format!("{}.{}.{name}", self.settings.prefix, self.host) } else { plain })
    }
}

/// A metric's own labels, plus `network="lan"` for gossip metrics.
fn labels<'a>(
    name: &str,
    own: &'a [(&'static str, String)],
) -> impl Iterator<Item = (&'static str, String)> + use<'a> {
    let is_gossip = name.starts_with("memberlist.") || name.starts_with("serf.");
    let network = is_gossip.then(|| ("network", "lan".to_owned()));
    network.into_iter().chain(own.iter().cloned())
}

/// Starts the task that records intervals and pushes them to the configured sinks.
pub fn start(agent: AgentHandle, settings: Settings, spawner: &Spawner) {
    spawner.start("telemetry", run(agent, settings, spawner.stop_token()));
}

async fn run(agent: AgentHandle, settings: Settings, stop: CancellationToken) -> anyhow::Result<()> {
    let mut interval = tokio::time::interval(INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let pushes = settings.statsd.is_some() || settings.statsite.is_some() || settings.dogstatsd.is_some();
    // The first tick fires immediately and starts the first interval.
    let work = async {
        loop {
            interval.tick().await;
            report::end_interval();
            if pushes {
                push::push(&Metrics::collect(&agent, &settings).await, &settings).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        () = work => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;

    use super::gauges::Gauge;
    use super::{Metrics, Settings, Timer, WriteKind, http_timer, push, report};
    use crate::metrics::counted::{KVS_APPLY, RAFT_APPLY};

    /// Metrics for two KV writes of 5 ms each, on the host `web-1`.
    fn metrics(settings: Settings) -> Metrics {
        WriteKind::Key.record(Duration::from_millis(5));
        WriteKind::Key.record(Duration::from_millis(5));
        let (mut timers, counters) = report::rows();
        // Concurrent tests also record KV writes, so replace the shared timer's values.
        let writes = Timer::new();
        writes.record_many(Duration::from_millis(5), 2);
        for row in timers.iter_mut().filter(|row| row.name == "kvs.apply") {
            let all = || writes.totals();
            (row.all, row.interval, row.recent) = (all(), all(), all());
        }
        let gauge = |name, value| Gauge { name, help: "", labels: Vec::new(), value };
        let gauges = vec![gauge("autopilot.healthy", 1.0), gauge("memberlist.node.instances", 3.0)];
        Metrics { settings, host: "web-1".to_owned(), gauges, counters, timers }
    }

    #[test]
    fn prometheus_output_has_the_metrics_that_consul_dashboards_use() {
        let page = metrics(Settings::default()).prometheus();
        for line in [
            "# TYPE consul_kvs_apply summary",
            "consul_autopilot_healthy 1",
            "consul_memberlist_node_instances{network=\"lan\"} 3",
            "# TYPE consul_raft_apply counter",
            "# TYPE consul_serf_member_left counter",
            "# TYPE consul_serf_member_flap counter",
            "# TYPE consul_raft_commitTime summary",
            "# TYPE consul_raft_leader_lastContact summary",
            "# TYPE consul_dns_domain_query summary",
            "# TYPE process_cpu_seconds_total counter",
        ] {
            assert!(page.lines().any(|found| found == line), "{line}\n{page}");
        }
        let median = page.lines().find_map(|line| line.strip_prefix("consul_kvs_apply{quantile=\"0.5\"} "));
        assert!((4.6..5.4).contains(&median.unwrap().parse::<f64>().unwrap()), "{median:?}");
        assert!(KVS_APPLY.totals().count() >= 2 && RAFT_APPLY.total() >= 2);
    }

    #[test]
    fn routes_that_share_a_path_are_one_series() {
        // Like `/v1/query/ID` and `/v1/query/ID/execute`.
        for _ in 0..2 {
            http_timer("GET", "v1_shared_").record(Duration::from_millis(1));
        }
        let page = metrics(Settings::default()).prometheus();
        let series = page.lines().filter(|line| line.starts_with("consul_api_http_count{"));
        let shared: Vec<&str> = series.filter(|line| line.contains("v1_shared_")).collect();
        assert_eq!(shared, [r#"consul_api_http_count{method="GET",path="v1_shared_"} 2"#]);
    }

    #[test]
    fn json_has_the_consul_format_and_applies_the_prefix_filter() {
        let filter = vec![("consul.raft".to_owned(), false)];
        let report = metrics(Settings { filter, ..Settings::default() }).json().unwrap();
        let report: Value = serde_json::from_slice(&report).unwrap();
        let samples = report["Samples"].as_array().unwrap();
        let names: Vec<&str> = samples.iter().map(|sample| sample["Name"].as_str().unwrap()).collect();
        assert!(
            names.contains(&"consul.kvs.apply") && !names.contains(&"consul.raft.commitTime"),
            "{names:?}"
        );
        let writes = samples.iter().find(|sample| sample["Name"] == "consul.kvs.apply").unwrap();
        assert!(writes["Count"].as_u64().unwrap() >= 2 && writes["Mean"].as_f64().unwrap() > 0.0, "{writes}");
        assert_eq!(report["Points"], Value::Array(Vec::new()));
        assert_eq!(report["Gauges"][0]["Value"].as_f64(), Some(1.0));
    }

    #[test]
    fn statsd_lines_have_host_names_timers_and_tags() {
        let metrics = metrics(Settings::default());
        let lines = push::lines(&metrics, None);
        assert!(lines.contains(&"consul.web-1.autopilot.healthy:1|g\n".to_owned()), "{lines:?}");
        let is_timer = |line: &&String| line.starts_with("consul.kvs.apply:") && line.contains("|ms");
        assert!(lines.iter().any(|line| is_timer(&line)), "{lines:?}");
        let tagged = push::lines(&metrics, Some(&["team:a".to_owned()]));
        let wanted = "consul.web-1.memberlist.node.instances:3|g|#network:lan,team:a\n".to_owned();
        assert!(tagged.contains(&wanted), "{tagged:?}");
    }

    #[test]
    fn only_dogstatsd_gets_sample_rates_and_omitted_values_are_counted() {
        let mut metrics = metrics(Settings::default());
        metrics.timers.retain(|row| row.name == "kvs.apply");
        let writes = |metrics: &Metrics, tags: Option<&[String]>| -> Vec<String> {
            let lines = push::lines(metrics, tags).into_iter();
            lines.filter(|line| line.starts_with("consul.kvs.apply")).collect()
        };
        let plain = "consul.kvs.apply:4.980736|ms\n";
        assert_eq!(writes(&metrics, None), [plain, plain]);
        assert_eq!(writes(&metrics, Some(&[])), ["consul.kvs.apply:4.980736|ms|@0.5\n"]);

        let busy = Timer::new();
        busy.record_many(Duration::from_millis(5), 25_000);
        metrics.timers[0].interval = busy.totals();
        let mut lines = writes(&metrics, None);
        assert_eq!(lines.pop().unwrap(), "consul.kvs.apply.omitted:15000|c\n");
        assert_eq!(lines.len(), 10_000);
        assert!(lines.iter().all(|line| line == plain));
    }
}
