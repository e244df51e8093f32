//! Watches new replicas after they have become ready, as `update_config.monitor` requests.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::duration;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_scheduler::model::progress::{Progress, progress};

use super::{Failure, Tick, Waiting};

#[derive(Debug, Clone, Copy)]
struct Watch {
    duration: Duration,
    /// When the unit was first ready.
    since: Option<Duration>,
}

/// The units that have yet to prove themselves, by name.
#[derive(Debug, Clone, Default)]
pub(super) struct Monitor(BTreeMap<String, Watch>);

impl Monitor {
    pub(super) fn add(&mut self, unit: String, duration: Duration) {
        self.0.insert(unit, Watch { duration, since: None });
    }

    /// `tick` has the units that have just become ready.
    pub(super) fn check(&mut self, overview: &Overview, now: Duration, tick: &Tick) -> Result<(), Failure> {
        for (unit, watch) in &mut self.0 {
            if tick.ready.contains(unit) {
                watch.since.get_or_insert(now);
            }
            if let (Some(_), Progress::Failed(reason)) = (watch.since, progress(overview, unit, None, true)) {
                return Err(Failure { unit: unit.clone(), reason, is_timeout: false });
            }
        }
        self.0.retain(|_, watch| watch.since.is_none_or(|since| now < since + watch.duration));
        Ok(())
    }

    /// Adds the units that are being watched to `tick`, and returns whether there are none.
    pub(super) fn is_over(&self, tick: &mut Tick) -> bool {
        let watched = self.0.iter().filter(|(_, watch)| watch.since.is_some());
        let before = tick.waiting.len();
        tick.waiting.extend(watched.map(|(unit, watch)| Waiting {
            unit: unit.clone(),
            reason: format!(
                "it must run for {}, as update_config.monitor requests",
                duration::format(watch.duration)
            ),
        }));
        tick.waiting.len() == before
    }
}
