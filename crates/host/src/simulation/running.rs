//! The state of the simulation on this thread, if there is one: random numbers, clocks, and a record of events.
//!
//! Agents access it through their `host::site` (see `platform.rs`), and Raft through its runtime.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use corediscover_base::names::ClusterId;
use futures_util::FutureExt as _;
use histories::chance::Chance;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A log entry that a process has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The process that applied the entry.
    pub process: u64,
    /// The entry's index in the log.
    pub index: u64,
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The cluster of the state machine; `None` before the cluster has formed.
    pub cluster: Option<ClusterId>,
    /// The state machine within the process. A machine that becomes a server again has a new one.
    pub machine: u64,
    /// The command; `None` for Raft's own entries.
    pub command: Option<Bytes>,
    /// The voters, if the entry changes them; two sets during a change.
    pub voters: Option<Vec<BTreeSet<u64>>>,
}

/// The initial state of a successor cluster, created after a permanent loss of quorum.
#[derive(Debug, Clone)]
pub struct Founded {
    /// The Raft id of the successor's initial server.
    pub founder: u64,
    /// The catalog that the successor starts with. Its type is erased, because this crate does not depend on `catalog`.
    pub catalog: Arc<dyn Any + Send + Sync>,
    /// Index of the last entry in the initial server's log.
    pub last: u64,
    /// Index of the initial server's last snapshot, which only contains committed entries.
    pub from: u64,
    /// The initial server's entries after the snapshot, committed or not: index, term, command.
    pub tail: Vec<(u64, u64, Option<Bytes>)>,
}

/// A recorded event.
#[derive(Debug, Clone)]
pub enum RecordedEvent {
    /// A state machine applied an entry.
    Applied(Applied),
    /// A successor cluster was formed.
    Founded(Box<Founded>),
}

/// 2023-11-14, the start time of every simulation run, in seconds since 1970.
const WALL_BEGIN: u64 = 1_700_000_000;

struct Running {
    rng: Chance,
    /// A hash of all events.
    hash: DefaultHasher,
    /// Entries applied and successors formed since the last check.
    seen: Vec<RecordedEvent>,
    /// Tasks that Raft started, by process.
    tasks: BTreeMap<u64, Vec<AbortHandle>>,
    begun: Instant,
    /// The offset of each process's wall clock in seconds.
    wall_errors: BTreeMap<u64, i64>,
    machines: u64,
    /// Paused processes, with the tasks that are due.
    paused: BTreeMap<u64, Vec<Waker>>,
}

thread_local! {
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
    /// The simulated process whose task is polled on this thread.
    static PROCESS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Ends the simulation when dropped.
pub struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

/// Starts a simulation on this thread.
pub fn begin(seed: u64) -> Guard {
    super::log::start();
    let running = Running {
        rng: Chance::new(seed),
        hash: DefaultHasher::new(),
        seen: Vec::new(),
        tasks: BTreeMap::new(),
        begun: Instant::now(),
        wall_errors: BTreeMap::new(),
        machines: 0,
        paused: BTreeMap::new(),
    };
    assert!(RUNNING.replace(Some(running)).is_none(), "this thread is already running a simulation");
    Guard
}

fn with<T>(work: impl FnOnce(&mut Running) -> T) -> Option<T> {
    RUNNING.with_borrow_mut(|running| running.as_mut().map(work))
}

/// Whether this thread runs a simulation.
pub fn is_on() -> bool {
    with(|_| ()).is_some()
}

/// Random bits of the simulation.
pub fn bits() -> Option<u128> {
    with(|running| running.rng.bits())
}

/// Adds an event to the hash.
pub fn note(what: impl Hash) {
    with(|running| what.hash(&mut running.hash));
}

/// Records an applied entry.
pub fn applied(
    machine: u64,
    cluster: Option<ClusterId>,
    (index, term): (u64, u64),
    command: Option<Bytes>,
    voters: Option<Vec<BTreeSet<u64>>>,
) {
    let Some(process) = process() else { return };
    with(|running| {
        (process, index, term).hash(&mut running.hash);
        let applied = Applied { process, index, term, cluster, machine, command, voters };
        running.seen.push(RecordedEvent::Applied(applied));
    });
}

/// Records the initial data of a successor.
pub fn founded(founded: Founded) {
    with(|running| running.seen.push(RecordedEvent::Founded(Box::new(founded))));
}

/// A unique number for a state machine.
pub fn new_machine() -> u64 {
    with(|running| {
        running.machines += 1;
        running.machines
    })
    .unwrap_or_default()
}

/// The time of day by a process's clock.
pub fn wall_seconds(process: u64) -> Option<u64> {
    with(|running| {
        let error = running.wall_errors.get(&process).copied().unwrap_or_default();
        (WALL_BEGIN + running.begun.elapsed().as_secs()).saturating_add_signed(error)
    })
}

/// The simulated time since the beginning, if a simulation runs.
pub(super) fn elapsed() -> Option<Duration> {
    with(|running| running.begun.elapsed())
}

/// The entries applied and successors formed since the last call, in order.
pub fn take_seen() -> Vec<RecordedEvent> {
    with(|running| std::mem::take(&mut running.seen)).unwrap_or_default()
}

/// The hash of all events, to compare two runs.
pub fn hash() -> u64 {
    with(|running| running.hash.finish()).unwrap_or_default()
}

/// The current process.
pub fn process() -> Option<u64> {
    PROCESS.get()
}

/// Runs a future as part of a simulated process. Tasks that Raft starts from it belong to the same process.
pub fn within<F: Future>(process: u64, future: F) -> Within<F> {
    Within { process, future: Box::pin(future) }
}

/// See [`within`].
pub struct Within<F> {
    process: u64,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for Within<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if waits(self.process, cx.waker()) {
            return Poll::Pending;
        }
        let before = PROCESS.replace(Some(self.process));
        let polled = self.future.as_mut().poll(cx);
        PROCESS.set(before);
        polled
    }
}

/// Whether a task has to wait because its process is paused.
fn waits(process: u64, waker: &Waker) -> bool {
    let held = with(|running| {
        let held = running.paused.get_mut(&process)?;
        held.push(waker.clone());
        Some(())
    });
    held.flatten().is_some()
}

/// Pauses a process as SIGSTOP does: time passes, and the process's events are queued.
pub fn pause(process: u64) {
    with(|running| {
        running.paused.entry(process).or_default();
    });
}

/// Continues a paused process.
pub fn resume(process: u64) {
    let waiting = with(|running| running.paused.remove(&process)).flatten().unwrap_or_default();
    waiting.into_iter().for_each(Waker::wake);
}

/// Whether a process is paused.
pub fn is_paused(process: u64) -> bool {
    with(|running| running.paused.contains_key(&process)).unwrap_or_default()
}

/// Sets the offset of a process's wall clock in seconds.
pub fn set_wall_error(process: u64, seconds: i64) {
    with(|running| running.wall_errors.insert(process, seconds));
}

/// Starts a task that is aborted when the current process is killed.
pub fn spawn_within(task: impl Future<Output = ()> + Send + 'static) {
    let process = process().expect("called within a simulated process");
    own(process, spawn(within(process, task)).abort_handle());
}

/// Registers a task to be aborted when a process is killed.
pub fn own(process: u64, task: AbortHandle) {
    with(|running| running.tasks.entry(process).or_default().push(task));
}

/// Aborts all tasks that Raft started in a process.
pub fn kill(process: u64) {
    let tasks = with(|running| running.tasks.remove(&process)).flatten().unwrap_or_default();
    tasks.iter().for_each(AbortHandle::abort);
    resume(process);
}

/// Starts a task outside of all simulated processes. It is boxed, so that tokio's code is compiled once for each `T`.
#[allow(clippy::disallowed_methods, reason = "the task is dropped with the runtime of its simulation run")]
pub fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(task.boxed())
}
