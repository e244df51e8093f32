//! Reads of single keys. Those that are ready together go to the server in one request, because a request costs more than
//! the read itself.

use std::sync::Weak;
use std::time::Duration;

use corediscover_model::catalog::{KvQuery, ServerAnswer, ServerQuery, ServerRows};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Inner;
use crate::handle::{NoLeader, ReadMode, ServerRead};
use crate::rpc::messages::{KvReadAnswer, ServerReadAnswer};

/// Most reads that wait to be sent; further ones are delayed until there is room in the queue.
pub(super) const WAITING_MAX: usize = 4096;
/// Most reads in one request.
const TOGETHER_MAX: usize = 64;
/// How long reads wait for the answer to the last request, so that all that begin meanwhile share the next one. Usually it comes
/// sooner. A request that takes long, such as one that waits for a leader, must not delay others.
const GATHERING_MAX: Duration = Duration::from_millis(2);

/// A read that waits for its answer.
pub(super) struct Waiter {
    query: KvQuery,
    mode: ReadMode,
    answer: oneshot::Sender<KvReadAnswer>,
}

impl Inner {
    /// Reads a key, together with others that are read now.
    pub(super) async fn read_key(&self, query: KvQuery, mode: ReadMode) -> ServerReadAnswer {
        let (answer, answered) = oneshot::channel();
        self.key_reads.send(Waiter { query, mode, answer }).await.map_err(|_| NoLeader)?;
        let (found, freshness) = answered.await.map_err(|_| NoLeader)??;
        Ok((ServerAnswer { index: found.index, rows: ServerRows::Keys(found.rows) }, freshness))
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
    // The last request while it has no answer, and until when others wait for that.
    let mut last: Option<(u64, Instant)> = None;
    // Ends that wait. It is set once and then only moved: a new timer that is the next to ring makes the runtime interrupt its wait
    // for sockets, with a system call.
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
        // Tasks that can run now add their reads first. On a busy agent others can run after them; a lone read does not wait for
        // any.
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
            under_way.push(ask(inner.clone(), mode, same, requests));
        }
    }
}

fn unless_ended(last: Option<(u64, Instant)>, ended: u64) -> Option<(u64, Instant)> {
    last.filter(|(request, _)| *request != ended)
}

/// Asks the server until it has answered all these reads: it answers as many at once as fit into one message. Whoever gets no
/// answer learns from his closed channel that no server could be asked. Returns `number`.
async fn ask(inner: Weak<Inner>, mode: ReadMode, mut waiters: Vec<Waiter>, number: u64) -> u64 {
    while !waiters.is_empty() {
        let Some(inner) = inner.upgrade() else { break };
        let queries = waiters.iter().map(|waiter| waiter.query.clone()).collect();
        let read = ServerRead::new(ServerQuery::Together(queries), mode);
        let Ok((answer, freshness)) = inner.read_at_server(&read).await else { break };
        let found = answer.rows.into_together();
        if found.is_empty() {
            break;
        }
        let count = found.len().min(waiters.len());
        for (waiter, found) in waiters.drain(..count).zip(found) {
            // The reader may have gone away.
            drop(waiter.answer.send(Ok((found, freshness))));
        }
    }
    number
}
