//! The schedule of snapshots, and the destination of their uploads.

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

const INTERVAL_MIN: u32 = 10;
const INTERVAL_MAX: u32 = 7 * 86_400;
/// The limit for each of `keep` and `keep_daily`. Every server lists its files in the log.
const KEEP_MAX: usize = 400;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Settings {
    pub enabled: bool,
    pub interval_seconds: u32,
    /// The number of latest snapshots that are kept.
    pub keep: usize,
    /// The number of earlier days whose last snapshot is also kept.
    pub keep_daily: usize,
    pub upload: Option<Upload>,
}

impl Default for Settings {
    fn default() -> Self {
        Self { enabled: false, interval_seconds: 3600, keep: 24, keep_daily: 7, upload: None }
    }
}

/// A bucket in S3-compatible storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Upload {
    /// `https://HOST/BUCKET`, optionally with a prefix for the objects.
    #[serde(rename = "URL")]
    pub url: String,
    pub region: String,
    #[serde(rename = "AccessKeyID")]
    pub access_key_id: String,
    pub secret_access_key: Secret,
    /// The public SSH or age keys that can decrypt the uploads.
    pub recipients: Vec<String>,
    /// The PEM certificates that verify the server; `None` for those of the machine.
    #[serde(rename = "CA")]
    pub ca: Option<String>,
    /// Whether old uploads are left to the bucket's lifecycle rules.
    pub keep_all: bool,
}

/// A change to the settings. Everything that it does not mention stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct SettingsChange {
    pub enabled: Option<bool>,
    pub interval_seconds: Option<u32>,
    pub keep: Option<usize>,
    pub keep_daily: Option<usize>,
    pub upload: Option<Upload>,
    pub no_upload: bool,
}

impl Settings {
    #[must_use]
    pub fn with(&self, change: &SettingsChange) -> Self {
        Self {
            enabled: change.enabled.unwrap_or(self.enabled),
            interval_seconds: change.interval_seconds.unwrap_or(self.interval_seconds),
            keep: change.keep.unwrap_or(self.keep),
            keep_daily: change.keep_daily.unwrap_or(self.keep_daily),
            upload: change.upload.as_ref().or(self.upload.as_ref()).filter(|_| !change.no_upload).cloned(),
        }
    }
}

impl SettingsChange {
    /// Checks the numbers. The crate `corediscover-backup` checks the upload.
    pub fn check(&self) -> Result<(), String> {
        if self.interval_seconds.is_some_and(|seconds| !(INTERVAL_MIN..=INTERVAL_MAX).contains(&seconds)) {
            Err(format!("the interval must be from {INTERVAL_MIN}s to {}h", INTERVAL_MAX / 3600))
        } else if self.keep.is_some_and(|count| !(1..=KEEP_MAX).contains(&count)) {
            Err(format!("the number of snapshots to keep must be from 1 to {KEEP_MAX}"))
        } else if self.keep_daily.is_some_and(|count| count > KEEP_MAX) {
            Err(format!("the number of daily snapshots to keep must be at most {KEEP_MAX}"))
        } else if self.no_upload && self.upload.is_some() {
            Err("Upload and NoUpload cannot be combined".to_owned())
        } else {
            Ok(())
        }
    }
}
