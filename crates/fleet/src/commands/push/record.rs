//! Records pushed images in the scheduler's table, and waits until placement can rely on them.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_host::console::Console;
use corediscover_host::hint::WithHint as _;
use corediscover_scheduler::operations::cluster::{Cluster, find_node};

use super::delivery::Delivery;

/// The time for executors to notice an image and to send a heartbeat.
const REPORT_WAIT: Duration = Duration::from_secs(20);

/// Stores the image's ids, and returns whether they replaced the record of other content.
pub(super) fn store(
    cluster: &Cluster<'_>,
    delivery: &Delivery<'_>,
    may_replace: bool,
) -> anyhow::Result<bool> {
    let Delivery { reference, image, ids, .. } = delivery;
    // The record is read again, because it may have changed during a long upload.
    let stored = cluster.overview().and_then(|overview| {
        let old = overview.pushed.get(*reference);
        let is_same = old.is_some_and(|old| image.is_recorded_in(old, ids));
        anyhow::ensure!(is_same || may_replace, "the image was pushed again or forgotten meanwhile");
        let new = image.record(old, ids);
        if old != Some(&new) {
            cluster
                .change(vec![Change::SetImage { reference: (*reference).to_owned(), image: Some(new) }])?;
        }
        Ok(old.is_some() && !is_same)
    });
    stored
        .with_context(|| format!("{reference} was copied, but the scheduler has not recorded it"))
        .hint("push again; machines that have the image need no second upload")
}

fn reports(overview: &Overview, node: &str, reference: &str) -> bool {
    overview.inventories.get(node).is_some_and(|inventory| inventory.images.contains(reference))
}

/// Waits until the machines report their new images, and names the machines on which units cannot use them.
pub(super) fn confirm(
    cluster: &Cluster<'_>,
    deliveries: &[Delivery<'_>],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let holders = |overview: &Overview, delivery: &Delivery<'_>| -> Vec<String> {
        let machines = delivery.holders.iter();
        machines.filter_map(|machine| find_node(cluster, overview, &machine.target.name).ok()).collect()
    };
    let overview = cluster.poll(REPORT_WAIT, |overview| {
        deliveries.iter().all(|delivery| {
            holders(overview, delivery).iter().all(|node| {
                overview.machines[node].presence != Presence::Online
                    || reports(overview, node, delivery.reference)
            })
        })
    })?;
    for delivery in deliveries {
        let (reference, holders) = (delivery.reference, holders(&overview, delivery));
        let (mut silent, mut lacking) = (Vec::new(), Vec::new());
        for node in overview.machines.keys() {
            match (holders.contains(node), reports(&overview, node, reference)) {
                (true, false) => silent.push(node.as_str()),
                (false, false) => lacking.push(node.as_str()),
                // This machine's report may still be about the earlier content.
                (false, true) if delivery.replaces_record => lacking.push(node.as_str()),
                _ => {}
            }
        }
        if !silent.is_empty() {
            output.note(&format!(
                "warning: {reference} is on {}, but the scheduler has no report of it yet; if its units are not \
                 placed, check that corediscover-scheduler.service runs there and is up to date",
                silent.join(", ")
            ));
        }
        if !lacking.is_empty() {
            output.note(&format!(
                "note: {reference} is missing on {}, so its units will not be placed there",
                lacking.join(", ")
            ));
        }
    }
    Ok(())
}
