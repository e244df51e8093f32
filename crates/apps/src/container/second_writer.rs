//! Keeps the containers of Compose away from the data of a unit. Two database servers on the same files destroy them.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use bollard::Docker;
use bollard::query_parameters::{EventsOptions, KillContainerOptions, ListContainersOptions};
use corediscover_host::hint::fault;
use corediscover_scheduler::model::guard::GuardedStores;
use futures_util::StreamExt as _;
use jiff::Timestamp;
use tokio::time::sleep;

use super::compose_project::disable_restarts;
use super::stop::writes_to;
use crate::model::container::{COMPOSE_HASH, COMPOSE_ONE_OFF, COMPOSE_PROJECT};

const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// The containers that Compose runs for the services of an application, and that write to a unit's data.
pub(super) struct SecondWriters<'a> {
    pub docker: Docker,
    pub application: &'a str,
    pub stores: &'a GuardedStores,
}

impl SecondWriters<'_> {
    fn filters(&self) -> HashMap<String, Vec<String>> {
        let project = format!("{COMPOSE_PROJECT}={}", self.application);
        let labels = vec![project, COMPOSE_HASH.to_owned(), format!("{COMPOSE_ONE_OFF}=False")];
        HashMap::from([("label".to_owned(), labels)])
    }

    async fn names(&self) -> anyhow::Result<Vec<String>> {
        if self.stores.owned.is_empty() {
            return Ok(Vec::new());
        }
        let options =
            ListContainersOptions { filters: Some(self.filters()), ..ListContainersOptions::default() };
        let mut running =
            self.docker.list_containers(Some(options)).await.context("cannot list the containers")?;
        running
            .retain(|container| container.mounts.iter().flatten().any(|mount| writes_to(mount, self.stores)));
        Ok(running
            .into_iter()
            .filter_map(|container| container.names?.pop())
            .map(|name| name.trim_start_matches('/').to_owned())
            .collect())
    }

    /// Fails while one runs. It was there first, so it has the right to the data.
    pub(super) async fn refuse(&self) -> anyhow::Result<()> {
        match self.names().await?.first() {
            Some(name) => Err(fault(
                format!("Compose's container {name} writes to the same data"),
                "run `docker compose stop` on this machine",
            )),
            None => Ok(()),
        }
    }

    /// Kills each one that starts while the unit's container runs. A clean stop would write to the data.
    pub(super) async fn kill_on_start(&self, mut log: impl FnMut(&str)) -> ! {
        if self.stores.owned.is_empty() {
            std::future::pending::<!>().await;
        }
        let mut filters = self.filters();
        filters.insert("event".to_owned(), vec!["start".to_owned()]);
        loop {
            // The stream connects only after the first search, so it must also replay the events until then.
            let since = Some(Timestamp::now().as_second().to_string());
            let options = EventsOptions { since, until: None, filters: Some(filters.clone()) };
            let mut starts = pin!(self.docker.events(Some(options)));
            self.kill_all(&mut log).await;
            while let Some(Ok(_)) = starts.next().await {
                self.kill_all(&mut log).await;
            }
            sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Errors are ignored, because Docker may be down, or the supervisor of another service may have been faster.
    async fn kill_all(&self, log: &mut impl FnMut(&str)) {
        for name in self.names().await.unwrap_or_default() {
            if self.docker.kill_container(&name, None::<KillContainerOptions>).await.is_ok() {
                log(&format!(
                    "warning: killed Compose's container {name}, which was started on this service's data"
                ));
            }
            drop(disable_restarts(&self.docker, &name).await);
        }
    }
}
