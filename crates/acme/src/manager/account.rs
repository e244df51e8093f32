//! Registers the cluster's account at the CA, and records the account or the error in the log.

use std::sync::Arc;

use corediscover_catalog::acme::{Acme, AcmeCommand, Settings};
use corediscover_host::web;
use tokio::time::{Instant, sleep};

use super::TICK;
use super::retry::RetrySchedule;
use crate::authority::{Authority, is_account_lost};
use crate::cluster::Cluster;
use crate::model::Failure;

pub(super) async fn maintain(cluster: &dyn Cluster) -> ! {
    let mut schedule = RetrySchedule::new(cluster.table().settings);
    loop {
        let table = cluster.table();
        if let Some(trigger) = schedule.trigger(&table, Instant::now()) {
            let result = register(cluster, &table).await;
            schedule.record(trigger, table.settings.clone(), &result, Instant::now());
            update_error(cluster, &table.settings, result.err().map(|failure| failure.message)).await;
        }
        sleep(TICK).await;
    }
}

async fn register(cluster: &dyn Cluster, table: &Acme) -> Result<(), Failure> {
    let authority = Authority::new(&table.settings)
        .await
        .map_err(|error| Failure { message: web::message(&error), ..Failure::default() })?;
    let account = match authority.register(table.current_account().map(Arc::as_ref)).await {
        Ok(account) => Some(Arc::new(account)),
        // Once the lost account is removed from the table, the next attempt creates a new one.
        Err(error) if is_account_lost(&error) && table.current_account().is_some() => None,
        Err(error) => return Err(authority.failure(&error)),
    };
    if account != table.account {
        cluster.write(AcmeCommand::SetAccount(account)).await;
    }
    Ok(())
}

/// Sets or clears the table's error after an attempt that used `settings`.
async fn update_error(cluster: &dyn Cluster, settings: &Settings, error: Option<String>) {
    let table = cluster.table();
    // If an operator has changed the settings during the attempt, its result is outdated.
    if *table.settings != *settings || table.error == error {
        return;
    }
    if let Some(error) = &error {
        tracing::warn!("cannot use the ACME CA, retrying: {error}");
    }
    cluster.write(AcmeCommand::SetError(error)).await;
}
