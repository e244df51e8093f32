//! The workstation's end of the runner's session.

use std::io::{self, BufReader, Read};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, advise};
use parking_lot::Mutex;
use rustix::net::{Shutdown, shutdown};
use ssh2::{Channel, Session};

use super::{GREETING, Request, Response, read_bytes, read_line, write_message};
use crate::channel::{LOST_ADVICE, Lost, NonBlockingGuard, ready};
use crate::output::{Answer, check_output_size, timed_out};

/// A connection's runner, if it has one.
#[derive(Default)]
pub(crate) struct Runner(Mutex<Option<Running>>);

struct Running {
    channel: Channel,
    /// The connection's socket.
    socket: OwnedFd,
}

impl Runner {
    /// Keeps the channel if its command greets as a runner.
    pub(crate) fn adopt(&self, mut channel: Channel, socket: &OwnedFd) {
        let mut greeting = [0; GREETING.len()];
        if channel.read_exact(&mut greeting).is_ok()
            && greeting == GREETING
            && let Ok(socket) = socket.try_clone()
        {
            *self.0.lock() = Some(Running { channel, socket });
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns `None` if there is no runner.
    pub(crate) fn run(
        &self,
        session: &Session,
        words: &[&str],
        input: &[u8],
        limit: Option<Duration>,
    ) -> Option<anyhow::Result<Answer>> {
        let mut runner = self.0.lock();
        // sshd may close an idle session (`ChannelTimeout`). Nothing has been sent yet, so the caller can use a new one.
        drop(runner.take_if(|running| !running.is_idle(session)));
        let result = runner.as_mut()?.exchange(words, input, limit);
        // The rest of this response would be taken for the next one.
        if result.is_err() {
            *runner = None;
        }
        Some(result)
    }

    pub(crate) fn stop(&self) {
        *self.0.lock() = None;
    }
}

impl Drop for Runner {
    /// Ends the whole connection first, because closing the channel would wait for a machine that may be dead.
    fn drop(&mut self) {
        if let Some(Running { socket, .. }) = self.0.get_mut() {
            // This fails only if the connection has ended already.
            shutdown(socket, Shutdown::Both).ok();
        }
    }
}

impl Running {
    /// Whether the runner waits for a request.
    fn is_idle(&mut self, session: &Session) -> bool {
        let _unblocked = NonBlockingGuard::new(session);
        matches!(ready(self.channel.read(&mut [0])), Ok(None))
    }

    fn exchange(&mut self, words: &[&str], input: &[u8], limit: Option<Duration>) -> anyhow::Result<Answer> {
        let words = words.iter().map(|word| (*word).to_owned()).collect();
        let sent = write_message(&mut self.channel, &Request { words, input_bytes: input.len() }, &[input]);
        sent.context(Lost).hint(LOST_ADVICE)?;
        let explain = |error: io::Error| match limit {
            Some(limit) if error.kind() == io::ErrorKind::TimedOut => timed_out(limit),
            _ => advise(anyhow::Error::new(error).context(Lost), LOST_ADVICE),
        };
        let mut reader = BufReader::new(Patient::new(&mut self.channel, limit));
        let Response { code, stdout_bytes, stderr_bytes } = read_line(&mut reader).map_err(explain)?;
        check_output_size(stdout_bytes.max(stderr_bytes))?;
        let stdout = read_bytes(&mut reader, stdout_bytes).map_err(explain)?;
        let stderr = read_bytes(&mut reader, stderr_bytes).map_err(explain)?;
        Ok(Answer { stdout, stderr, code })
    }
}

/// Repeats a read after the session's timeout, because a program such as `docker pull` may run for much longer.
struct Patient<'a> {
    channel: &'a mut Channel,
    deadline: Option<Instant>,
}

impl<'a> Patient<'a> {
    fn new(channel: &'a mut Channel, limit: Option<Duration>) -> Self {
        Self { channel, deadline: limit.and_then(|limit| Instant::now().checked_add(limit)) }
    }
}

impl Read for Patient<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.channel.read(buffer) {
                Err(error)
                    if error.kind() == io::ErrorKind::TimedOut
                        && self.deadline.is_none_or(|deadline| Instant::now() < deadline) => {}
                result => return result,
            }
        }
    }
}
