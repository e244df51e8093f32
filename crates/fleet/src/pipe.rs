//! Connects a local socket to the standard input and output of a corediscover subcommand on a machine.

use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use corediscover_base::shell::command_line;
use corediscover_host::hint::fault;
use corediscover_ssh::{Answer, Stream};

use super::Machine;
use super::queries::with_variable;

/// The subcommand prints this first, which distinguishes its start from a failure.
pub const GREETING: &[u8] = b"corediscover relay\n";
/// The rest of a long error output is dropped.
const ERROR_BYTES_MAX: usize = 4096;
/// A shell's exit status for a missing program.
const NOT_FOUND: i32 = 127;

/// A running subcommand. Closing the socket closes its standard input.
pub struct Pipe {
    pub socket: UnixStream,
    /// Uses the machine's connection until the subcommand has ended.
    pub thread: JoinHandle<anyhow::Result<Answer>>,
}

impl Machine {
    /// Like [`Machine::check_root`], but it does not use the connection after [`Machine::start_piped`] has been called.
    pub fn check_root_once(&self) -> anyhow::Result<()> {
        if self.connection.may_be_root(|| self.check_root().is_ok()) {
            return Ok(());
        }
        Err(fault(
            format!("{} is not root, and cannot use sudo without a password", self.connection.user),
            "log in as another user with --ssh-user, or pass an ACL token with --token-file",
        ))
    }

    /// Starts a subcommand, as root if possible, and waits for its [`GREETING`].
    pub fn start_piped(self: &Arc<Self>, words: &[&str]) -> anyhow::Result<Pipe> {
        let variable = self.agent_variable();
        let words = with_variable(variable.as_deref(), &[&[self.program()], words].concat());
        let line =
            command_line(&if self.check_root_once().is_ok() { self.words_as_root(&words) } else { words });
        let (mut socket, far_end) = UnixStream::pair().context("cannot create a socket pair")?;
        let machine = Arc::clone(self);
        let thread =
            thread::Builder::new().name("pipe".to_owned()).spawn(move || machine.pump(&line, &far_end));
        let thread = thread.context("cannot start a thread")?;

        let (timeout, mut greeting) = (self.connection.query_timeout(), [0; GREETING.len()]);
        socket.set_read_timeout(Some(timeout))?;
        match socket.read_exact(&mut greeting) {
            Ok(()) if greeting == GREETING => {}
            Ok(()) => {
                return Err(fault(
                    "the login prints text",
                    "remove that output from the user's login scripts",
                ));
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                let answer = thread.join().ok().context("the connection's thread failed")??;
                self.check_release(self.program())?;
                return Err(early_exit(&answer));
            }
            Err(error) => {
                return Err(error).context(format!("the machine did not respond within {timeout:?}"));
            }
        }
        socket.set_read_timeout(None)?;
        Ok(Pipe { socket, thread })
    }

    fn pump(&self, line: &str, mut socket: &UnixStream) -> anyhow::Result<Answer> {
        let (input, mut stderr) = (socket.as_fd(), Vec::new());
        let code = self.connection.follow_with_input(line, input, &mut |stream, bytes| {
            match stream {
                Stream::Stdout => socket.write_all(bytes)?,
                Stream::Stderr => stderr.extend(bytes.iter().take(ERROR_BYTES_MAX - stderr.len())),
            }
            Ok(())
        })?;
        Ok(Answer { stdout: Vec::new(), stderr, code })
    }
}

fn early_exit(answer: &Answer) -> anyhow::Error {
    let errors = answer.errors();
    if answer.code == NOT_FOUND || errors.contains("command not found") {
        return fault(
            "corediscover is not installed on this machine",
            "install it with `corediscover fleet up HOST...`",
        );
    }
    anyhow::anyhow!("the relay exited with status {}: {}", answer.code, errors.trim())
}
