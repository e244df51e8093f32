//! The report about scheduled snapshots, which has no secrets.

use std::collections::BTreeMap;

use corediscover_base::count::relative;
use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::TOLERANCE;
use super::settings::Settings;
use super::table::{Backups, Store, StoredSnapshot};
use crate::schedule::overview::Alarm;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// The time for which the report was made.
    pub time: i64,
    pub settings: Settings,
    pub revision: u64,
    pub servers: BTreeMap<String, Store>,
    pub bucket: Option<Store>,
    pub alarms: Vec<Alarm>,
}

impl Store {
    /// The newest snapshot. One from the future was taken with a wrong clock, and must not hide later failures.
    pub fn newest(&self, now: i64) -> Option<&StoredSnapshot> {
        self.snapshots.iter().rfind(|snapshot| snapshot.time <= now + TOLERANCE)
    }
}

impl Backups {
    pub fn report(&self, now: i64) -> Report {
        let mut settings = Settings::clone(&self.settings);
        if let Some(upload) = &mut settings.upload {
            upload.secret_access_key = Secret::default();
        }
        Report {
            time: now,
            alarms: if settings.enabled { self.alarms(now) } else { Vec::new() },
            settings,
            revision: self.revision,
            servers: BTreeMap::clone(&self.servers),
            bucket: self.bucket.as_deref().cloned(),
        }
    }

    fn alarms(&self, now: i64) -> Vec<Alarm> {
        let alarm = |message, cause| Alarm {
            message,
            cause,
            fix: "corediscover snapshot schedule # tries again at once, after you have fixed the cause"
                .to_owned(),
        };
        let newest_time = |store: &Store| store.newest(now).map(|snapshot| snapshot.time);
        let too_old = |what: &str, newest: Option<i64>| {
            let limit = 2 * i64::from(self.settings.interval_seconds) + TOLERANCE;
            let cause = match newest {
                Some(time) => format!("it was taken {}", relative(time - now)),
                None => {
                    format!("there has been none since the schedule was set {}", relative(self.since - now))
                }
            };
            (now - newest.unwrap_or(self.since) > limit)
                .then(|| alarm(format!("the newest {what} is too old"), cause))
        };
        let failures = self.servers.iter().filter_map(|(node, store)| {
            Some(alarm(format!("{node} cannot save scheduled snapshots"), store.error.clone()?))
        });
        let upload = self.settings.upload.as_ref().and_then(|upload| {
            match self.bucket.as_ref().and_then(|bucket| bucket.error.clone()) {
                Some(error) => Some(alarm(format!("the upload of snapshots to {} fails", upload.url), error)),
                None => too_old("uploaded snapshot", self.bucket.as_deref().and_then(newest_time)),
            }
        });
        let newest = self.servers.values().filter_map(newest_time).max();
        too_old("scheduled snapshot", newest).into_iter().chain(failures).chain(upload).collect()
    }
}
