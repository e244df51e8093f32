//! The `telemetry` block and Consul's legacy top-level telemetry keys.

use std::time::Duration;

use corediscover_agent_core::telemetry::Settings;
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::hint::fault;

/// The telemetry keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct TelemetryFragment {
    pub metrics_prefix: Option<String>,
    pub disable_hostname: Option<bool>,
    pub prometheus_retention_time: Option<Duration>,
    pub statsd_address: Option<String>,
    pub statsite_address: Option<String>,
    pub dogstatsd_addr: Option<String>,
    pub dogstatsd_tags: Vec<String>,
    pub prefix_filter: Vec<String>,
    pub filter_default: Option<bool>,
}

impl TelemetryFragment {
    /// Reads a supported key; returns `false` if it is not a telemetry key.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let texts = || -> Converted<Vec<String>> {
            Ok(item.texts()?.into_iter().filter(|text| !text.trim().is_empty()).collect())
        };
        match name {
            "telemetry.metrics_prefix" | "statsite_prefix" => self.metrics_prefix = item.given_text()?,
            "telemetry.disable_hostname" => self.disable_hostname = Some(item.boolean()?),
            "telemetry.prometheus_retention_time" => {
                self.prometheus_retention_time = Some(item.duration()?);
            }
            "telemetry.statsd_address" | "statsd_addr" => self.statsd_address = item.given_text()?,
            "telemetry.statsite_address" | "statsite_addr" => self.statsite_address = item.given_text()?,
            "telemetry.dogstatsd_addr" | "dogstatsd_addr" => self.dogstatsd_addr = item.given_text()?,
            "telemetry.dogstatsd_tags" | "dogstatsd_tags" => self.dogstatsd_tags.extend(texts()?),
            "telemetry.prefix_filter" => self.prefix_filter.extend(texts()?),
            "telemetry.filter_default" => self.filter_default = Some(item.boolean()?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self` as Consul does: scalars are replaced, lists appended.
    #[must_use]
    pub(super) fn merge(mut self, later: Self) -> Self {
        self.dogstatsd_tags.extend(later.dogstatsd_tags);
        self.prefix_filter.extend(later.prefix_filter);
        Self {
            metrics_prefix: later.metrics_prefix.or(self.metrics_prefix),
            disable_hostname: later.disable_hostname.or(self.disable_hostname),
            prometheus_retention_time: later.prometheus_retention_time.or(self.prometheus_retention_time),
            statsd_address: later.statsd_address.or(self.statsd_address),
            statsite_address: later.statsite_address.or(self.statsite_address),
            dogstatsd_addr: later.dogstatsd_addr.or(self.dogstatsd_addr),
            filter_default: later.filter_default.or(self.filter_default),
            ..self
        }
    }

    pub(super) fn check(self) -> anyhow::Result<Settings> {
        let rule = |text: &String| match (text.strip_prefix('+'), text.strip_prefix('-')) {
            (Some(beginning), _) => Ok((beginning.to_owned(), true)),
            (_, Some(beginning)) => Ok((beginning.to_owned(), false)),
            _ => Err(fault(
                format!("Filter rule must begin with either '+' or '-': {text:?}"),
                "for example `\"-consul.http\"` in telemetry.prefix_filter",
            )),
        };
        let usual = Settings::default();
        Ok(Settings {
            prefix: self.metrics_prefix.unwrap_or(usual.prefix),
            hostname: self.disable_hostname.map(|disable| !disable),
            prometheus: self.prometheus_retention_time.is_some_and(|time| !time.is_zero()),
            statsd: self.statsd_address,
            statsite: self.statsite_address,
            dogstatsd: self.dogstatsd_addr,
            dogstatsd_tags: self.dogstatsd_tags,
            filter: self.prefix_filter.iter().map(rule).collect::<anyhow::Result<_>>()?,
            filter_default: self.filter_default.unwrap_or(usual.filter_default),
        })
    }
}
