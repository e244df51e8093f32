//! Maintains the account, and starts the jobs that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::acme::{Acme, AcmeCommand, HostName};
use corediscover_host::{clock, web};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::authority::{Authority, is_account_lost};
use crate::cluster::Cluster;
use crate::job::Job;
use crate::model::{self, Failure};

/// The times in the table are wall-clock times, so they are polled rather than awaited.
const TICK: Duration = Duration::from_millis(1024);
/// This limits the rate of requests. There is no limit on running jobs, because slow names would then delay the others.
const STARTS_PER_TICK: usize = 4;
/// The bounds of the backoff while the CA is down.
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_mins(10);
/// Let's Encrypt limits new accounts for this long. A longer delay could let certificates expire.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(3);

/// Orders and renews certificates until the future is dropped.
pub fn run(cluster: &dyn Cluster) -> BoxFuture<'_, Infallible> {
    Box::pin(async move {
        tokio::select! {
            never = maintain_account(cluster) => never,
            never = run_jobs(cluster) => never,
        }
    })
}

async fn maintain_account(cluster: &dyn Cluster) -> Infallible {
    let (mut backoff, mut retry_at, mut has_failed) = (RETRY_FIRST, Instant::now(), false);
    let mut tried = cluster.table().settings;
    loop {
        let table = cluster.table();
        let is_current = table.current_account().is_some_and(|account| account.email == table.settings.email);
        // An operator's command clears the error.
        let is_requested = table.settings != tried || (has_failed && table.error.is_none());
        let is_needed = (!is_current || table.error.is_some()) && retry_at <= Instant::now();
        if table.settings.is_on() && (is_requested || is_needed) {
            let failure = register(cluster, &table).await.err();
            let requested = failure.as_ref().and_then(|failure| failure.retry_after).unwrap_or_default();
            (tried, has_failed) = (table.settings.clone(), failure.is_some());
            backoff = if has_failed && !is_requested { RETRY_MAX.min(backoff * 3 / 2) } else { RETRY_FIRST };
            retry_at = Instant::now()
                + backoff.max(Duration::from_secs(requested.unsigned_abs()).min(RETRY_AFTER_MAX));
            let (error, now) = (failure.map(|failure| failure.message), cluster.table());
            if error != now.error && now.settings == table.settings {
                if let Some(error) = &error {
                    tracing::warn!("cannot use the ACME CA, retrying: {error}");
                }
                cluster.write(AcmeCommand::SetError(error)).await;
            }
        }
        sleep(TICK).await;
    }
}

async fn register(cluster: &dyn Cluster, table: &Acme) -> Result<(), Failure> {
    let authority = Authority::new(&table.settings).await;
    let authority =
        authority.map_err(|error| Failure { message: web::message(&error), ..Failure::default() })?;
    let account = match authority.register(table.current_account().map(Arc::as_ref)).await {
        Ok(account) => Some(Arc::new(account)),
        Err(error) if is_account_lost(&error) && table.current_account().is_some() => None,
        Err(error) => return Err(authority.failure(&error)),
    };
    if account != table.account {
        cluster.write(AcmeCommand::SetAccount(account)).await;
    }
    Ok(())
}

async fn run_jobs(cluster: &dyn Cluster) -> Infallible {
    let admission = Mutex::new(());
    let (mut jobs, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    let mut next_checks: BTreeMap<HostName, Instant> = BTreeMap::new();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some((name, delay)) = jobs.next() => {
                busy.remove(&name);
                next_checks.insert(name, Instant::now() + delay);
                continue;
            }
            _ = ticks.tick() => {}
        }
        let table = cluster.table();
        next_checks.retain(|name, _| table.hosts.contains_key(name));
        // Renewals continue if the CA has only rejected a new email address.
        let account = table
            .current_account()
            .filter(|account| table.error.is_none() || account.email != table.settings.email);
        let Some(account) = account else { continue };
        for name in due_names(&table, &busy, &next_checks) {
            busy.insert(name.clone());
            let (settings, account) = (table.settings.clone(), account.clone());
            jobs.push(Job { cluster, admission: &admission, settings, account, name }.run());
        }
    }
}

/// Orders come first, and then the probes and queries that have waited longest.
fn due_names(
    table: &Acme,
    busy: &BTreeSet<HostName>,
    next_checks: &BTreeMap<HostName, Instant>,
) -> Vec<HostName> {
    let (now, instant) = (clock::now(), Instant::now());
    let mut due = Vec::new();
    for (name, host) in table.hosts.iter().filter(|(name, host)| host.routed && !busy.contains(name)) {
        let (order, next_check) = (model::may_order(table, host, now), next_checks.get(name));
        if (order.is_some() || next_check.is_none_or(|time| *time <= instant)) && table.settings.covers(name)
        {
            due.push((order.is_none(), order, next_check, name));
        }
    }
    due.sort_unstable();
    due.into_iter().take(STARTS_PER_TICK).map(|(.., name)| name.clone()).collect()
}
