//! The leader surveys the catalog, and queues the start and the end of each lasting problem.

use corediscover_alerts::model::survey::{LeaderView, survey};
use corediscover_alerts::model::tracker::{Tick, Tracker};
use corediscover_catalog::alerts::{AlertCommand, Alerts};
use corediscover_host::{clock, runtime};
use tokio::time::{Instant, sleep};

use super::{AlertTask, Pace};

/// This keeps a log entry below about 150 kB.
const EVENTS_PER_ENTRY_MAX: usize = 100;

impl AlertTask {
    pub(super) async fn keep_detecting(&self) -> ! {
        loop {
            self.wait_for(|table| table.active().map(drop)).await;
            self.detect_while_active().await;
        }
    }

    async fn detect_while_active(&self) {
        let (mut tracker, mut previous) = (Tracker::default(), Instant::now());
        while let Some(settings) = self.table().active().cloned() {
            let interval = Pace::of(&settings).survey();
            self.pause(interval, self.table().revision).await;
            if !self.has_quorum().await {
                sleep(interval).await;
                continue;
            }
            // Nothing is known about the time in which this process was stalled or had no quorum.
            let elapsed = std::mem::replace(&mut previous, Instant::now()).elapsed().min(interval * 2);
            let tick = Tick { now: clock::now(), elapsed, delay: settings.delay() };
            let view = LeaderView {
                node: self.node().to_owned(),
                absent_voters: self.voters().await.absent,
                federation: self.agent.federation.view().await.map_or_default(|report| report.problems),
            };
            let catalog = self.agent.replica.snapshot();
            let table = catalog.table::<Alerts>().clone();
            // The scheduler's overview of a large cluster would delay Raft's heartbeats.
            let Ok(found) = runtime::spawn_blocking(move || survey(&catalog, &view, tick.now)).await else {
                continue;
            };
            for events in tracker.step(&table, &found, tick).chunks(EVENTS_PER_ENTRY_MAX) {
                if !self.write(AlertCommand::Record(events.to_vec())).await {
                    break;
                }
            }
        }
    }
}
