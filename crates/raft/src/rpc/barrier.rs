//! Batches read index requests: one request to the leader serves all reads that were waiting when it was sent.
//!
//! A read that arrives during a request waits for the next one: the earlier response could miss a write that
//! the reader already knows of.

use std::future::Future;

use corediscover_agent_core::handle::NoLeader;
use futures_util::FutureExt as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::messages::ReadIndex;

/// Capacity of the read queue. Further reads wait until there is room.
const READS_WAITING_MAX: usize = 4096;
/// Batch size at which a request is sent without waiting for more reads, because the cost per read is already
/// low.
const READS_ENOUGH: usize = 64;

type Waiter = (Instant, oneshot::Sender<Result<ReadIndex, NoLeader>>);

/// Lets reads share requests to the leader.
#[derive(Clone)]
pub struct Barrier {
    waiting: mpsc::Sender<Waiter>,
}

impl Barrier {
    /// Creates a barrier and its task. `ask(deadline)` requests the index from the leader and fails at the deadline.
    pub fn new<F, A>(
        stop: CancellationToken,
        fetch: F,
    ) -> (Self, impl Future<Output = anyhow::Result<()>> + Send)
    where
        F: Fn(Instant) -> A + Send + Sync + 'static,
        A: Future<Output = Result<ReadIndex, NoLeader>> + Send,
    {
        let (waiting, reads) = mpsc::channel(READS_WAITING_MAX);
        (Self { waiting }, run(reads, stop, fetch))
    }

    /// Returns an index that is at least as high as that of every write acknowledged before this call.
    ///
    /// # Errors
    /// If no leader responds before `deadline`.
    pub async fn wait(&self, deadline: Instant) -> Result<ReadIndex, NoLeader> {
        let (response, received) = oneshot::channel();
        self.waiting.send((deadline, response)).await.map_err(|_| NoLeader)?;
        received.await.map_err(|_| NoLeader)?
    }
}

async fn run<F, A>(mut reads: mpsc::Receiver<Waiter>, stop: CancellationToken, fetch: F) -> anyhow::Result<()>
where
    F: Fn(Instant) -> A + Send + Sync + 'static,
    A: Future<Output = Result<ReadIndex, NoLeader>> + Send,
{
    let mut group = Vec::new();
    loop {
        tokio::select! {
            biased;
            count = reads.recv_many(&mut group, READS_WAITING_MAX) => if count == 0 {
                // No reads can arrive any more, but the task must last until the process stops.
                stop.cancelled().await;
                return Ok(());
            },
            () = stop.cancelled() => return Ok(()),
        }
        // Let runnable tasks add their reads, because the request costs more than the rest of a read. On a
        // busy agent more may follow them; a lone read is not delayed.
        loop {
            tokio::task::yield_now().await;
            let joined = reads.recv_many(&mut group, READS_WAITING_MAX).now_or_never().unwrap_or(0);
            if joined == 0 || group.len() >= READS_ENOUGH {
                break;
            }
        }
        // Use the latest deadline, so that reads that came late still get their full waiting time.
        let deadline = group.iter().map(|(deadline, _)| *deadline).max().unwrap_or_else(Instant::now);
        let response = tokio::select! {
            biased;
            response = fetch(deadline) => response,
            () = stop.cancelled() => return Ok(()),
        };
        for (_, waiter) in group.drain(..) {
            // The reader may have gone away.
            let _gone = waiter.send(response).is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use tokio::sync::Semaphore;
    use tokio::time::Instant;
    use tokio_util::sync::CancellationToken;

    use super::Barrier;
    use crate::rpc::messages::ReadIndex;

    #[tokio::test(start_paused = true)]
    async fn reads_share_a_request_that_was_sent_after_they_began() {
        let fetches = Arc::new(AtomicU64::new(0));
        let go = Arc::new(Semaphore::new(0));
        let (counter, gate) = (Arc::clone(&fetches), Arc::clone(&go));
        let stop = CancellationToken::new();
        let (barrier, task) = Barrier::new(stop.clone(), move |_| {
            let index = counter.fetch_add(1, Ordering::Relaxed) + 1;
            let gate = Arc::clone(&gate);
            async move {
                gate.acquire().await.expect("open").forget();
                Ok(ReadIndex { index, discovery: index })
            }
        });
        let deadline = Instant::now() + Duration::from_secs(7);
        let read = || barrier.wait(deadline);
        let reads = async {
            let first = read();
            let later = async {
                while fetches.load(Ordering::Relaxed) == 0 {
                    tokio::task::yield_now().await;
                }
                let late = futures_util::future::join_all((0..50).map(|_| read()));
                let open = async {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    go.add_permits(2);
                };
                tokio::join!(late, open).0
            };
            let (first, late) = tokio::join!(first, later);
            assert_eq!(first.unwrap().index, 1);
            assert!(late.into_iter().all(|index| index.unwrap().index == 2));
            stop.cancel();
        };
        let (ended, ()) = tokio::join!(task, reads);
        ended.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn reads_in_quick_succession_share_a_request() {
        let fetches = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&fetches);
        let stop = CancellationToken::new();
        let (barrier, task) = Barrier::new(stop.clone(), move |_| {
            let index = counter.fetch_add(1, Ordering::Relaxed) + 1;
            async move { Ok(ReadIndex { index, discovery: index }) }
        });
        let deadline = Instant::now() + Duration::from_secs(7);
        let barrier = &barrier;
        let reads = async {
            let after = |turns| async move {
                for _ in 0..turns {
                    tokio::task::yield_now().await;
                }
                barrier.wait(deadline).await
            };
            let responses = futures_util::future::join_all((0..20).map(after)).await;
            assert!(responses.iter().all(Result::is_ok));
            stop.cancel();
        };
        // Each turn polls the barrier first, then the reads.
        let (ended, ()) = futures_util::future::join(task, reads).await;
        ended.unwrap();
        assert_eq!(fetches.load(Ordering::Relaxed), 1);
    }
}
