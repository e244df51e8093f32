//! Logging configuration: the format, and destinations other than stderr.

use std::path::PathBuf;
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::hint::WithHint as _;
use corediscover_host::log::{Facility, FileSettings, Outputs};

/// Consul's default for `log_rotate_duration`.
const AGE_MAX: Duration = Duration::from_hours(24);

/// The logging keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys, without `log_`")]
pub struct LogFragment {
    pub json: Option<bool>,
    pub file: Option<PathBuf>,
    pub rotate_bytes: Option<i64>,
    pub rotate_duration: Option<Duration>,
    pub rotate_max_files: Option<i64>,
    pub enable_syslog: Option<bool>,
    pub syslog_facility: Option<String>,
}

impl LogFragment {
    /// Reads a supported key; returns `false` if it is not a logging key.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        match name {
            "log_json" => self.json = Some(item.boolean()?),
            "log_file" => self.file = item.given_text()?.map(PathBuf::from),
            "log_rotate_bytes" => self.rotate_bytes = Some(item.number()?),
            "log_rotate_duration" => self.rotate_duration = Some(item.duration()?),
            "log_rotate_max_files" => self.rotate_max_files = Some(item.number()?),
            "enable_syslog" => self.enable_syslog = Some(item.boolean()?),
            "syslog_facility" => self.syslog_facility = Some(item.text()?.trim().to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self`; values in `later` take precedence.
    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            json: later.json.or(self.json),
            file: later.file.or(self.file),
            rotate_bytes: later.rotate_bytes.or(self.rotate_bytes),
            rotate_duration: later.rotate_duration.or(self.rotate_duration),
            rotate_max_files: later.rotate_max_files.or(self.rotate_max_files),
            enable_syslog: later.enable_syslog.or(self.enable_syslog),
            syslog_facility: later.syslog_facility.or(self.syslog_facility),
        }
    }

    pub(super) fn check(self) -> anyhow::Result<Outputs> {
        let positive = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
        let file = self.file.map(|path| FileSettings {
            path,
            bytes_max: self.rotate_bytes.and_then(positive),
            age_max: self.rotate_duration.filter(|age| !age.is_zero()).unwrap_or(AGE_MAX),
            // As in Consul, 0 keeps all rotated files and a negative number keeps none.
            kept_max: self
                .rotate_max_files
                .filter(|number| *number != 0)
                .map(|number| number.try_into().unwrap_or(0)),
        });
        let facility = self.syslog_facility.filter(|name| !name.is_empty());
        let syslog = self.enable_syslog.unwrap_or(false).then(|| match &facility {
            Some(name) => {
                name.parse::<Facility>().hint("syslog_facility must be a name such as LOCAL0 or DAEMON")
            }
            None => Ok(Facility::default()),
        });
        Ok(Outputs { json: self.json.unwrap_or(false), file, syslog: syslog.transpose()? })
    }
}
