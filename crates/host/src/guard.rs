//! Stops a whole command when the process that started it is killed.
//!
//! The kernel's parent-death signal reaches only one process, and is not followed by SIGKILL. A guard is a
//! second process that reads from a pipe whose write end this process holds. The pipe closes when this
//! process exits for any reason, and the guard then stops the command.

use std::io::{PipeWriter, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tokio::process::Child;

use super::process_tree::ProcessTree;

/// A running guard. Dropping it kills the guard, and leaves the command alone.
#[derive(Debug)]
pub(super) struct Guard {
    /// Declared first, so that the guard is killed before its pipe closes.
    _process: Child,
    pipe: PipeWriter,
}

impl Guard {
    /// Starts `command`, which must call [`run`].
    pub(super) fn start(mut command: Command) -> std::io::Result<Self> {
        let (reader, pipe) = std::io::pipe()?;
        // In its own process group, it survives Ctrl-C and a SIGKILL to our whole group.
        command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let process = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        Ok(Self { _process: process, pipe })
    }

    /// Sends the guard the processes to stop, replacing any that were sent before.
    pub(super) fn watch(&mut self, tree: &ProcessTree) -> std::io::Result<()> {
        self.pipe.write_all((serde_json::to_string(tree)? + "\n").as_bytes())
    }
}

/// The guard process: blocks until standard input closes, then sends the command SIGTERM, and SIGKILL after `grace`. The
/// command's first process must get its SIGTERM from the kernel ([`super::end_with_parent`]), which works even if the guard is killed too.
///
/// # Errors
/// If standard input is not a pipe from [`Handler::start_guarded`](super::handler::Handler::start_guarded).
pub fn run(grace: Duration) -> std::io::Result<()> {
    let Some(line) = std::io::stdin().lines().map_while(Result::ok).last() else { return Ok(()) };
    let mut tree: ProcessTree = serde_json::from_str(&line)?;
    // Many programs abort their shutdown at a second SIGTERM.
    tree.signal_others(Signal::TERM);
    tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
        let _exited_in_time = tokio::time::timeout(grace, tree.exited(Signal::TERM)).await.is_ok();
        tree.kill_and_wait().await;
    });
    Ok(())
}
