//! Summarizes how much data a cluster holds and when it was last written, so that an operator can decide
//! which of two clusters to keep.

use std::fmt;
use std::time::Duration;

use corediscover_base::count::{counted, roughly};
use serde::{Deserialize, Serialize};

use crate::state::{CONSUL_SERVICE, Catalog};

/// A cluster's data size and recent activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSummary {
    /// Number of KV entries.
    pub keys: usize,
    /// Number of service instances, excluding the servers' own `consul` service.
    pub services: usize,
    /// Seconds since the leader last saw a KV entry or service change.
    pub quiet_seconds: u64,
    /// Age of the leader's data directory in seconds, if known.
    #[serde(default)]
    pub age_seconds: Option<u64>,
}

/// Formats a summary such as `12 keys, 3 services, created 2 days ago, last written 5 minutes ago`.
impl fmt::Display for DataSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, ", counted(self.keys, "key"), counted(self.services, "service"))?;
        if let Some(age) = self.age_seconds {
            write!(f, "created {} ago, ", roughly(Duration::from_secs(age)))?;
        }
        write!(f, "last written {} ago", roughly(Duration::from_secs(self.quiet_seconds)))
    }
}

/// Tracks when the leader last saw a write. Earlier writes are dated to the start of its leadership.
#[derive(Debug, Default)]
pub(super) struct Activity {
    seen: Option<([u64; 3], Duration)>,
}

impl Activity {
    /// Checks for new writes. Call it often, because a write is dated to the call that notices it.
    pub(super) fn observe(&mut self, now: Duration, catalog: &Catalog) {
        let indexes = catalog.table_indexes();
        let last = [indexes.kv, indexes.tombstones, indexes.services];
        if self.seen.is_none_or(|(before, _)| before != last) {
            self.seen = Some((last, now));
        }
    }

    pub(super) fn holdings(&self, now: Duration, catalog: &Catalog) -> DataSummary {
        let services = catalog.services().filter(|row| &*row.name != CONSUL_SERVICE);
        DataSummary {
            keys: catalog.kv_count(),
            services: services.map(|row| row.instances.len()).sum(),
            quiet_seconds: self.seen.map_or(0, |(_, at)| now.saturating_sub(at).as_secs()),
            age_seconds: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Activity;
    use crate::state::{Catalog, Command, Condition, KvWrite};

    #[test]
    fn holdings_show_the_number_of_keys_and_the_time_since_the_last_write() {
        let (mut catalog, mut activity) = (Catalog::default(), Activity::default());
        let seconds = Duration::from_secs;
        activity.observe(seconds(0), &catalog);
        activity.observe(seconds(90), &catalog);
        let text = activity.holdings(seconds(100), &catalog).to_string();
        assert_eq!(text, "0 keys, 0 services, last written 1 minute ago");
        let condition = Condition::None;
        let write = KvWrite { key: "a".to_owned(), value: "1".into(), flags: 0, condition };
        catalog.apply(1, &Command::KvWrite(write));
        activity.observe(seconds(101), &catalog);
        let mut holds = activity.holdings(seconds(103), &catalog);
        holds.age_seconds = Some(3 * 86_400);
        assert_eq!(holds.to_string(), "1 key, 0 services, created 3 days ago, last written 2 seconds ago");
    }
}
