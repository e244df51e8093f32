//! Waits for libssh2's channels, and interprets their errors and exit codes.

use std::io::ErrorKind;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::str::FromStr as _;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use nix::sys::signal::Signal;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use ssh2::{BlockDirections, Channel, ErrorCode, Session};

/// Bytes transferred at once; an SSH packet holds 32 KiB.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// libssh2 sends a command line in one packet, whose payload must be shorter than 34,744 bytes.
const COMMAND_BYTES_MAX: usize = 34_700;
/// Maximum time to wait on the socket before its state is checked again.
const POLL_WAIT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
/// A shell reports a process killed by a signal as this exit code plus the signal's number.
pub(super) const ENDED_BY_SIGNAL: i32 = 128;
/// The exit code, as in ssh(1), for a signal that sshd does not name, such as SIGBUS.
const ENDED_BY_UNKNOWN_SIGNAL: i32 = 255;

/// libssh2's error if the machine denies a request on a channel (`LIBSSH2_ERROR_CHANNEL_REQUEST_DENIED`).
const DENIED: i32 = -22;
/// libssh2's error if a call has to wait for the machine (`LIBSSH2_ERROR_EAGAIN`).
const WOULD_BLOCK: i32 = -37;
/// libssh2's error if a blocking call exceeds the session's timeout (`LIBSSH2_ERROR_TIMEOUT`).
const TIMED_OUT: i32 = -9;

/// The connection was lost before the program's exit code arrived. The program may have run completely, partly or not
/// at all.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the connection ended before the command's exit code arrived")]
pub struct Lost;

/// Hint for [`Lost`].
pub(super) const LOST_ADVICE: &str = "this is normal after a reboot or power-off; otherwise check on the machine whether the command \
                           has finished, or run it again";

/// Hint for [`Lost`] after a timeout.
const TIMEOUT_ADVICE: &str =
    "the machine did not respond in time and may be busy; use --timeout 1m to wait longer";

/// Whether the command is still running after closing its outputs. sshd closes the channel only once the
/// command has exited.
pub(super) fn still_runs(channel: &mut Channel) -> bool {
    channel.wait_close().is_err_and(|error| error.code() == ErrorCode::Session(WOULD_BLOCK))
}

/// Starts a command line in the channel.
pub(super) fn execute(channel: &mut Channel, command: &str) -> anyhow::Result<()> {
    if command.len() > COMMAND_BYTES_MAX {
        return Err(fault(
            format!(
                "the quoted command has {} bytes, but at most {COMMAND_BYTES_MAX} can be sent through SSH",
                command.len()
            ),
            "pass the long text as the command's standard input, or in a file",
        ));
    }
    granted(channel.exec(command), "the machine refused to run the command")
}

/// Checks the reply to a channel request; `denial` is the error message if the request was denied. If no
/// reply arrives, the outcome is unknown, because sshd starts a command before it replies.
pub(super) fn granted(reply: Result<(), ssh2::Error>, denial: &'static str) -> anyhow::Result<()> {
    match reply {
        Err(error) if error.code() == ErrorCode::Session(DENIED) => Err(error).context(denial),
        reply => or_lost(reply),
    }
}

/// Reports the failure of a blocking call as [`Lost`], with the hint that fits its cause.
pub(super) fn or_lost<T>(result: Result<T, ssh2::Error>) -> anyhow::Result<T> {
    let is_timeout = result.as_ref().is_err_and(|error| error.code() == ErrorCode::Session(TIMED_OUT));
    result.context(Lost).hint(if is_timeout { TIMEOUT_ADVICE } else { LOST_ADVICE })
}

/// Closes the channel; returns the exit code of its program.
pub(super) fn exit_code(channel: &mut Channel) -> anyhow::Result<i32> {
    let closed = channel.close().and_then(|()| channel.wait_close());
    let signal = channel.exit_signal().context("the machine did not report the command's exit status")?;
    if let Some(name) = signal.exit_signal {
        let signal = Signal::from_str(&format!("SIG{name}"));
        return Ok(signal.map_or(ENDED_BY_UNKNOWN_SIGNAL, |signal| ENDED_BY_SIGNAL + signal as i32));
    }
    let code = channel.exit_status().context("the machine did not report the command's exit status")?;
    if code == 0 {
        // The exit code is also 0 if the status never arrived, so check that the channel was closed properly.
        or_lost(closed)?;
    }
    Ok(code)
}

/// Makes the session non-blocking as long as this value exists.
pub(super) struct NonBlockingGuard<'a>(&'a Session);

impl<'a> NonBlockingGuard<'a> {
    pub(super) fn new(session: &'a Session) -> Self {
        session.set_blocking(false);
        Self(session)
    }
}

impl Drop for NonBlockingGuard<'_> {
    fn drop(&mut self) {
        self.0.set_blocking(true);
    }
}

/// Converts "would block" into `None`.
pub(super) fn ready<T>(result: std::io::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(error).context(Lost).hint(LOST_ADVICE),
    }
}

pub(super) fn wait(session: &Session, socket: &OwnedFd, input: Option<BorrowedFd<'_>>) -> anyhow::Result<()> {
    let mut awaited = vec![PollFd::new(socket, directions(session))];
    awaited.extend(input.map(|input| PollFd::from_borrowed_fd(input, PollFlags::IN)));
    match poll(&mut awaited, Some(&POLL_WAIT)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
        Err(error) => Err(error).context("cannot wait for the machine"),
    }
}

/// The events that the session waits for.
pub(super) fn directions(session: &Session) -> PollFlags {
    match session.block_directions() {
        BlockDirections::Outbound => PollFlags::OUT,
        BlockDirections::Both => PollFlags::IN | PollFlags::OUT,
        BlockDirections::Inbound | BlockDirections::None => PollFlags::IN,
    }
}

#[cfg(test)]
mod tests {
    use super::{ErrorCode, Lost, TIMED_OUT, or_lost};

    #[test]
    fn channel_timeout_gets_the_hint_about_the_timeout_flag() {
        let error =
            or_lost::<()>(Err(ssh2::Error::new(ErrorCode::Session(TIMED_OUT), "timed out"))).unwrap_err();
        let report = corediscover_host::hint::report(&error);
        assert!(error.is::<Lost>() && report.contains("--timeout") && !report.contains("reboot"), "{report}");
    }
}
