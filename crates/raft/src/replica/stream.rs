//! Follows a server's stream of snapshots, commands and keep-alive events, and switches to another server
//! when the stream goes silent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::BytesMut;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_catalog::state::{Catalog, Changes, Command, TableCommand};
use tokio::time::Instant;

use super::Inner;
use crate::rpc::messages::{FollowEvent, FollowQuestion};
use crate::rpc::{Channel, Connection, Method};

/// Idle timeout of a stream: four missed keep-alive events, or two in a large cluster.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long a client stays with a server that has no leader, if there are other servers: that server may be
/// partitioned from the rest. Longer than an election, and longer than a request waits for a leader.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
/// Backoff after the first failure. It doubles up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(20);
/// Maximum backoff between attempts to follow a server.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Maximum accepted snapshot size in bytes.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
/// Minimum time between saves of a changed replica.
const SAVE_PAUSE: Duration = Duration::from_mins(1);

/// Follows a server, switching to the next on failure, until the client stops. Then saves the replica.
pub(super) async fn run(inner: Arc<Inner>) -> anyhow::Result<()> {
    let stop = inner.spawner.stop_token();
    let mut saved = 0;
    let following = async {
        let mut saving = tokio::time::interval_at(Instant::now() + SAVE_PAUSE, SAVE_PAUSE);
        let work = follow_servers(&inner);
        tokio::pin!(work);
        loop {
            tokio::select! {
                biased;
                () = &mut work => return,
                _ = saving.tick() => saved = save(&inner, saved).await,
            }
        }
    };
    tokio::select! {
        biased;
        () = inner.retire.cancelled() => {}
        () = stop.cancelled() => {}
        () = following => {}
    }
    inner.retired.cancel();
    save(&inner, saved).await;
    // Requests are still sent to the server after the updates have ended.
    stop.cancelled().await;
    Ok(())
}

/// Saves the replica if its change counter differs from `saved`, and returns the counter value that is now on
/// disk.
async fn save(inner: &Arc<Inner>, saved: u64) -> u64 {
    let changes = inner.changes.load(Ordering::Acquire);
    let catalog = inner.replica.snapshot();
    if changes == saved || catalog.index() == 0 || inner.file.is_none() {
        return saved;
    }
    let theirs = Arc::clone(inner);
    let write = move || theirs.file.as_ref().map_or(Ok(()), |file| file.save(&catalog));
    match inner.platform.blocking(write).await.and_then(std::convert::identity) {
        Ok(()) => changes,
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "cannot save the local catalog");
            saved
        }
    }
}

async fn follow_servers(inner: &Arc<Inner>) {
    let mut servers = inner.servers.clone();
    // Each client starts at a server derived from its id, to spread the load.
    let mut turn = usize::try_from(inner.identity.node() >> 1).unwrap_or(0);
    let mut pause = PAUSE_FIRST;
    loop {
        let addresses = servers.borrow_and_update().clone();
        if addresses.is_empty() {
            if servers.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        }
        let address = addresses[turn % addresses.len()];
        let begin = Instant::now();
        let ended = follow(inner, address).await;
        inner.failures.fetch_add(1, Ordering::Relaxed);
        inner.server.send_replace(None);
        tracing::debug!(%address, reason = format!("{ended:#}"), "stopped following a server");
        turn = turn.wrapping_add(1);
        pause =
            if begin.elapsed() > PAUSE_MAX { PAUSE_FIRST } else { pause.saturating_mul(2).min(PAUSE_MAX) };
        // A change in the list of servers cuts the backoff short.
        drop(tokio::time::timeout(pause, servers.changed()).await);
    }
}

/// Follows one server, and returns the reason why the stream ended.
async fn follow(inner: &Inner, address: SocketAddr) -> anyhow::Error {
    match try_follow(inner, address).await {
        Ok(()) => anyhow::anyhow!("the server ended the stream"),
        Err(error) => error,
    }
}

async fn try_follow(inner: &Inner, address: SocketAddr) -> anyhow::Result<()> {
    let connection = Connection::open(address, &inner.identity, &inner.spawner).await?;
    let cluster = connection.peer().cluster.clone().context("the server has not joined a cluster yet")?;
    ensure!(inner.identity.adopt(&cluster), "the server is in another cluster");
    // Drop the KV entries that are left from when this agent was a server.
    let mut catalog = inner.replica.snapshot().of_every_agent();
    // Resume only within the same cluster: the indexes of two clusters have nothing in common.
    let goes_on = catalog.cluster() == Some(&cluster) && inner.is_complete.load(Ordering::Relaxed);
    let have = goes_on.then(|| catalog.index());
    let request = encode(&FollowQuestion { have })?;
    let mut events = connection.follow(Method::Follow, request).await?;
    let mut snapshot = BytesMut::new();
    let mut fresh = have.is_some();
    let mut led_at = Instant::now();
    loop {
        let event = tokio::time::timeout(SILENCE_MAX, events.recv())
            .await
            .context("the server's stream timed out")?;
        let Some(event) = event else { return Ok(()) };
        match decode(&event)? {
            FollowEvent::Snapshot { total, piece } => {
                ensure!(total <= SNAPSHOT_BYTES_MAX, "a snapshot of {total} bytes is too large");
                snapshot.extend_from_slice(&piece);
                if snapshot.len() as u64 >= total {
                    catalog = Catalog::from_bytes(&std::mem::take(&mut snapshot))?;
                    // The snapshot of a server that is still receiving the log would empty this replica.
                    let has_some = inner.replica.load().index() > 0;
                    ensure!(
                        !has_some || catalog.cluster().is_some(),
                        "the server has not received its cluster's data yet"
                    );
                    inner.replica.replace(Arc::new(catalog.clone()));
                    inner.changes.fetch_add(1, Ordering::Release);
                    inner.is_complete.store(true, Ordering::Relaxed);
                    fresh = true;
                }
            }
            FollowEvent::Commands(commands) => {
                led_at = Instant::now();
                let (mut changes, mut is_to_save) = (Changes::default(), false);
                for (index, bytes) in commands {
                    if index > catalog.index() {
                        let command = Command::decode(&bytes)?;
                        // Coordinates alone are not worth a save: they change constantly in a large cluster
                        // and are measured again.
                        is_to_save |= !matches!(command, Command::Table(TableCommand::Coordinates(_)));
                        changes.merge(catalog.apply(index, &command).changes);
                    }
                }
                inner.replica.publish(Arc::new(catalog.clone()), &changes);
                inner.changes.fetch_add(u64::from(is_to_save), Ordering::Release);
            }
            FollowEvent::Alive { index, freshness } => {
                *inner.heard.lock() = Some((Instant::now(), freshness));
                if index > catalog.index() {
                    catalog.skip_to(index);
                    inner.replica.publish(Arc::new(catalog.clone()), &Changes::default());
                }
                if freshness.known_leader {
                    led_at = Instant::now();
                }
                let has_others = inner.servers.borrow().len() > 1;
                ensure!(
                    !has_others || led_at.elapsed() < LEADERLESS_MAX,
                    "the server has no contact with a leader"
                );
            }
        }
        if fresh && inner.server.borrow().is_none() {
            let peer = Some(connection.peer().node);
            let channel = Channel::new(address, peer, Arc::clone(&inner.identity), inner.spawner.clone());
            inner.failures.store(0, Ordering::Relaxed);
            inner.server.send_replace(Some(Arc::new(channel)));
        }
    }
}
