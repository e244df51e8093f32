//! Runs programs on a machine, and copies files to it.

use std::io::{ErrorKind, Read as _};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::str::FromStr as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_model::shell::command_line;
use nix::sys::signal::Signal;
use ring::digest;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use ssh2::{BlockDirections, Channel, ErrorCode, Session};

use super::input::Input;
use super::{Connection, Machine};

/// Maximum size of a command's output. Units and journals are much smaller.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Bytes transferred at once; an SSH packet holds 32 KiB.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// Maximum time to wait on the socket before its state is checked again.
const POLL_WAIT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
/// A shell reports a process killed by a signal as this exit code plus the signal's number.
const ENDED_BY_SIGNAL: i32 = 128;
/// The exit code, as in ssh(1), for a signal that sshd does not name, such as SIGBUS.
const ENDED_BY_UNKNOWN_SIGNAL: i32 = 255;

/// libssh2's error if the machine refuses a channel (`LIBSSH2_ERROR_CHANNEL_FAILURE`).
const REFUSED: i32 = -21;
/// libssh2's error if the machine denies a request on a channel (`LIBSSH2_ERROR_CHANNEL_REQUEST_DENIED`).
const DENIED: i32 = -22;
/// libssh2's error if a call has to wait for the machine (`LIBSSH2_ERROR_EAGAIN`).
const WOULD_BLOCK: i32 = -37;
/// libssh2's error if a blocking call exceeds the session's timeout (`LIBSSH2_ERROR_TIMEOUT`).
const TIMED_OUT: i32 = -9;
/// How long to retry a refused channel. With `MaxSessions 1`, sshd needs a moment to release the previous one.
const REFUSED_MAX: Duration = Duration::from_secs(5);
/// Delay before a refused channel is retried.
const REFUSED_WAIT: Duration = Duration::from_millis(20);

/// Writes standard input to the file $1 with mode $2 if its SHA-512 is $3. The file is replaced atomically,
/// and an incomplete copy is discarded. New directories are world-readable, like system directories.
const PUT_SCRIPT: &str = r#"set -e
folder=$(dirname -- "$1")
umask 022
mkdir -p -- "$folder"
new="$folder/.${1##*/}.$$.new"
trap 'rm -f -- "$new"' EXIT
umask 077
cat >"$new"
set -- "$1" "$2" "$3" "$(sha512sum <"$new")"
[ "${4%% *}" = "$3" ] || { echo 'the upload is incomplete' >&2; exit 1; }
chmod -- "$2" "$new"
sync -- "$new"
mv -f -- "$new" "$1"
sync -- "$folder"
"#;

/// The output and exit code of a program.
pub struct Answer {
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
    /// The exit code.
    pub code: i32,
}

impl Answer {
    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Standard error as text.
    pub fn errors(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }

    /// Returns the output if the program succeeded. `what` describes it in the error.
    ///
    /// # Errors
    /// If the program failed; includes its output.
    pub fn expect_success(&self, what: &str) -> anyhow::Result<String> {
        if self.code == 0 {
            return Ok(self.text());
        }
        let said = self.errors();
        let said = if said.trim().is_empty() { self.text() } else { said };
        bail!("{what} failed with code {}: {}", self.code, said.trim());
    }
}

/// The connection was lost before the program's exit code arrived. The program may have run completely, partly or not
/// at all.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the connection ended before the command's exit code arrived")]
pub struct Lost;

/// Hint for [`Lost`].
const LOST_ADVICE: &str = "this is normal after a reboot or power-off; otherwise check on the machine whether the command \
                           has finished, or run it again";

/// Hint for [`Lost`] after a timeout.
const TIMEOUT_ADVICE: &str =
    "the machine did not respond in time and may be busy; use --timeout 1m to wait longer";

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

    /// Like [`Connection::run`], for a read-only command. Uses the timeout `Connection::patience`.
    ///
    /// # Errors
    /// If the connection is lost, the output is too long or the command times out.
    pub fn look(&self, words: &[&str]) -> anyhow::Result<Answer> {
        self.run_within(words, &[], Some(self.patience))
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
        let mut answer = Answer { stdout: Vec::new(), stderr: Vec::new(), code: 0 };
        let mut channel = self.start(&command_line(words))?;
        answer.code = self.pump(&mut channel, Input::of(input), limit, &mut |from, bytes| {
            let kept = if from == Stream::Stdout { &mut answer.stdout } else { &mut answer.stderr };
            if kept.len() + bytes.len() > ANSWER_BYTES_MAX {
                bail!("the command's output exceeds {ANSWER_BYTES_MAX} bytes");
            }
            kept.extend_from_slice(bytes);
            Ok(())
        })?;
        Ok(answer)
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
        let mut channel = self.start(command)?;
        self.pump(&mut channel, Input::of(&[]), None, sink)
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
        let mut channel = self.start(command)?;
        self.pump(&mut channel, Input::streamed(input), None, sink)
    }

    /// Opens a channel for a program or a shell.
    pub(super) fn open_channel(&self) -> anyhow::Result<Channel> {
        let begun = Instant::now();
        loop {
            match self.session.channel_session() {
                Ok(channel) => return Ok(channel),
                Err(error) if error.code() != ErrorCode::Session(REFUSED) => {
                    return or_lost(Err(error));
                }
                Err(_) if begun.elapsed() < REFUSED_MAX => std::thread::sleep(REFUSED_WAIT),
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

    pub(super) fn start(&self, command: &str) -> anyhow::Result<Channel> {
        let mut channel = self.open_channel()?;
        granted(channel.exec(command), "the machine refused to run the command")?;
        Ok(channel)
    }

    /// Transfers data in both directions until the command exits, for at most `limit`; returns its exit code.
    pub(super) fn pump(
        &self,
        channel: &mut Channel,
        mut input: Input<'_>,
        limit: Option<Duration>,
        sink: &mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let begun = Instant::now();
        let unblocked = NonBlockingGuard::new(&self.session);
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let mut moved = false;
            for from in [Stream::Stdout, Stream::Stderr] {
                let mut stream = if from == Stream::Stdout { channel.stream(0) } else { channel.stderr() };
                if let Some(count) = ready(stream.read(&mut buffer))?
                    && count > 0
                {
                    moved = true;
                    sink(from, &buffer[..count])?;
                }
            }
            moved |= input.send(channel)?;
            // libssh2 cannot close the channel while a packet of the input is only partly sent.
            let is_sending = input.is_pending() && directions(&self.session).contains(PollFlags::OUT);
            if channel.eof() && !moved && !is_sending && !still_runs(channel) {
                break;
            }
            if let Some(limit) = limit.filter(|limit| begun.elapsed() >= *limit) {
                return Err(fault(
                    format!("the login succeeded, but the machine did not respond within {limit:?}"),
                    "the machine may be busy or have a broken disk; use --timeout 1m to wait longer",
                ));
            }
            if !moved {
                wait(&self.session, &self.transport.socket, input.awaited())?;
            }
        }
        drop(unblocked);
        exit_code(channel)
    }
}

/// Whether the command is still running after closing its outputs. sshd closes the channel only once the
/// command has exited.
fn still_runs(channel: &mut Channel) -> bool {
    channel.wait_close().is_err_and(|error| error.code() == ErrorCode::Session(WOULD_BLOCK))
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
fn or_lost<T>(result: Result<T, ssh2::Error>) -> anyhow::Result<T> {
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

fn wait(session: &Session, socket: &OwnedFd, input: Option<BorrowedFd<'_>>) -> anyhow::Result<()> {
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

/// SHA-512 in hexadecimal digits, as sha512sum(1) prints it.
fn sha512(bytes: &[u8]) -> String {
    digest::digest(&digest::SHA512, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Machine {
    /// Writes a file on the machine as root, atomically. `mode` has chmod(1)'s format.
    ///
    /// # Errors
    /// If the file cannot be written. The error includes the path.
    pub fn put_file(&self, path: &str, bytes: &[u8], mode: &str) -> anyhow::Result<()> {
        let words = ["sh", "-c", PUT_SCRIPT, "sh", path, mode, &sha512(bytes)];
        self.run_as_root(&words, bytes)?
            .expect_success("the copy")
            .with_context(|| format!("cannot write {path}"))
            .hint("check that the file system is writable and not full")?;
        Ok(())
    }

    /// Writes a file unless an identical one exists. Returns whether it was written.
    ///
    /// # Errors
    /// As [`Machine::put_file`].
    pub fn put_file_if_other(&self, path: &str, bytes: &[u8], mode: &str) -> anyhow::Result<bool> {
        if self.has_file(path, bytes)? {
            return Ok(false);
        }
        self.put_file(path, bytes, mode)?;
        Ok(true)
    }

    /// Whether the file exists with exactly this content.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn has_file(&self, path: &str, bytes: &[u8]) -> anyhow::Result<bool> {
        let there = self.run_as_root(&["sha512sum", "--", path], &[])?;
        let mut words = there.stdout.split(u8::is_ascii_whitespace);
        // If the name has a backslash, sha512sum also puts one before the digest.
        let is_equal = words
            .next()
            .is_some_and(|digest| digest.strip_prefix(b"\\").unwrap_or(digest) == sha512(bytes).as_bytes());
        Ok(is_equal && there.code == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::path::Path;
    use std::process::{Command, Stdio};

    use super::{ErrorCode, Lost, PUT_SCRIPT, TIMED_OUT, command_line, or_lost, sha512};

    #[test]
    fn channel_timeout_gets_the_hint_about_the_timeout_flag() {
        let error =
            or_lost::<()>(Err(ssh2::Error::new(ErrorCode::Session(TIMED_OUT), "timed out"))).unwrap_err();
        let report = corediscover_host::hint::report(&error);
        assert!(error.is::<Lost>() && report.contains("--timeout") && !report.contains("reboot"), "{report}");
    }

    /// Runs the script locally; returns whether it succeeded.
    fn put(path: &Path, sent: &[u8], meant: &[u8]) -> bool {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("umask 077\n{PUT_SCRIPT}"), "sh"])
            .arg(path)
            .args(["0640", &sha512(meant)]);
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(sent).unwrap();
        child.wait().unwrap().success()
    }

    #[test]
    fn quoted_arguments_survive_every_shell() {
        let words = ["printf", "%s|", "a\nb", "it's!", r"\x2d\\", "ü", "", "$HOME `x`"];
        let line = command_line(&words);
        // tcsh and fish treat these characters specially inside quotes.
        assert!(!line.contains(['\n', '!']) && !line.contains(r"\\") && !line.contains(r"\'"), "{line}");
        let output = Command::new("sh").args(["-c", &line]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), "a\nb|it's!|\\x2d\\\\|ü||$HOME `x`|");
    }

    #[test]
    fn an_incomplete_copy_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a folder/it's a file");
        assert!(put(&path, b"old", b"old"));
        assert!(!put(&path, b"ne", b"new"));
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert!(put(&path, b"new", b"new"));
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
        assert_eq!((mode & 0o7777, std::fs::read_dir(path.parent().unwrap()).unwrap().count()), (0o640, 1));
        // The directory must be readable by others, whatever the user's umask.
        let dir = std::fs::metadata(path.parent().unwrap()).unwrap().permissions();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&dir) & 0o7777, 0o755);
    }
}
