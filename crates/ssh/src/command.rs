//! Runs programs on a machine.

use std::io::Read as _;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use corediscover_base::shell::command_line;
use corediscover_host::hint::WithHint as _;
use rustix::event::PollFlags;
use ssh2::{Channel, ErrorCode};

use super::channel::{
    CHUNK_BYTES, NonBlockingGuard, directions, execute, exit_code, or_lost, ready, still_runs, wait,
};
use super::confirmation::{self, Confirmation};
use super::input::Input;
use super::output::{check_output_size, timed_out};
use super::{Answer, Connection};

/// libssh2's error if the machine refuses a channel (`LIBSSH2_ERROR_CHANNEL_FAILURE`).
const REFUSED: i32 = -21;
/// How long to retry a refused channel. With `MaxSessions 1`, sshd needs a moment to release the previous one.
const REFUSED_MAX: Duration = Duration::from_secs(5);
/// Delay before a refused channel is retried.
const REFUSED_WAIT: Duration = Duration::from_millis(20);
const RUNNER_INPUT_BYTES_MAX: usize = 1 << 20;

/// An output stream of a remote program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Connection {
    /// Runs a program with exactly these arguments; `input` is its standard input.
    ///
    /// # Errors
    /// If the connection is lost or the output is too long.
    pub fn run(&self, words: &[&str], input: &[u8]) -> anyhow::Result<Answer> {
        self.run_within(words, input, None)
    }

    /// Like [`Connection::run`], for a read-only command. Uses the timeout [`Connection::query_timeout`].
    ///
    /// # Errors
    /// If the connection is lost, the output is too long or the command times out.
    pub fn look(&self, words: &[&str]) -> anyhow::Result<Answer> {
        self.run_within(words, &[], Some(self.query_timeout))
    }

    /// Like [`Connection::run`], with the timeout `limit`.
    ///
    /// # Errors
    /// If the connection is lost, the output is too long or the command times out.
    pub fn run_within(
        &self,
        words: &[&str],
        input: &[u8],
        limit: Option<Duration>,
    ) -> anyhow::Result<Answer> {
        let mut output = Answer { stdout: Vec::new(), stderr: Vec::new(), code: 0 };
        output.code = self.run_streaming(words, input, limit, &mut |from, bytes| {
            let kept = if from == Stream::Stdout { &mut output.stdout } else { &mut output.stderr };
            check_output_size(kept.len() + bytes.len())?;
            kept.extend_from_slice(bytes);
            Ok(())
        })?;
        Ok(output)
    }

    /// Like [`Connection::run_within`], but streams output of any size to `sink`. Returns the exit code.
    ///
    /// # Errors
    /// If the connection is lost, `sink` fails or the command times out.
    pub fn run_streaming(
        &self,
        words: &[&str],
        input: &[u8],
        limit: Option<Duration>,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.start(&confirmation::of_program(words))?;
        self.pump(&mut channel, Input::of(input), limit, &|| false, sink)
    }

    /// Like [`Connection::follow_until`], for a program with exactly these arguments. It does not wait for a cancelled
    /// program to exit.
    ///
    /// # Errors
    /// If the connection is lost, `input` cannot be read, `sink` fails, or the program is cancelled.
    pub fn run_with_input(
        &self,
        words: &[&str],
        input: BorrowedFd<'_>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.start(&confirmation::of_program(words))?;
        let code = self.pump(&mut channel, Input::streamed(&[], input), None, is_cancelled, sink);
        code.inspect_err(|_| self.abandon(channel))
    }

    /// Runs a command line in the remote user's shell and streams its output to `sink`.
    ///
    /// # Errors
    /// If the connection is lost or `sink` fails.
    pub fn follow(
        &self,
        command: &str,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.start(&confirmation::of_line(command))?;
        self.pump(&mut channel, Input::of(&[]), None, &|| false, sink)
    }

    /// Like [`Connection::follow`], and streams `input` to the command's standard input.
    ///
    /// # Errors
    /// If the connection is lost, `input` cannot be read, or `sink` fails.
    pub fn follow_with_input(
        &self,
        command: &str,
        input: BorrowedFd<'_>,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        self.follow_until(command, &[], input, &|| false, sink)
    }

    /// Like [`Connection::follow_with_input`], but sends `header` before `input`, and checks `is_cancelled` about
    /// once a second even if the command is silent. Cancelling closes the command's input and outputs.
    ///
    /// # Errors
    /// As for [`Connection::follow_with_input`], and if the command is cancelled.
    pub fn follow_until(
        &self,
        command: &str,
        header: &[u8],
        input: BorrowedFd<'_>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.start(&confirmation::of_line(command))?;
        self.pump(&mut channel, Input::streamed(header, input), None, is_cancelled, sink)
    }

    /// Starts the [runner](crate::runner) with these words. If that fails, as on a machine without the binary, the connection has none.
    pub fn start_runner(&self, words: &[&str]) {
        let _paused = self.keepalive.pause();
        if let Ok(channel) = self.start(&command_line(words)) {
            self.runner.adopt(channel, &self.transport.socket);
        }
    }

    /// Whether a runner has started, and has neither failed nor made room for another session since.
    pub fn has_runner(&self) -> bool {
        self.runner.is_running()
    }

    /// Like [`Connection::run_within`], but as the runner's user. Returns `None` if there is no runner, or if
    /// the input is large: the runner would hold it in memory, whereas a session streams it.
    pub fn run_in_runner(
        &self,
        words: &[&str],
        input: &[u8],
        limit: Option<Duration>,
    ) -> Option<anyhow::Result<Answer>> {
        if input.len() > RUNNER_INPUT_BYTES_MAX {
            return None;
        }
        let _paused = self.keepalive.pause();
        self.runner.run(&self.session, words, input, limit)
    }

    /// Opens a channel for a program or a shell.
    pub(super) fn open_channel(&self) -> anyhow::Result<Channel> {
        let (begun, _paused) = (Instant::now(), self.keepalive.pause());
        loop {
            match self.session.channel_session() {
                Ok(channel) => return Ok(channel),
                Err(error) if error.code() != ErrorCode::Session(REFUSED) => {
                    return or_lost(Err(error));
                }
                Err(_) if begun.elapsed() < REFUSED_MAX => {
                    // The runner may have the only session that sshd allows.
                    self.runner.stop();
                    std::thread::sleep(REFUSED_WAIT);
                }
                Err(error) => {
                    return Err(error)
                        .context("the login succeeded, but the machine refuses to open a session")
                        .hint(
                            "set `MaxSessions 10` in the machine's /etc/ssh/sshd_config; 0 forbids all sessions",
                        );
                }
            }
        }
    }

    /// Closes the channel of a command that may still be running. sshd would acknowledge that only once the command has exited.
    pub(super) fn abandon(&self, channel: Channel) {
        let _paused = self.keepalive.pause();
        let _unblocked = NonBlockingGuard::new(&self.session);
        drop(channel);
    }

    fn start(&self, command: &str) -> anyhow::Result<Channel> {
        let _paused = self.keepalive.pause();
        let mut channel = self.open_channel()?;
        execute(&mut channel, command)?;
        Ok(channel)
    }

    /// Transfers data in both directions until the command exits, for at most `limit`; returns its exit code.
    fn pump(
        &self,
        channel: &mut Channel,
        mut input: Input<'_>,
        limit: Option<Duration>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let begun = Instant::now();
        let _paused = self.keepalive.pause();
        let unblocked = NonBlockingGuard::new(&self.session);
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut confirmation = Confirmation::on_stderr();
        loop {
            let mut moved = false;
            for from in [Stream::Stdout, Stream::Stderr] {
                let mut stream = if from == Stream::Stdout { channel.stream(0) } else { channel.stderr() };
                if let Some(count) = ready(stream.read(&mut buffer))?
                    && count > 0
                {
                    moved = true;
                    match from {
                        Stream::Stdout => sink(from, &buffer[..count])?,
                        Stream::Stderr => pass_on(&confirmation.filter(&buffer[..count]), sink)?,
                    }
                }
            }
            moved |= input.send(channel)?;
            // libssh2 cannot close the channel while a packet of the input is only partly sent.
            let is_sending = input.is_pending() && directions(&self.session).contains(PollFlags::OUT);
            if channel.eof() && !moved && !is_sending && !still_runs(channel) {
                break;
            }
            if !is_sending && is_cancelled() {
                bail!("the command was interrupted");
            }
            if let Some(limit) = limit.filter(|limit| begun.elapsed() >= *limit) {
                return Err(timed_out(limit));
            }
            // Reading one stream can queue data of the other, which the socket then no longer signals.
            let has_queued =
                channel.read_window().available > 0 && !directions(&self.session).contains(PollFlags::OUT);
            if !moved && !has_queued {
                wait(&self.session, &self.transport.socket, input.awaited())?;
            }
        }
        drop(unblocked);
        pass_on(&confirmation.release(), sink)?;
        confirmation.check(exit_code(channel)?)
    }
}

fn pass_on(stderr: &[u8], sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    if stderr.is_empty() { Ok(()) } else { sink(Stream::Stderr, stderr) }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::command_line;

    #[test]
    fn quoted_arguments_survive_every_shell() {
        let words = ["printf", "%s|", "a\nb", "it's!", r"\x2d\\", "ü", "", "$HOME `x`"];
        let line = command_line(&words);
        // tcsh and fish treat these characters specially inside quotes.
        assert!(!line.contains(['\n', '!']) && !line.contains(r"\\") && !line.contains(r"\'"), "{line}");
        let output = Command::new("sh").args(["-c", &line]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), "a\nb|it's!|\\x2d\\\\|ü||$HOME `x`|");
    }
}
