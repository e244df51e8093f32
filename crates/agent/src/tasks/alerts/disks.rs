//! While alerts are on, every agent measures its disks, and reports those that are nearly full.

use std::time::Duration;

use corediscover_agent_core::handle::{ReadMode, ServerRead};
use corediscover_alerts::disks::measure;
use corediscover_alerts::model::mounts::nearly_full;
use corediscover_catalog::alerts::{AlertCommand, Alerts, DiskWatch};
use corediscover_catalog::state::{ServerQuery, ServerRows, Table as _};
use corediscover_host::runtime;

use super::{AlertTask, Pace};

/// A client has no copy of the table, so it polls a server to learn that alerts have been turned on.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// The interval until a new agent has its replica and its node.
const STARTING_INTERVAL: Duration = Duration::from_secs(2);

impl AlertTask {
    pub(super) async fn watch_disks(&self) -> ! {
        loop {
            let revision = self.table().revision;
            let interval = if self.agent.replica.load().node(self.node()).is_none() {
                STARTING_INTERVAL
            } else if let Some(watch) = self.disk_watch().await {
                self.report_disks(&watch).await;
                Pace(Duration::from_secs(watch.delay_seconds.into())).routine()
            } else {
                IDLE_INTERVAL
            };
            self.pause(interval, revision).await;
        }
    }

    async fn disk_watch(&self) -> Option<DiskWatch> {
        // Older servers cannot decode the query.
        if self.agent.replica.load().protocol() < Alerts::PROTOCOL {
            return None;
        }
        let read = ServerRead::new(ServerQuery::DiskWatch(self.node().to_owned()), ReadMode::Stale);
        match self.agent.consensus.read(read).await.ok()?.0.rows {
            ServerRows::DiskWatch(watch) => watch,
            _ => None,
        }
    }

    async fn report_disks(&self, watch: &DiskWatch) {
        let data_dir = self.data_dir.clone();
        let Ok(measured) = runtime::spawn_blocking(move || measure(data_dir.as_deref())).await else {
            return;
        };
        let disks = nearly_full(measured, watch.percent, &watch.reported);
        if disks != watch.reported {
            self.write(AlertCommand::ReportDisks { node: self.node().to_owned(), disks }).await;
        }
    }
}
