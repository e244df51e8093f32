//! Mirrors each cluster's machines into the other one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use corediscover_base::count::counted;
use corediscover_catalog::state::Command;
use corediscover_host::hint::{answer, causes, fault};
use corediscover_snapshot::import::NodeRows;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::{Cluster, Nodes};
use crate::model::{Listing, Mirror, Side};

/// Copies expire by time, so a round also runs when nothing has changed.
const WAIT_MAX: Duration = Duration::from_secs(5);
const ROUND_DELAY: Duration = Duration::from_millis(100);
/// How long `--hold` waits for `--follow`.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Logs the failures of a repeated activity once, and its recovery.
pub(crate) struct Outage<'a> {
    activity: &'static str,
    logged: Option<String>,
    /// For an activity that needs Consul: whether Consul's last machine is moving, so that failures are expected.
    is_last_move: Option<&'a AtomicBool>,
}

impl<'a> Outage<'a> {
    pub(crate) fn new(activity: &'static str, is_last_move: Option<&'a AtomicBool>) -> Self {
        Self { activity, logged: None, is_last_move }
    }

    pub(crate) fn note<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        let describe = |error: &anyhow::Error| answer(error).replace('\n', "; ");
        let error = result.as_ref().err().map(describe);
        let is_expected = self.is_last_move.is_some_and(|flag| flag.load(Ordering::Relaxed));
        match &result {
            _ if error == self.logged => {}
            Err(cause) if is_expected => {
                tracing::info!(
                    "{} has stopped while Consul's last server moves: {}",
                    self.activity,
                    causes(cause)
                );
            }
            Err(cause) => tracing::warn!("{} failed and is retried: {}", self.activity, describe(cause)),
            Ok(_) => tracing::info!("{} works again", self.activity),
        }
        self.logged = error;
        result.ok()
    }
}

/// The state of the mirror in one cluster.
struct Half<'a> {
    cluster: &'a Cluster,
    mirror: Mirror,
    reading: Outage<'a>,
    writing: Outage<'a>,
}

impl<'a> Half<'a> {
    fn new(cluster: &'a Cluster, is_last_move: Option<&'a AtomicBool>) -> Self {
        let [reading, writing] =
            ["reading services", "mirroring services"].map(|activity| Outage::new(activity, is_last_move));
        Self { cluster, mirror: Mirror::new(cluster.side), reading, writing }
    }

    /// Returns whether the copies were already up to date.
    async fn update(&mut self, here: Option<&Nodes>, other: Option<&Nodes>, now: Duration) -> bool {
        let Some(here) = here else { return false };
        let commands = self.mirror.plan(&here.listing, other.map(|nodes| &nodes.listing), now);
        if self.writing.note(self.cluster.write_catalog(&commands).await).is_some() {
            for command in &commands {
                if let Command::Deregister(rows) = command
                    && rows.service_id.is_none()
                    && rows.check_id.is_none()
                {
                    tracing::info!("removed the copy {:?} from {}", rows.node, self.cluster.side);
                }
            }
        }
        commands.is_empty()
    }

    async fn changed(&self, nodes: Option<&Nodes>) {
        match nodes {
            Some(nodes) => self.cluster.wait_for_nodes(nodes.index, WAIT_MAX).await,
            None => sleep(RETRY_DELAY).await,
        }
    }
}

/// Runs until Consul is gone and the new cluster has no copies left, and returns the number of machines that Consul had
/// when it was last read. Sends Consul's external nodes to `external`, and keeps `is_last_move` up to date.
pub(crate) async fn run(
    consul: &Cluster,
    ours: &Cluster,
    external: watch::Sender<Vec<NodeRows>>,
    is_last_move: &AtomicBool,
) -> usize {
    let (mut old, mut new) = (Half::new(consul, Some(is_last_move)), Half::new(ours, None));
    let (start, mut status, mut last_seen, mut left) = (Instant::now(), None, None, 0);
    loop {
        let (in_consul, in_ours) = tokio::join!(consul.nodes(), ours.nodes());
        let is_readable = new.reading.note(in_ours).map(|nodes| last_seen = Some(nodes)).is_some();
        let in_ours = last_seen.as_ref().filter(|_| is_readable);
        let distinct = |nodes: Nodes| {
            last_seen.as_ref().map_or(Ok(()), |ours| nodes.check_distinct(ours)).map(|()| nodes)
        };
        let in_consul = old.reading.note(in_consul.and_then(distinct));
        let (in_consul, now) = (in_consul.as_ref(), start.elapsed());
        if let Some(Nodes { listing, .. }) = in_consul {
            left = machines(listing);
            let is_moving =
                |node: &NodeRows| listing.alive(node.name()).is_none() || listing.is_held(node.name());
            is_last_move.store(left <= 1 && listing.nodes().all(is_moving), Ordering::Relaxed);
        }
        let is_current =
            tokio::join!(old.update(in_consul, in_ours, now), new.update(in_ours, in_consul, now));
        match (in_consul, in_ours) {
            (None, Some(nodes)) if status.is_some() && nodes.listing.copies().next().is_none() => {
                return left;
            }
            (Some(in_consul), Some(in_ours)) => {
                let nodes: Vec<_> =
                    in_consul.listing.nodes().filter(|node| node.is_external()).cloned().collect();
                external.send_if_modified(|before| std::mem::replace(before, nodes) != *before);
                let moved = machines(&in_ours.listing);
                if is_current == (true, true) && status.replace((left, moved)) != Some((left, moved)) {
                    tracing::info!(
                        "mirroring {} in Consul and {moved} in the new cluster",
                        counted(left, "machine")
                    );
                }
            }
            _ => {}
        }
        sleep(ROUND_DELAY).await;
        tokio::select! {
            () = old.changed(in_consul) => {}
            () = new.changed(in_ours) => {}
        }
    }
}

fn machines(listing: &Listing) -> usize {
    listing.nodes().filter(|node| listing.alive(node.name()).is_some()).count()
}

/// Keeps a machine's services in both clusters until its next agent reports them. Returns the side it is moving to.
pub async fn hold(consul: &Cluster, ours: &Cluster, machine: &str) -> anyhow::Result<Side> {
    let (in_consul, in_ours) = tokio::try_join!(consul.nodes(), ours.nodes())?;
    in_consul.check_distinct(&in_ours)?;
    let (in_consul, in_ours) = (in_consul.listing, in_ours.listing);
    let (node, destination, there) = match (in_consul.alive(machine), in_ours.alive(machine)) {
        (Some(node), _) => (node, Side::New, &in_ours),
        (None, Some(node)) => (node, Side::Consul, &in_consul),
        (None, None) => {
            return Err(fault(
                format!("{machine:?} is not a live member of either cluster"),
                "pass the name that `consul members` shows, before you stop the machine's agent",
            ));
        }
    };
    let not_mirrored = || {
        fault(
            format!("{machine:?} is not being mirrored to {destination}"),
            "start `corediscover migrate --follow` first, and leave it running. If it is running, check its log",
        )
    };
    there.mirror_of(machine, destination.other()).ok_or_else(not_mirrored)?;
    for (cluster, listing) in [(consul, &in_consul), (ours, &in_ours)] {
        cluster.write_catalog(&listing.hold(node, destination)).await?;
        if !await_acceptance(cluster, node.name()).await? {
            return Err(not_mirrored());
        }
    }
    Ok(destination)
}

/// Returns whether `--follow` accepts a machine's hold in time. Otherwise the hold is withdrawn.
async fn await_acceptance(cluster: &Cluster, machine: &str) -> anyhow::Result<bool> {
    let start = Instant::now();
    loop {
        let nodes = cluster.nodes().await?;
        let withdrawal = nodes.listing.withdraw_hold(machine);
        if withdrawal.is_empty() || start.elapsed() >= ACCEPT_TIMEOUT {
            return cluster.write_catalog(&withdrawal).await.map(|()| withdrawal.is_empty());
        }
        cluster.wait_for_nodes(nodes.index, RETRY_DELAY).await;
    }
}

/// Removes all copies from a cluster, and returns their number.
pub async fn remove_copies(cluster: &Cluster) -> anyhow::Result<usize> {
    let listing = cluster.nodes().await?.listing;
    cluster.write_catalog(&listing.remove_copies()).await?;
    Ok(listing.copies().count())
}
