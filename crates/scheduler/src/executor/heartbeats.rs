//! Sends the machine's reports to the leader, and receives its plan and its lease.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_catalog::schedule::messages::{Heartbeat, Plan, Report};
use corediscover_catalog::schedule::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, LEASE, MACHINE_PATH};
use corediscover_client::Client;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::ErrorLog;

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
    mut reports: watch::Receiver<Option<Report>>,
    contact: watch::Sender<Contact>,
) -> Infallible {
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
        // A changed report is sent at once.
        drop(timeout_at(sent + HEARTBEAT_INTERVAL, reports.changed()).await);
    }
}

async fn exchange(client: &Client, heartbeat: &Heartbeat) -> anyhow::Result<Option<Arc<Plan>>> {
    let request = client.put(MACHINE_PATH, &[], serde_json::to_vec(heartbeat)?);
    let response = timeout(HEARTBEAT_TIMEOUT, request).await.ok().context("the leader does not respond")?;
    Ok(response?.accepted()?.json(MACHINE_PATH)?)
}
