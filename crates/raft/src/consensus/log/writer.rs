//! The log writer: combines many jobs into one write and one fdatasync, then acknowledges them.
//!
//! After the first failure the content of the disk is unknown, so nothing more is written or acknowledged,
//! and every job fails with that error. A full disk is not a failure: all jobs wait in order until there is
//! space. The order matters because Raft takes an acknowledged vote as proof that all entries before it are
//! on disk.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use corediscover_host::disk::is_full;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::files::Files;
use super::queue::{Failure, Job, Queue, Wake};
use super::room::{Room, Space};
use crate::consensus::types::LogId;

/// How long the writer waits for another job before it writes a pending committed position, or the last
/// frame's seal, on its own.
const COMMITTED_WAIT: Duration = Duration::from_millis(100);
/// Polling interval while the disk is full. The server recovers within this time after space is freed.
const ROOM_PAUSE: Duration = Duration::from_secs(1);
/// Polling interval if the disk reports free space that cannot be used (a quota). Each attempt writes a
/// segment of zeros.
const VAIN_PAUSE: Duration = Duration::from_secs(10);

/// Raft's handle to the writer. Dropping it writes the queued jobs and stops the writer.
pub(super) struct Writer {
    queue: Arc<Queue>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Cancelled when the writer task, if there is one, has exited.
    #[cfg(any(test, feature = "testing"))]
    pumped: Option<tokio_util::sync::CancellationToken>,
}

impl Writer {
    /// Starts the writer thread.
    ///
    /// # Errors
    /// When no thread can be started.
    pub(super) fn start(files: Files) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        let mut core = WriterState::new(Arc::clone(&queue), files);
        let run = move || {
            let mut wake = Wake::Work;
            loop {
                wake = match core.round(wake) {
                    NextStep::End => return,
                    NextStep::Again => Wake::Work,
                    NextStep::Wait(timeout) => core.queue.wait(timeout),
                    NextStep::Hold => {
                        core.queue.hold(ROOM_PAUSE);
                        Wake::Pause
                    }
                };
            }
        };
        let thread = std::thread::Builder::new().name("log writer".to_owned()).spawn(run)?;
        Ok(Self {
            queue,
            thread: Mutex::new(Some(thread)),
            #[cfg(any(test, feature = "testing"))]
            pumped: None,
        })
    }

    /// Creates a writer that the caller drives through the returned [`Pump`].
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn pumped(files: Files) -> (Self, Pump) {
        let queue = Arc::new(Queue::default());
        let ended = tokio_util::sync::CancellationToken::new();
        let pump = Pump(WriterState::new(Arc::clone(&queue), files), ended.clone());
        (Self { queue, thread: Mutex::default(), pumped: Some(ended) }, pump)
    }

    /// Waits until the writer task has exited.
    #[cfg(any(test, feature = "testing"))]
    pub(super) async fn ended(&self) {
        if let Some(ended) = &self.pumped {
            ended.cancelled().await;
        }
    }

    /// Queues a job, in order.
    ///
    /// # Errors
    /// The failure that stopped the log, if any.
    pub(super) fn put(&self, job: Job) -> io::Result<()> {
        self.queue.put(job)
    }

    /// Queues the committed position. It is written with the next job, or alone after a short time.
    pub(super) fn put_committed(&self, committed: LogId) {
        self.queue.put_committed(committed);
    }

    /// Watches the free disk space.
    pub(super) fn space(&self) -> watch::Receiver<Space> {
        self.queue.space()
    }

    /// Stops accepting jobs. Jobs that are waiting for space fail, and the others are written.
    pub(super) fn stop(&self) {
        self.queue.stop();
    }

    /// Writes the queued jobs and stops the writer.
    pub(super) fn close(&self) {
        self.queue.stop();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the Raft log writer panicked");
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.close();
    }
}

/// The writer as a task of a simulation.
#[cfg(any(test, feature = "testing"))]
pub(in crate::consensus) struct Pump(WriterState, tokio_util::sync::CancellationToken);

#[cfg(any(test, feature = "testing"))]
impl Pump {
    /// Runs one round and returns whether there may be more work. `idle` simulates a wait that timed out.
    #[cfg(test)]
    pub(in crate::consensus) fn step(&mut self, idle: bool) -> bool {
        self.0.round(if idle { Wake::Pause } else { Wake::Work }) == NextStep::Again
    }

    /// Writes until the log is closed. `delay` returns the latency of each write.
    pub(in crate::consensus) async fn run(mut self, mut delay: impl FnMut() -> Duration) {
        let mut wake = Wake::Work;
        loop {
            wake = match self.0.round(wake) {
                NextStep::End => return self.1.cancel(),
                NextStep::Again => Wake::Work,
                NextStep::Wait(timeout) => {
                    let wake = self.0.queue.wait_as_task(timeout).await;
                    tokio::time::sleep(delay()).await;
                    wake
                }
                NextStep::Hold => {
                    self.0.queue.hold_as_task(ROOM_PAUSE).await;
                    Wake::Pause
                }
            };
        }
    }
}

/// The writer's next action after a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextStep {
    End,
    /// More jobs may be queued, so run another round at once.
    Again,
    /// Wait for jobs, at most this long.
    Wait(Option<Duration>),
    /// The disk is full, and jobs wait for space.
    Hold,
}

/// The writer's state: the log files and the group of jobs that is being written.
struct WriterState {
    queue: Arc<Queue>,
    files: Files,
    group: Vec<Job>,
    committed: Option<LogId>,
    /// When the disk was last checked for space.
    looked: Option<Instant>,
}

impl WriterState {
    fn new(queue: Arc<Queue>, files: Files) -> Self {
        Self { queue, files, group: Vec::new(), committed: None, looked: None }
    }

    /// Takes the queued jobs, makes them durable and acknowledges them.
    fn round(&mut self, wake: Wake) -> NextStep {
        // A group that waits for space is tried again unchanged.
        let mut stop = false;
        if self.group.is_empty() {
            if let Err(error) = self.tend() {
                return self.fail(&error);
            }
            let taken = self.queue.take(&mut self.group);
            self.committed = taken.committed.or(self.committed);
            stop = taken.stop;
        }
        let idle = wake == Wake::Pause || stop;
        let marks = self.committed.is_some() || self.files.unsealed();
        if self.group.is_empty() && !(idle && marks) {
            return match (stop, marks, self.files.needs_maintenance()) {
                (true, ..) => NextStep::End,
                (_, true, _) => NextStep::Wait(Some(COMMITTED_WAIT)),
                (_, _, true) => NextStep::Wait(Some(ROOM_PAUSE)),
                _ => NextStep::Wait(None),
            };
        }
        match self.files.commit(&self.group, self.committed) {
            Ok(()) => {
                self.committed = None;
                self.group.drain(..).for_each(|job| job.respond(Ok(())));
                NextStep::Again
            }
            Err(error) if is_full(&error) => self.wait_for_room(&error),
            Err(error) => self.fail(&error),
        }
    }

    /// Prepares the next segment, removes purged ones, and reports how much space there is.
    fn tend(&mut self) -> io::Result<()> {
        let now = Instant::now();
        let pause = if self.files.made_in_vain() { VAIN_PAUSE } else { ROOM_PAUSE };
        let retry = self.looked.is_none_or(|looked| now - looked >= pause);
        if retry {
            self.looked = Some(now);
            self.files.remove_left()?;
        }
        self.files.prepare_next(retry)?;
        self.publish_space(self.files.space());
        Ok(())
    }

    fn publish_space(&self, space: Space) {
        if !self.queue.set_space(space.clone()) {
            return;
        }
        let dir = self.files.settings.dir.display();
        if let Some(why) = space.why {
            let room = match space.room {
                Room::Enough => "enough",
                Room::Low => "low",
                Room::Full => "full",
                Room::Stuck => "writes blocked",
            };
            tracing::warn!(room, %why, "not enough disk space for the Raft log in {dir}");
        } else {
            tracing::info!("disk space is available again for the Raft log in {dir}");
        }
    }

    fn wait_for_room(&mut self, error: &io::Error) -> NextStep {
        if self.queue.stopping() {
            return self.fail(error);
        }
        if self.group.is_empty() {
            // Without jobs, only the committed position and the seal were to be written. Nothing waits for
            // them, so drop them.
            self.committed = None;
            self.files.skip_seal();
            self.publish_space(self.files.space());
            return NextStep::Again;
        }
        let space = Space { room: Room::Stuck, why: Some(error.to_string().into()) };
        self.publish_space(space);
        NextStep::Hold
    }

    fn fail(&mut self, error: &io::Error) -> NextStep {
        let dir = self.files.settings.dir.display();
        let failure = Failure(error.kind(), format!("cannot write the log in {dir}: {error}").into());
        tracing::error!("{}", failure.1);
        self.group.extend(self.queue.fail(&failure));
        self.group.drain(..).for_each(|job| job.respond(Err(failure.error())));
        NextStep::End
    }
}
