//! Batches reads of single KV entries. Reads that are ready at the same time go to the server in one request,
//! because a request costs more than the read itself.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use corediscover_agent_core::handle::{Freshness, NoLeader, ReadMode, ServerRead};
use corediscover_catalog::state::tables::acl::Authorization;
use corediscover_catalog::state::{KvAnswer, KvQuery, ServerAnswer, ServerQuery, ServerRows};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Inner;

/// Capacity of the read queue. Further reads wait until there is room.
pub(super) const WAITING_MAX: usize = 4096;
/// Maximum number of reads in one request.
const TOGETHER_MAX: usize = 64;
/// Maximum time that reads wait for the previous request to complete, so that all reads that start meanwhile
/// share the next request. The response usually comes sooner. A slow request, such as one that waits for a
/// leader, must not delay others.
const GATHERING_MAX: Duration = Duration::from_millis(2);

/// A read that is waiting for its result.
pub(super) struct Waiter {
    query: KvQuery,
    mode: ReadMode,
    tokens: Vec<Authorization>,
    /// Receives `None` if the server refused one of the batch's tokens.
    response: oneshot::Sender<Option<(KvAnswer, Freshness)>>,
}

impl Inner {
    /// Reads a KV entry, batched with concurrent reads. Returns `None` if the read must be sent alone, because it
    /// is of another kind or because a token in its batch has changed.
    pub(super) async fn read_in_batch(
        &self,
        read: &ServerRead,
    ) -> Result<Option<(ServerAnswer, Freshness)>, NoLeader> {
        let (tokens, query) = match &read.query {
            ServerQuery::Authorized(tokens, query) => (tokens.clone(), &**query),
            query => (Vec::new(), query),
        };
        let (ServerQuery::Keys(query @ KvQuery::Get { .. }), None) = (query, read.blocking) else {
            return Ok(None);
        };
        let (response, received) = oneshot::channel();
        let waiter = Waiter { query: query.clone(), mode: read.mode, tokens, response };
        self.key_reads.send(waiter).await.map_err(|_| NoLeader)?;
        Ok(received.await.map_err(|_| NoLeader)?.map(|(found, freshness)| {
            (ServerAnswer { index: found.index, rows: ServerRows::Keys(found.rows) }, freshness)
        }))
    }
}

/// Sends the reads until the client stops.
pub(super) async fn run(
    inner: Weak<Inner>,
    mut reads: mpsc::Receiver<Waiter>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut group: Vec<Waiter> = Vec::new();
    let mut under_way = FuturesUnordered::new();
    let mut requests = 0_u64;
    // The latest request while it is in flight, and the deadline until which other reads wait for it.
    let mut last: Option<(u64, Instant)> = None;
    // The timer for that deadline. It is created once and then only reset, because a new timer with the
    // earliest deadline costs a system call to wake the runtime's I/O driver.
    let alarm = sleep_until(Instant::now());
    tokio::pin!(alarm);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            Some(ended) = under_way.next() => {
                last = unless_ended(last, ended);
                continue;
            }
            count = reads.recv_many(&mut group, TOGETHER_MAX) => if count == 0 {
                // No reads can arrive any more, but the task must last until the process stops.
                stop.cancelled().await;
                return Ok(());
            },
        }
        last = last.filter(|(_, until)| group.len() < TOGETHER_MAX && Instant::now() < *until);
        if let Some((_, until)) = last {
            alarm.as_mut().reset(until);
        }
        while last.is_some() {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                Some(ended) = under_way.next() => last = unless_ended(last, ended),
                () = alarm.as_mut() => last = None,
            }
        }
        // Let runnable tasks add their reads first. On a busy agent more may follow them; a lone read is not
        // delayed.
        while group.len() < TOGETHER_MAX {
            tokio::task::yield_now().await;
            let room = TOGETHER_MAX - group.len();
            if reads.recv_many(&mut group, room).now_or_never().unwrap_or(0) == 0 {
                break;
            }
        }
        while let Some(mode) = group.first().map(|waiter| waiter.mode) {
            let (same, others) = group.into_iter().partition(|waiter| waiter.mode == mode);
            group = others;
            requests += 1;
            last = Some((requests, Instant::now() + GATHERING_MAX));
            under_way.push(call_server(inner.clone(), mode, same, requests));
        }
    }
}

fn unless_ended(last: Option<(u64, Instant)>, ended: u64) -> Option<(u64, Instant)> {
    last.filter(|(request, _)| *request != ended)
}

/// Sends requests until the server has responded to all these reads; each response holds as many results as
/// fit into one message. If no server can be reached, the waiters see their channels close. Returns `number`.
async fn call_server(inner: Weak<Inner>, mode: ReadMode, mut waiters: Vec<Waiter>, number: u64) -> u64 {
    while !waiters.is_empty() {
        let Some(inner) = inner.upgrade() else { break };
        let queries = waiters.iter().map(|waiter| waiter.query.clone()).collect();
        let tokens: BTreeSet<_> = waiters.iter().flat_map(|waiter| &waiter.tokens).copied().collect();
        let mut query = ServerQuery::Together(queries);
        if !tokens.is_empty() {
            query = ServerQuery::Authorized(tokens.into_iter().collect(), Box::new(query));
        }
        let read = ServerRead::new(query, mode);
        let Ok((response, freshness)) = inner.read_at_server(&read).await else { break };
        if matches!(response.rows, ServerRows::TokenChanged(_)) {
            for waiter in waiters {
                drop(waiter.response.send(None));
            }
            break;
        }
        let found = response.rows.into_together();
        if found.is_empty() {
            break;
        }
        let count = found.len().min(waiters.len());
        for (waiter, found) in waiters.drain(..count).zip(found) {
            // The reader may have gone away.
            drop(waiter.response.send(Some((found, freshness))));
        }
    }
    number
}
