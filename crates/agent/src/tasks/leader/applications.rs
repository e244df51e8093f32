//! The leader's task that keeps the names, stable addresses and routes of applications in step with their units and pins.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, Replica, Topic};
use corediscover_catalog::applications::{Applications, definitions};
use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::application::RECORD_PREFIX;
use corediscover_catalog::state::{Catalog, Command, TableCommand, TableName};
use corediscover_catalog::strays;
use corediscover_host::runtime::compute;
use tokio::sync::watch;
use tokio::time::sleep;

use super::while_leading;

/// The writes keep failing while a server has an earlier release.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The delay after each derivation, for each unit, because every report of an executor changes the scheduler's table.
const DELAY_PER_UNIT: Duration = Duration::from_micros(250);
/// With more units, the derivation would delay other tasks.
const UNITS_MANY: usize = 32;

pub(crate) struct ApplicationsTask {
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
}

impl ApplicationsTask {
    pub(crate) async fn run(self, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
        while_leading(leading, || self.lead()).await
    }

    async fn lead(&self) -> ! {
        let [mut units, mut networks, mut own] =
            [TableName::Schedule, TableName::ContainerNetwork, TableName::Applications]
                .map(|table| self.replica.watch(Topic::Table(table)));
        let mut records = self.replica.watch(Topic::KeyPrefix(RECORD_PREFIX.into()));
        loop {
            let catalog = self.replica.snapshot();
            let count = catalog.table::<Schedule>().units.len();
            let due = compute(count > UNITS_MANY, move || commands(&catalog)).await;
            if !self.write(due).await {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            sleep(DELAY_PER_UNIT.saturating_mul(count.try_into().unwrap_or(u32::MAX))).await;
            tokio::select! {
                biased;
                () = units.changed() => {}
                () = networks.changed() => {}
                () = own.changed() => {}
                () = records.changed() => {}
            }
        }
    }

    /// Returns whether all commands were committed.
    async fn write(&self, commands: Vec<Command>) -> bool {
        for command in commands {
            if let Err(error) = self.consensus.propose(command).await {
                tracing::debug!(%error, "cannot update the applications, retrying");
                return false;
            }
        }
        true
    }
}

fn commands(catalog: &Catalog) -> Vec<Command> {
    let wanted = definitions(catalog.table(), |name| catalog.kv_value(&format!("{RECORD_PREFIX}{name}")));
    let changes = catalog.table::<Applications>().commands(wanted, catalog.table());
    let changes = changes.into_iter().map(|change| Command::Table(TableCommand::Applications(change)));
    strays::deregistrations(catalog).into_iter().chain(changes).collect()
}
