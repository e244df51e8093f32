//! The destinations of alerts, and the thresholds at which a problem is reported.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

const DELAY_SECONDS_MAX: u32 = 3600;
const NAME_BYTES_MAX: usize = 64;

/// The layout of a request to the webhook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Json,
    Slack,
    Ntfy,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Ntfy => "ntfy",
        })
    }
}

impl FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = [Self::Json, Self::Slack, Self::Ntfy].into_iter().find(|one| one.to_string() == text);
        found.ok_or("the formats are json, slack and ntfy")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub webhook: Secret,
    pub format: Format,
    /// The URL that the leader requests regularly, so that its owner notices when the requests stop.
    pub heartbeat: Option<Secret>,
    /// The PEM certificates that verify the webhook's server; `None` for those of the machine.
    pub ca: Option<String>,
    /// The cluster's name in messages; `None` for the name of the datacenter.
    pub name: Option<String>,
    /// How long a problem must last before it is reported, and be absent before its end is reported.
    pub delay_seconds: u32,
    /// The usage from which a file system counts as a problem.
    pub disk_percent: u8,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            webhook: Secret::default(),
            format: Format::Json,
            heartbeat: None,
            ca: None,
            name: None,
            delay_seconds: 120,
            disk_percent: 90,
        }
    }
}

/// A change to the settings. Everything that it does not mention stays as it is, so an empty change only sends a test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct SettingsChange {
    pub webhook: Option<Secret>,
    pub format: Option<Format>,
    pub heartbeat: Option<Secret>,
    pub no_heartbeat: bool,
    /// A new webhook does not inherit the CA of the previous one.
    #[serde(rename = "CA")]
    pub ca: Option<String>,
    pub name: Option<String>,
    pub delay_seconds: Option<u32>,
    pub disk_percent: Option<u8>,
    /// Whether to use the settings that were restored from another cluster's snapshot.
    pub resume: bool,
}

impl Settings {
    pub fn delay(&self) -> Duration {
        Duration::from_secs(self.delay_seconds.into())
    }

    #[must_use]
    pub fn with(&self, change: &SettingsChange) -> Self {
        let heartbeat = change.heartbeat.as_ref().or(self.heartbeat.as_ref());
        Self {
            webhook: change.webhook.as_ref().unwrap_or(&self.webhook).clone(),
            format: change.format.unwrap_or(self.format),
            heartbeat: heartbeat.filter(|_| !change.no_heartbeat).cloned(),
            ca: change.ca.as_ref().or(self.ca.as_ref().filter(|_| change.webhook.is_none())).cloned(),
            name: change.name.as_ref().or(self.name.as_ref()).cloned(),
            delay_seconds: change.delay_seconds.unwrap_or(self.delay_seconds),
            disk_percent: change.disk_percent.unwrap_or(self.disk_percent),
        }
    }
}

impl SettingsChange {
    /// Checks the numbers and the name. The crate `corediscover-alerts` checks the URLs.
    pub fn check(&self) -> Result<(), String> {
        // The name is part of an HTTP header for ntfy.
        let is_name = |name: &String| {
            (1..=NAME_BYTES_MAX).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if self.delay_seconds.is_some_and(|seconds| !(1..=DELAY_SECONDS_MAX).contains(&seconds)) {
            Err(format!("the delay must be from 1s to {}h", DELAY_SECONDS_MAX / 3600))
        } else if self.disk_percent.is_some_and(|percent| !(1..=100).contains(&percent)) {
            Err("the disk usage must be from 1 to 100 percent".to_owned())
        } else if !self.name.iter().all(is_name) {
            Err(format!("the name must have 1 to {NAME_BYTES_MAX} ASCII letters, digits, `-`, `_` or `.`"))
        } else if self.no_heartbeat && self.heartbeat.is_some() {
            Err("Heartbeat and NoHeartbeat cannot be combined".to_owned())
        } else {
            Ok(())
        }
    }
}
