//! The job queue between Raft and the log writer, and the disk space status that the writer reports.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot, watch};

use super::room::Space;
use crate::consensus::types::{Entry, LogId, TypeConfig, Vote};

/// Size in bytes at which a group commit takes no further jobs. Writing 1 MiB takes about a millisecond, and
/// no job should wait much longer than one such write.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// A change to write to the log. Appends and votes carry a callback or channel for the result.
pub(super) enum Job {
    Append(Vec<Entry>, IOFlushed<TypeConfig>, OwnedSemaphorePermit),
    Vote(Vote, oneshot::Sender<io::Result<()>>),
    Truncate(Option<LogId>),
    Purge(LogId),
}

impl Job {
    fn weight(&self) -> usize {
        let Self::Append(entries, ..) = self else { return 0 };
        entries.iter().map(super::weight).sum()
    }

    /// Reports the result to the caller that queued the job.
    pub(super) fn respond(self, result: io::Result<()>) {
        match self {
            Self::Append(_, callback, _permit) => callback.io_completed(result),
            Self::Vote(_, done) => {
                // The receiver is gone only when the process stops.
                drop(done.send(result));
            }
            Self::Truncate(_) | Self::Purge(_) => {}
        }
    }
}

/// The error that stopped the log; cloneable, unlike [`io::Error`].
#[derive(Clone)]
pub(super) struct Failure(pub(super) io::ErrorKind, pub(super) Arc<str>);

impl Failure {
    pub(super) fn error(&self) -> io::Error {
        io::Error::new(self.0, &*self.1)
    }
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    /// The newest committed position that is not written yet; it is written together with the next job.
    committed: Option<LogId>,
    /// Whether the writer thread is waiting without a timeout.
    is_idle: bool,
    stop: bool,
    failed: Option<Failure>,
}

/// Why the writer stopped waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    /// There is work.
    Work,
    /// The wait timed out.
    Pause,
}

/// The result of [`Queue::take`], besides the jobs.
pub(super) struct TakeResult {
    pub(super) committed: Option<LogId>,
    /// No more jobs will come.
    pub(super) stop: bool,
}

/// A FIFO queue of jobs from Raft to the writer.
pub(super) struct Queue {
    waiting: Mutex<QueueState>,
    /// Wakes a writer that runs as a thread.
    changed: Condvar,
    /// Wakes a writer that runs as a task.
    woken: Notify,
    space: watch::Sender<Space>,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            changed: Condvar::new(),
            woken: Notify::new(),
            space: watch::channel(Space::default()).0,
        }
    }
}

impl Queue {
    /// Queues a job, in order.
    ///
    /// # Errors
    /// The failure that stopped the log, if any.
    pub(super) fn put(&self, job: Job) -> io::Result<()> {
        let mut waiting = self.waiting.lock();
        if let Some(failure) = &waiting.failed {
            return Err(failure.error());
        }
        if waiting.stop {
            return Err(io::Error::other("the log is closed"));
        }
        waiting.jobs.push_back(job);
        drop(waiting);
        self.ring();
        Ok(())
    }

    /// Queues the committed position. It is written with the next job, or alone after a short time.
    pub(super) fn put_committed(&self, committed: LogId) {
        let mut waiting = self.waiting.lock();
        waiting.committed = Some(committed);
        // This is called after every write, and a thread that waits with a timeout would wake up for nothing.
        if waiting.is_idle {
            self.changed.notify_one();
        }
        drop(waiting);
        self.woken.notify_one();
    }

    /// Rejects new jobs. The writer exits after the queued ones.
    pub(super) fn stop(&self) {
        self.waiting.lock().stop = true;
        self.ring();
    }

    fn ring(&self) {
        self.changed.notify_one();
        self.woken.notify_one();
    }

    /// Watches the disk space status.
    pub(super) fn space(&self) -> watch::Receiver<Space> {
        self.space.subscribe()
    }

    /// Publishes the disk space status and returns whether it changed.
    pub(super) fn set_space(&self, space: Space) -> bool {
        self.space.send_if_modified(|present| {
            let changed = *present != space;
            if changed {
                *present = space;
            }
            changed
        })
    }

    /// Moves the next group of jobs from the queue into `group`.
    pub(super) fn take(&self, group: &mut Vec<Job>) -> TakeResult {
        let mut waiting = self.waiting.lock();
        let mut bytes = 0;
        while bytes < GROUP_BYTES_MAX
            && let Some(job) = waiting.jobs.pop_front()
        {
            bytes += job.weight();
            group.push(job);
        }
        TakeResult { committed: waiting.committed.take(), stop: waiting.stop && waiting.jobs.is_empty() }
    }

    /// Whether the writer should exit. There may still be jobs in the queue.
    pub(super) fn stopping(&self) -> bool {
        self.waiting.lock().stop
    }

    /// Rejects new jobs from now on, and returns the queued ones.
    pub(super) fn fail(&self, failure: &Failure) -> VecDeque<Job> {
        let mut waiting = self.waiting.lock();
        waiting.failed = Some(failure.clone());
        std::mem::take(&mut waiting.jobs)
    }

    fn wakes(waiting: &QueueState, timeout: Option<Duration>) -> bool {
        // A writer that waits with a timeout writes the committed position when the timeout expires.
        !waiting.jobs.is_empty() || waiting.stop || (timeout.is_none() && waiting.committed.is_some())
    }

    /// Blocks the thread until there is work or the timeout `timeout` expires.
    pub(super) fn wait(&self, timeout: Option<Duration>) -> Wake {
        let deadline = timeout.map(|timeout| std::time::Instant::now() + timeout);
        let mut waiting = self.waiting.lock();
        while !Self::wakes(&waiting, timeout) {
            match deadline {
                Some(deadline) if self.changed.wait_until(&mut waiting, deadline).timed_out() => {
                    return Wake::Pause;
                }
                Some(_) => {}
                None => {
                    waiting.is_idle = true;
                    self.changed.wait(&mut waiting);
                    waiting.is_idle = false;
                }
            }
        }
        Wake::Work
    }

    /// Blocks the thread until the timeout `timeout` expires or the writer should stop.
    pub(super) fn hold(&self, timeout: Duration) {
        let deadline = std::time::Instant::now() + timeout;
        let mut waiting = self.waiting.lock();
        while !waiting.stop && !self.changed.wait_until(&mut waiting, deadline).timed_out() {}
    }

    /// As [`Queue::hold`], for a writer that runs as a task.
    #[cfg(any(test, feature = "testing"))]
    pub(super) async fn hold_as_task(&self, timeout: Duration) {
        let deadline = tokio::time::Instant::now() + timeout;
        while !self.stopping() && tokio::time::timeout_at(deadline, self.woken.notified()).await.is_ok() {}
    }

    /// As [`Queue::wait`], for a writer that runs as a task.
    #[cfg(any(test, feature = "testing"))]
    pub(super) async fn wait_as_task(&self, timeout: Option<Duration>) -> Wake {
        let deadline = timeout.map(|timeout| tokio::time::Instant::now() + timeout);
        while !Self::wakes(&self.waiting.lock(), timeout) {
            match deadline {
                Some(deadline) => {
                    if tokio::time::timeout_at(deadline, self.woken.notified()).await.is_err() {
                        return Wake::Pause;
                    }
                }
                None => self.woken.notified().await,
            }
        }
        Wake::Work
    }
}
