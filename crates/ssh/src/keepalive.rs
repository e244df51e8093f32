//! Keeps an idle connection open.
//!
//! With `ClientAliveInterval`, sshd closes a connection that does not respond to its probes, and libssh2 responds only
//! while a command runs. A connection can be idle for hours while another machine works. TCP keepalives do not reach
//! sshd, but any SSH message does.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{RwLock, RwLockReadGuard};
use ssh2::Session;

const INTERVAL_SECONDS: u32 = 2;

/// Sends keepalive messages from its own thread until it is dropped.
pub(super) struct Keepalive {
    /// Commands share this lock, and the thread needs it exclusively.
    in_use: Arc<RwLock<()>>,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Keepalive {
    pub(super) fn start(session: &Session) -> anyhow::Result<Self> {
        let (in_use, (stop, stopped)) = (Arc::new(RwLock::new(())), channel());
        let (session, lock) = (session.clone(), Arc::clone(&in_use));
        let run = move || {
            let interval = Duration::from_secs(INTERVAL_SECONDS.into());
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // The next command reports a lost connection.
                if lock.try_write().is_some_and(|_idle| send(&session).is_err()) {
                    break;
                }
            }
        };
        let thread = thread::Builder::new()
            .name("keepalive".to_owned())
            .spawn(run)
            .context("cannot start a thread")?;
        Ok(Self { in_use, stop, thread: Some(thread) })
    }

    /// Must be held during non-blocking calls, which can leave a packet partly sent. It also keeps [`send`] from
    /// shortening the timeout of a blocking call.
    pub(super) fn pause(&self) -> RwLockReadGuard<'_, ()> {
        self.in_use.read()
    }
}

/// While libssh2 has an interval, each blocking call times out after it, whatever the session's timeout is.
fn send(session: &Session) -> Result<u32, ssh2::Error> {
    // Nobody would read the replies.
    session.set_keepalive(false, INTERVAL_SECONDS);
    let result = session.keepalive_send();
    session.set_keepalive(false, 0);
    result
}

impl Drop for Keepalive {
    fn drop(&mut self) {
        // This fails only if the thread has already ended.
        let _has_ended = self.stop.send(()).is_err();
        // The thread's handle must not keep the session open after the connection is gone.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
