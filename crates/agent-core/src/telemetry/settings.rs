//! The Consul-compatible `telemetry` settings.

/// Selects the reported metrics, their names, and the sinks that they are pushed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The prefix of every name (`metrics_prefix`).
    pub prefix: String,
    /// Whether gauge names include the host name (the inverse of `disable_hostname`). If `None`, only pushed
    /// gauges do, because those of different machines would otherwise collide.
    pub hostname: Option<bool>,
    /// Whether the Prometheus format is enabled (`prometheus_retention_time`).
    pub prometheus: bool,
    /// Address of a statsd server, `host:port`.
    pub statsd: Option<String>,
    /// Address of a statsite server.
    pub statsite: Option<String>,
    /// Address of a `DogStatsD` server.
    pub dogstatsd: Option<String>,
    /// Tags added to every `DogStatsD` metric.
    pub dogstatsd_tags: Vec<String>,
    /// Name prefixes, and whether matching metrics are reported (`prefix_filter`).
    pub filter: Vec<(String, bool)>,
    /// Whether metrics that match no prefix are reported (`filter_default`).
    pub filter_default: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            hostname: None,
            prometheus: false,
            statsd: None,
            statsite: None,
            dogstatsd: None,
            dogstatsd_tags: Vec::new(),
            filter: Vec::new(),
            filter_default: true,
        }
    }
}

impl Settings {
    /// Whether a metric is reported. `name` is the full name. The longest matching prefix decides.
    pub(super) fn reports(&self, name: &str) -> bool {
        let fitting = self.filter.iter().filter(|(beginning, _)| name.starts_with(beginning.as_str()));
        fitting
            .max_by_key(|(beginning, _)| beginning.len())
            .map_or(self.filter_default, |(_, reports)| *reports)
    }
}

#[cfg(test)]
mod tests {
    use super::Settings;

    #[test]
    fn longest_matching_prefix_decides_whether_a_metric_is_reported() {
        let filter = vec![("consul.raft".to_owned(), false), ("consul.raft.apply".to_owned(), true)];
        let settings = Settings { filter, ..Settings::default() };
        assert!(settings.reports("consul.raft.apply") && settings.reports("consul.kvs.apply"));
        assert!(!settings.reports("consul.raft.commitTime"));
        assert!(!Settings { filter_default: false, ..Settings::default() }.reports("consul.kvs.apply"));
    }
}
