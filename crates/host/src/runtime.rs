//! Builds the Tokio runtime, and runs blocking or CPU-heavy work without stalling it.

use std::any::Any;
use std::num::NonZero;
use std::sync::LazyLock;
use std::task::Poll;

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use sync_wrapper::SyncFuture;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::JoinError;

/// Tokio's own variable, with which an operator sets the number of threads.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// Default maximum number of worker threads. One thread serves about 30,000 requests per second.
const WORKERS_MAX: usize = 8;

/// Builds a command's runtime, with worker threads for half of the cores. DNS and the log have their own
/// threads, and waking another thread costs more than a small task does: on two cores, a single worker needs
/// a third less CPU for the same writes.
///
/// The multi-threaded scheduler is used even for one worker, because its short local queue lets heartbeats
/// overtake a backlog of requests.
pub fn build() -> std::io::Result<Runtime> {
    let workers = workers(cores(), std::env::var(WORKERS_VARIABLE).ok().as_deref());
    Builder::new_multi_thread().worker_threads(workers).enable_all().build()
}

/// Runs an async command to completion.
pub fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut result = None;
    run_to_its_end(Box::pin(async { result = Some(future.await) }))?;
    result.context("the command did not run")?
}

/// Like [`block_on`], without worker threads. It is for a process that mostly waits, and of which a machine runs many.
pub fn block_on_this_thread<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?.block_on(future)
}

/// The non-generic part of [`block_on`], so that the runtime's code is compiled once rather than for each
/// command.
fn run_to_its_end(future: std::pin::Pin<Box<dyn Future<Output = ()> + '_>>) -> anyhow::Result<()> {
    let runtime = build();
    runtime.context("cannot start the runtime's threads")?.block_on(future);
    Ok(())
}

/// The result of [`boxed`]. Unlike a `BoxFuture`, it does not keep the futures that await it from being `Sync`.
pub type Boxed<'a, T> = SyncFuture<BoxFuture<'a, T>>;

/// Erases the type of a large future, so that it is compiled once. The body of an `async fn`, with everything that it
/// awaits, is instead compiled in each crate that awaits it.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Boxed<'a, T> {
    SyncFuture::new(Box::pin(future))
}

/// Runs a computation. If `is_long`, this thread's other tasks move to another thread in the meantime, so
/// that heartbeats are not delayed. At most one long computation per core runs at a time.
pub async fn compute<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    static RUNNING: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores()));
    if !is_long || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work();
    }
    // The semaphore is never closed.
    let _permit = RUNNING.acquire().await;
    tokio::task::block_in_place(work)
}

/// Runs a future that may compute for long between its awaits, as [`compute`] runs a closure. While the future waits, it
/// occupies no thread.
pub async fn compute_each_poll<T>(future: impl Future<Output = T>) -> T {
    // Separate from the semaphore of `compute`: the future may call `compute`, and would then wait for a
    // permit that it already holds.
    static RUNNING: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores()));
    let is_multi_thread = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    let mut future = std::pin::pin!(future);
    loop {
        // The semaphore is never closed.
        let permit = if is_multi_thread { RUNNING.acquire().await.ok() } else { None };
        let polled = std::future::poll_fn(|context| {
            let mut poll = || future.as_mut().poll(context);
            Poll::Ready(if is_multi_thread { tokio::task::block_in_place(poll) } else { poll() })
        });
        if let Poll::Ready(output) = polled.await {
            return output;
        }
        drop(permit);
        // The future has registered this task's waker, so this task is woken when the future can make progress.
        let mut was_woken = false;
        std::future::poll_fn(|_| {
            if std::mem::replace(&mut was_woken, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Tokio's `spawn_blocking`: the work begins at once, and completes even if the result is not awaited.
///
/// Tokio compiles some 80 functions for each type of closure and result, so both are passed in boxes.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    #[allow(clippy::disallowed_methods, reason = "this is the wrapper that all other code must use")]
    let task = tokio::task::spawn_blocking(work);
    async { Ok(*task.await?.downcast().expect("the box holds what `work` returned")) }
}

/// Runs long work on a new thread with the lowest CPU priority. A thread of the pool could not regain its priority.
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    const LOWEST_PRIORITY: i32 = 19;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("background".to_owned()).spawn(move || {
        // On Linux, each thread has its own nice value.
        if let Err(error) =
            rustix::process::setpriority_process(Some(rustix::thread::gettid()), LOWEST_PRIORITY)
        {
            tracing::debug!(%error, "cannot lower the priority of a thread");
        }
        drop(sender.send(work()));
    })?;
    receiver.await?
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

fn workers(cores: usize, wanted: Option<&str>) -> usize {
    let wanted = wanted.and_then(|text| text.trim().parse::<NonZero<usize>>().ok());
    wanted.map_or((cores / 2).clamp(1, WORKERS_MAX), NonZero::get)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::{compute, compute_each_poll, spawn_blocking, workers};

    #[tokio::test]
    async fn spawn_blocking_returns_result_or_panic_and_runs_unawaited() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        assert!(spawn_blocking(|| panic!("broken")).await.unwrap_err().is_panic());
        let (sender, receiver) = mpsc::channel();
        drop(spawn_blocking(move || sender.send(())));
        assert_eq!(receiver.recv_timeout(Duration::from_mins(1)), Ok(()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[allow(clippy::disallowed_methods, reason = "this tests the runtime itself")]
    async fn other_tasks_run_during_a_long_computation() {
        let (beat, beats) = mpsc::channel();
        let long = tokio::spawn(compute(true, move || {
            tokio::spawn(async move { beat.send(()) });
            beats.recv_timeout(Duration::from_mins(1))
        }));
        assert_eq!(long.await.unwrap(), Ok(()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[allow(clippy::disallowed_methods, reason = "this tests the runtime itself")]
    async fn other_tasks_run_while_a_future_computes_between_awaits() {
        let long = tokio::spawn(compute_each_poll(async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            compute(true, || ()).await;
            let (beat, beats) = mpsc::channel();
            tokio::spawn(async move { beat.send(()) });
            beats.recv_timeout(Duration::from_mins(1))
        }));
        assert_eq!(long.await.unwrap(), Ok(()));
    }

    #[test]
    fn worker_count_defaults_to_half_the_cores() {
        assert_eq!([1, 2, 3, 4, 16, 128].map(|cores| workers(cores, None)), [1, 1, 1, 2, 8, 8]);
        assert_eq!(["12", " 2 ", "0", ""].map(|wanted| workers(2, Some(wanted))), [12, 2, 1, 1]);
    }
}
