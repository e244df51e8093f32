//! Supervises the named, long-running tasks of a process and stops them together.
//!
//! When a task fails, panics, or returns before a stop was requested, all others are stopped. All tasks are joined,
//! and each must finish within [`STOP_DEADLINE`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a task may take after a stop request before it is dropped. Longer than a leadership transfer plus
/// leaving gossip (together under 4 s), and shorter than systemd's default of 90 s.
pub const STOP_DEADLINE: Duration = Duration::from_secs(8);

/// How a process was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopRequest {
    /// SIGINT, from Ctrl-C.
    Interrupt,
    /// SIGTERM, from systemd, Docker or `kill`.
    Terminate,
}

/// The name and the result of a task that has finished.
pub type Ended = (&'static str, anyhow::Result<()>);

/// Runs the tasks of a simulated process.
#[cfg(any(test, feature = "simulation"))]
pub type Run = dyn Fn(Task) -> Task + Send + Sync;
/// A task. Boxed, so that the runtime's task code is compiled once rather than for every future type.
pub type Task = std::pin::Pin<Box<dyn Future<Output = Ended> + Send>>;

/// Starts tasks. Cheap to clone, so that components can start their own helpers.
#[derive(Clone, Default)]
pub struct Spawner {
    set: Arc<Mutex<JoinSet<Ended>>>,
    changed: Arc<Notify>,
    stop: CancellationToken,
    /// Tracks the tasks that this spawner and its clones have started.
    running: TaskTracker,
    /// The names of the long-running tasks that have not finished.
    unfinished: Arc<Mutex<Vec<&'static str>>>,
    #[cfg(any(test, feature = "simulation"))]
    run: Option<Arc<Run>>,
}

impl Spawner {
    /// The token whose cancellation stops all tasks.
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Creates a spawner whose tasks can be stopped separately ([`Spawner::end`]). Otherwise they behave like all
    /// others.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            set: Arc::clone(&self.set),
            changed: Arc::clone(&self.changed),
            stop: self.stop.child_token(),
            running: TaskTracker::new(),
            unfinished: Arc::clone(&self.unfinished),
            #[cfg(any(test, feature = "simulation"))]
            run: self.run.clone(),
        }
    }

    /// Stops the tasks of this spawner and its clones, and waits until they have finished.
    pub async fn end(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }

    /// Starts a task that must run until the stop token is cancelled. If it returns earlier, the process stops.
    pub fn start(&self, name: &'static str, task: impl Future<Output = anyhow::Result<()>> + Send + 'static) {
        self.start_boxed(name, Box::pin(task));
    }

    /// As [`Spawner::start`], for a task that has nothing to clean up: a stop drops it, whatever it is waiting for.
    pub fn start_cancellable(
        &self,
        name: &'static str,
        task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        self.start(name, async move { stop.run_until_cancelled(task).await.unwrap_or(Ok(())) });
    }

    /// The non-generic part of [`Spawner::start`], which is compiled only once.
    fn start_boxed(&self, name: &'static str, task: BoxFuture<'static, anyhow::Result<()>>) {
        let (stop, unfinished) = (self.stop.clone(), Arc::clone(&self.unfinished));
        unfinished.lock().push(name);
        self.put(Box::pin(async move {
            let ended = task.await.with_context(|| format!("task {name} failed"));
            let mut unfinished = unfinished.lock();
            if let Some(position) = unfinished.iter().position(|known| *known == name) {
                unfinished.swap_remove(position);
            }
            match ended {
                Ok(()) if !stop.is_cancelled() => {
                    (name, Err(anyhow::anyhow!("task {name} ended unexpectedly")))
                }
                ended => (name, ended),
            }
        }));
    }

    /// Starts a short task, such as for a connection or request, which may finish without affecting the
    /// others. It is dropped at the latest when the process stops.
    pub fn start_short(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.put(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
            (name, Ok(()))
        }));
    }

    /// Drops all tasks, as when a simulated process is killed.
    #[cfg(any(test, feature = "simulation"))]
    pub fn kill(&self) {
        self.set.lock().abort_all();
    }

    fn put(&self, task: Task) {
        let task = self.running.track_future(task);
        #[cfg(any(test, feature = "simulation"))]
        let task: Task = match &self.run {
            Some(run) => run(Box::pin(task)),
            None => Box::pin(task),
        };
        self.set.lock().spawn(task);
        self.changed.notify_one();
    }
}

/// Owns all tasks of a process.
#[derive(Default)]
pub struct Tasks {
    spawner: Spawner,
}

impl Tasks {
    /// The tasks of a simulated process.
    #[cfg(any(test, feature = "simulation"))]
    pub fn run_by(run: Arc<Run>) -> Self {
        Self { spawner: Spawner { run: Some(run), ..Spawner::default() } }
    }

    /// A spawner for the process's components.
    pub fn spawner(&self) -> Spawner {
        self.spawner.clone()
    }

    /// The token whose cancellation stops all tasks.
    pub fn stop_token(&self) -> CancellationToken {
        self.spawner.stop_token()
    }

    /// See [`Spawner::start`].
    pub fn start(&self, name: &'static str, task: impl Future<Output = anyhow::Result<()>> + Send + 'static) {
        self.spawner.start(name, task);
    }

    /// Waits until `stop_request` completes or a task fails; then stops and joins all tasks.
    ///
    /// # Errors
    /// The error of the first task that failed, or the names of tasks that did not stop in time.
    pub async fn run_until<T>(self, stop_request: impl Future<Output = T>) -> anyhow::Result<()> {
        tokio::pin!(stop_request);
        let outcome = loop {
            tokio::select! {
                biased;
                _ = &mut stop_request => break Ok(()),
                () = self.spawner.stop.cancelled() => break Ok(()),
                ended = self.next_ended() => if let Err(error) = ended { break Err(error) },
            }
        };
        self.spawner.stop.cancel();
        let joined = tokio::time::timeout(STOP_DEADLINE, self.join_all()).await;
        outcome?;
        match joined {
            Ok(result) => result,
            Err(_) => bail!(
                "tasks did not stop within {STOP_DEADLINE:?}: {}",
                self.spawner.unfinished.lock().join(", ")
            ),
        }
    }

    async fn next_ended(&self) -> anyhow::Result<()> {
        loop {
            let changed = self.spawner.changed.notified();
            let ended =
                std::future::poll_fn(|context| match self.spawner.set.lock().poll_join_next(context) {
                    std::task::Poll::Ready(None) => std::task::Poll::Ready(None),
                    other => other,
                });
            tokio::select! {
                biased;
                ended = ended => match ended {
                    Some(ended) => return settle(ended),
                    None => changed.await,
                },
                // After a task was added, poll the set again so that the new task is watched too.
                () = self.spawner.changed.notified() => {}
            }
        }
    }

    async fn join_all(&self) -> anyhow::Result<()> {
        let mut first = Ok(());
        loop {
            let ended = std::future::poll_fn(|context| self.spawner.set.lock().poll_join_next(context)).await;
            let Some(ended) = ended else { return first };
            let ended = settle(ended);
            if first.is_ok() {
                first = ended;
            }
        }
    }
}

fn settle(ended: Result<Ended, tokio::task::JoinError>) -> anyhow::Result<()> {
    match ended {
        Ok((_, result)) => result,
        Err(error) if error.is_cancelled() => Ok(()),
        Err(error) => Err(anyhow::anyhow!("a task panicked: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::Tasks;

    #[tokio::test]
    async fn the_first_failure_stops_all_tasks_and_is_reported() {
        let tasks = Tasks::default();
        let stop = tasks.stop_token();
        tasks.start("waits", async move {
            stop.cancelled().await;
            Ok(())
        });
        tasks.start("fails", async { anyhow::bail!("disk full") });
        let error = tasks.run_until(std::future::pending::<()>()).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "task fails failed: disk full");
    }

    #[tokio::test]
    async fn early_return_is_a_failure_except_for_short_tasks() {
        let tasks = Tasks::default();
        tasks.spawner().start_short("short", async {});
        tasks.start("leaves", async { Ok(()) });
        let error = tasks.run_until(std::future::pending::<()>()).await.unwrap_err();
        assert_eq!(error.to_string(), "task leaves ended unexpectedly");
    }

    #[tokio::test]
    async fn stopping_a_child_spawner_leaves_other_tasks_running() {
        let tasks = Tasks::default();
        let group = tasks.spawner().child();
        let stop = group.stop_token();
        group.start("of the group", async move {
            stop.cancelled().await;
            Ok(())
        });
        let all = tasks.stop_token();
        tasks.start("other", async move {
            all.cancelled().await;
            Ok(())
        });
        group.end().await;
        assert!(!tasks.stop_token().is_cancelled());
        tasks.run_until(async {}).await.expect("stopping the group is not a failure");
    }

    #[tokio::test(start_paused = true)]
    async fn pending_cancellable_task_does_not_delay_shutdown() {
        let tasks = Tasks::default();
        tasks.spawner().start_cancellable("waits", std::future::pending());
        tasks.run_until(tokio::task::yield_now()).await.expect("stops cleanly");
    }

    #[tokio::test]
    async fn stop_request_stops_all_tasks_without_an_error() {
        let tasks = Tasks::default();
        let stop = tasks.stop_token();
        tasks.start("waits", async move {
            stop.cancelled().await;
            Ok(())
        });
        tasks.run_until(async {}).await.expect("stops cleanly");
    }
}
