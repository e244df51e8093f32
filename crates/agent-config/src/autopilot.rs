//! The `autopilot` configuration block. The first leader applies it to the cluster; after that, operators
//! change it with `operator autopilot set-config`.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_catalog::state::Autopilot;
use corediscover_host::hint::WithHint as _;

/// The autopilot keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct AutopilotFragment {
    pub cleanup_dead_servers: Option<bool>,
    pub last_contact_threshold: Option<Duration>,
    pub max_trailing_logs: Option<i64>,
    pub min_quorum: Option<i64>,
    pub server_stabilization_time: Option<Duration>,
    pub redundancy_zone_tag: Option<String>,
    pub disable_upgrade_migration: Option<bool>,
    pub upgrade_version_tag: Option<String>,
}

impl AutopilotFragment {
    /// Reads a supported key; returns `false` if it is not an autopilot key.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let Some(key) = name.strip_prefix("autopilot.") else { return Ok(false) };
        match key {
            "cleanup_dead_servers" => self.cleanup_dead_servers = Some(item.boolean()?),
            "last_contact_threshold" => self.last_contact_threshold = Some(item.duration()?),
            "max_trailing_logs" => self.max_trailing_logs = Some(item.number()?),
            "min_quorum" => self.min_quorum = Some(item.number()?),
            "server_stabilization_time" => self.server_stabilization_time = Some(item.duration()?),
            "redundancy_zone_tag" => self.redundancy_zone_tag = Some(item.text()?.trim().to_owned()),
            "disable_upgrade_migration" => self.disable_upgrade_migration = Some(item.boolean()?),
            "upgrade_version_tag" => self.upgrade_version_tag = Some(item.text()?.trim().to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self`; values in `later` take precedence.
    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            cleanup_dead_servers: later.cleanup_dead_servers.or(self.cleanup_dead_servers),
            last_contact_threshold: later.last_contact_threshold.or(self.last_contact_threshold),
            max_trailing_logs: later.max_trailing_logs.or(self.max_trailing_logs),
            min_quorum: later.min_quorum.or(self.min_quorum),
            server_stabilization_time: later.server_stabilization_time.or(self.server_stabilization_time),
            redundancy_zone_tag: later.redundancy_zone_tag.or(self.redundancy_zone_tag),
            disable_upgrade_migration: later.disable_upgrade_migration.or(self.disable_upgrade_migration),
            upgrade_version_tag: later.upgrade_version_tag.or(self.upgrade_version_tag),
        }
    }

    /// Validates the settings and fills in Consul's defaults.
    pub(super) fn check(self) -> anyhow::Result<Autopilot> {
        let default = Autopilot::default();
        let millis = |time: Option<Duration>, default: u64| {
            time.map_or(default, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
        };
        Ok(Autopilot {
            cleanup_dead_servers: self.cleanup_dead_servers.unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold_ms: millis(self.last_contact_threshold, default.last_contact_threshold_ms),
            max_trailing_logs: count("max_trailing_logs", self.max_trailing_logs, default.max_trailing_logs)?,
            min_quorum: count("min_quorum", self.min_quorum, default.min_quorum)?,
            server_stabilization_time_ms: millis(
                self.server_stabilization_time,
                default.server_stabilization_time_ms,
            ),
            redundancy_zone_tag: self.redundancy_zone_tag.unwrap_or_default(),
            disable_upgrade_migration: self.disable_upgrade_migration.unwrap_or_default(),
            upgrade_version_tag: self.upgrade_version_tag.unwrap_or_default(),
            ..default
        })
    }
}

fn count(key: &str, number: Option<i64>, default: u64) -> anyhow::Result<u64> {
    number.map_or(Ok(default), |number| {
        u64::try_from(number)
            .with_context(|| {
                format!("autopilot.{key} cannot be {number}. Must be greater than or equal to zero")
            })
            .hint(format!("omit the key to use the default of {default}"))
    })
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::state::Autopilot;

    use crate::{Dialect, parse_file};

    #[test]
    fn autopilot_keys_are_parsed_merged_and_validated() {
        let read = |text| parse_file("a.json", Dialect::Json, text).unwrap();
        let fragment = read(r#"{"autopilot": {"cleanup_dead_servers": false}}"#);
        assert_eq!(fragment.warnings, [""; 0]);
        let more = r#"{"autopilot": {"last_contact_threshold": "1s", "max_trailing_logs": "500", "min_quorum": 3,
            "server_stabilization_time": "", "redundancy_zone_tag": "zone"}}"#;
        let wanted = Autopilot {
            cleanup_dead_servers: false,
            last_contact_threshold_ms: 1000,
            max_trailing_logs: 500,
            min_quorum: 3,
            redundancy_zone_tag: "zone".to_owned(),
            ..Autopilot::default()
        };
        assert_eq!(fragment.merge(read(more)).autopilot.check().unwrap(), wanted);
        let error = read(r#"{"autopilot": {"max_trailing_logs": -1}}"#).autopilot.check().unwrap_err();
        assert!(format!("{error:#}").contains("autopilot.max_trailing_logs cannot be -1"), "{error:#}");
    }
}
