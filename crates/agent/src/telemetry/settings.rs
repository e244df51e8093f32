//! The settings of `telemetry`, as Consul has them.

/// What is reported under which names, and who gets it without asking.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Stands before every name (`metrics_prefix`).
    pub prefix: String,
    /// Whether the names of gauges have the host's name in them (`disable_hostname`, reversed). `None`: only for statsd and statsite,
    /// where the gauges of all machines would be one otherwise.
    pub hostname: Option<bool>,
    /// Whether Prometheus may ask (`prometheus_retention_time`).
    pub prometheus: bool,
    /// Address of a statsd server, `host:port`.
    pub statsd: Option<String>,
    /// Address of a statsite server.
    pub statsite: Option<String>,
    /// Address of Datadog's server.
    pub dogstatsd: Option<String>,
    /// What it gets with every metric.
    pub dogstatsd_tags: Vec<String>,
    /// Beginnings of names, and whether such metrics are reported (`prefix_filter`).
    pub filter: Vec<(String, bool)>,
    /// Whether all others are (`filter_default`).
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
    /// Whether a metric is reported; `name` has its prefix. The longest beginning decides.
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
    fn the_longest_beginning_decides_what_is_reported() {
        let filter = vec![("consul.raft".to_owned(), false), ("consul.raft.apply".to_owned(), true)];
        let settings = Settings { filter, ..Settings::default() };
        assert!(settings.reports("consul.raft.apply") && settings.reports("consul.kvs.apply"));
        assert!(!settings.reports("consul.raft.commitTime"));
        assert!(!Settings { filter_default: false, ..Settings::default() }.reports("consul.kvs.apply"));
    }
}
