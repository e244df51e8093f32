//! Sends the machine's reports to the leader, and receives its plan and its lease.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::messages::{Heartbeat, Plan, Report};
use corediscover_catalog::schedule::{
    HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, INDEX_PATH, LEASE, MACHINE_PATH,
};
use corediscover_client::{Client, Reply};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::ErrorLog;

const INDEX_WAIT: Duration = Duration::from_mins(1);
const INDEX_RETRY: Duration = Duration::from_secs(5);

/// The result of the last successful heartbeat. A lease is valid only together with its plan.
#[derive(Clone, Default)]
pub(super) struct Contact {
    pub(super) plan: Option<Arc<Plan>>,
    pub(super) lease_end: Option<Instant>,
}

impl Contact {
    /// The end of the lease for this contact's plan, which `latest` may have renewed.
    pub(super) fn renewed_lease_end(&self, latest: &Self) -> Option<Instant> {
        if self.plan == latest.plan { latest.lease_end } else { self.lease_end }
    }
}

pub(super) async fn send(
    client: &Client,
    reports: watch::Receiver<Option<Report>>,
    contact: watch::Sender<Contact>,
) -> ! {
    let table_changed = Notify::new();
    tokio::select! {
        never = follow_table(client, &table_changed) => never,
        never = repeat(client, reports, contact, &table_changed) => never,
    }
}

/// The plan arrives only with a heartbeat, so errors merely delay it. The heartbeats log them.
async fn follow_table(client: &Client, changed: &Notify) -> ! {
    let (mut index, wait) = (0, format!("{}s", INDEX_WAIT.as_secs()));
    loop {
        let last = index.to_string();
        let query = [("index", last.as_str()), ("wait", wait.as_str())];
        let reply = client.get_blocking(INDEX_PATH, &query, INDEX_WAIT).await.and_then(Reply::accepted);
        match reply.ok().and_then(|reply| reply.index()) {
            Some(next) if next != index => {
                index = next;
                changed.notify_one();
            }
            Some(_) => {}
            None => sleep(INDEX_RETRY).await,
        }
    }
}

async fn repeat(
    client: &Client,
    mut reports: watch::Receiver<Option<Report>>,
    contact: watch::Sender<Contact>,
    table_changed: &Notify,
) -> ! {
    let mut log = ErrorLog::default();
    loop {
        let (sent, report) = (Instant::now(), reports.borrow_and_update().clone());
        let epoch = contact.borrow().plan.as_ref().map_or(0, |plan| plan.epoch);
        if let Some(report) = report
            && let Some(plan) =
                log.check("cannot send heartbeats", exchange(client, &Heartbeat { epoch, report }).await)
        {
            contact.send_if_modified(|contact| {
                let is_new = plan.is_some();
                *contact = Contact { plan: plan.or(contact.plan.take()), lease_end: Some(sent + LEASE) };
                is_new
            });
        }
        tokio::select! {
            () = sleep_until(sent + HEARTBEAT_INTERVAL) => {}
            _ = reports.changed() => {}
            () = table_changed.notified() => {}
        }
    }
}

async fn exchange(client: &Client, heartbeat: &Heartbeat) -> anyhow::Result<Option<Arc<Plan>>> {
    let request = client.put(MACHINE_PATH, &[], serde_json::to_vec(heartbeat)?);
    let response = timeout(HEARTBEAT_TIMEOUT, request).await.ok().context("the leader does not respond")?;
    Ok(response?.accepted()?.json(MACHINE_PATH)?)
}
