//! The leader's task that finds the host names of the proxies' routes, and runs the ACME client for them.

use std::sync::Arc;
use std::time::Duration;

use corediscover_acme::{Cluster, model};
use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, Topic};
use corediscover_catalog::acme::{Acme, AcmeCommand, TOKENS_PROTOCOL};
use corediscover_catalog::state::{Command, Reply, TableCommand, TableName};
use corediscover_host::{clock, runtime};
use corediscover_proxy::model::certificate_names;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{RETRY_PAUSE, while_leading};

/// After the routes are computed, the task waits this many times as long, because the catalog may change continuously.
const IDLE_FACTOR: u32 = 20;
/// Unused rows expire without any change to the catalog.
const CLEANUP_INTERVAL: Duration = Duration::from_hours(1);

pub(crate) struct AcmeTask {
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
}

impl AcmeTask {
    pub(crate) async fn run(self, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
        while_leading(leading, || self.lead()).await
    }

    async fn lead(&self) -> ! {
        let mut table = self.replica.watch(Topic::Table(TableName::Acme));
        while !self.table().settings.is_on() {
            table.changed().await;
        }
        self.catch_up().await;
        tokio::select! {
            never = self.follow_routes() => never,
            never = corediscover_acme::run(self) => never,
        }
    }

    async fn catch_up(&self) {
        while self.consensus.barrier(ReadMode::Default).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_routes(&self) -> ! {
        let mut services = self.replica.watch(Topic::Discovery);
        let mut table = self.replica.watch(Topic::Table(TableName::Acme));
        loop {
            let (catalog, begin) = (self.replica.snapshot(), Instant::now());
            let command = runtime::spawn_blocking(move || {
                model::set_routes(catalog.table(), certificate_names(&catalog), clock::now())
            })
            .await;
            let delay = RETRY_PAUSE.max(begin.elapsed() * IDLE_FACTOR);
            if let Ok(Some(command)) = command {
                self.write(command).await;
            }
            sleep(delay).await;
            tokio::select! {
                () = services.changed() => {}
                () = table.changed() => {}
                () = sleep(CLEANUP_INTERVAL) => {}
            }
        }
    }
}

impl Cluster for AcmeTask {
    fn table(&self) -> Acme {
        self.replica.load().table::<Acme>().clone()
    }

    fn records_tokens(&self) -> bool {
        self.replica.load().protocol() >= TOKENS_PROTOCOL
    }

    fn write(&self, command: AcmeCommand) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            loop {
                match self.consensus.propose(Command::Table(TableCommand::Acme(command.clone()))).await {
                    Ok(reply) => {
                        self.catch_up().await;
                        return reply == Reply::Bool(true);
                    }
                    Err(error) => tracing::debug!(%error, "cannot write the state of ACME, retrying"),
                }
                sleep(RETRY_PAUSE).await;
            }
        })
    }
}
