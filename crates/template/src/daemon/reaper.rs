//! Reaps orphaned processes when `template` is process 1 of a container.
//!
//! A plain `waitpid(-1)` would also take the exit statuses of our own commands, which Tokio is waiting for. Linux gives
//! orphans to the main thread, whereas a command is a child of the thread that started it. So the work moves to a second
//! thread, and the main thread waits only for its own children.

use anyhow::Context as _;
use nix::sys::wait::WaitPidFlag;
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The usual stack size of a main thread, which deeply nested templates need.
const STACK_SIZE: usize = 8 << 20;

/// Whether this is the first process of its PID namespace.
pub(super) fn is_init() -> bool {
    std::process::id() == 1
}

/// Runs `work`, and reaps orphans in the meantime if this is process 1. Must be called on the main thread.
pub(super) fn run(work: impl FnOnce() -> anyhow::Result<u8> + Send) -> anyhow::Result<u8> {
    if !is_init() {
        return work();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let runtime = runtime.context("cannot start the runtime that reaps orphans")?;
    let mut exits =
        runtime.block_on(async { signal(SignalKind::child()) }).context("cannot handle SIGCHLD")?;
    let finished = CancellationToken::new();
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("template".to_owned()).stack_size(STACK_SIZE);
        let worker = thread.spawn_scoped(scope, || {
            let _guard = finished.clone().drop_guard();
            work()
        });
        let worker = worker.context("cannot start the thread that renders templates")?;
        runtime.block_on(finished.run_until_cancelled(async {
            reap();
            while exits.recv().await.is_some() {
                reap();
            }
        }));
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Reaps all children of this thread that have exited.
fn reap() {
    // rustix has no name for this flag, and nix's `waitpid` fails for a process that a real-time signal killed.
    let own_children = WaitOptions::from_bits_retain(WaitPidFlag::__WNOTHREAD.bits().cast_unsigned());
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG | own_children) {}
}
