//! Runs a remote shell or command in this terminal.

use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;

use anyhow::{Context as _, ensure};
use corediscover_host::hint::fault;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{OptionalActions, Winsize, isatty, tcgetwinsize};
use ssh2::Channel;

use super::Connection;
use super::channel::{NonBlockingGuard, directions, execute, exit_code, granted, ready, still_runs};
use super::confirmation::{self, Confirmation};
use super::modes::ModesGuard;

/// Terminal type if `TERM` is not set.
const TERMINAL_DEFAULT: &str = "xterm";
/// Maximum interval between two checks of the window size.
const RESIZE_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 250_000_000 };
/// Bytes transferred at once.
const CHUNK_BYTES: usize = 16 << 10;

impl Connection {
    /// Runs a login shell until it exits, and returns its exit code. `terminal` is the terminal type (`TERM`).
    ///
    /// # Errors
    /// If standard input is not a terminal, or the connection is lost.
    pub fn shell(
        &self,
        terminal: Option<&str>,
        sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        self.run_in_terminal(None, terminal, sink)
    }

    /// Like [`Connection::shell`], but runs the command line `command` if there is one.
    ///
    /// # Errors
    /// If standard input is not a terminal, or the connection is lost.
    pub fn run_in_terminal(
        &self,
        command: Option<&str>,
        terminal: Option<&str>,
        sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.open_terminal(command, terminal)?;
        self.relay_terminal(&mut channel, &|| false, sink)
    }

    /// Like [`Connection::run_with_input`], but runs the program in this terminal.
    ///
    /// # Errors
    /// If standard input is not a terminal, the connection or the session is lost, or the program is cancelled.
    pub fn run_program_in_terminal(
        &self,
        words: &[&str],
        terminal: Option<&str>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let mut channel = self.open_terminal(Some(&confirmation::of_program_in_terminal(words)), terminal)?;
        let mut confirmation = Confirmation::on_terminal();
        let code = self
            .relay_terminal(&mut channel, is_cancelled, &mut |bytes| sink(&confirmation.filter(bytes)))
            .inspect_err(|_| self.abandon(channel))?;
        sink(&confirmation.release())?;
        confirmation.check(code)
    }

    fn open_terminal(&self, command: Option<&str>, terminal: Option<&str>) -> anyhow::Result<Channel> {
        if !isatty(std::io::stdin()) {
            return Err(fault(
                "a shell needs a terminal, but standard input is not one",
                "specify a command to run instead: `corediscover fleet ssh MACHINE COMMAND`",
            ));
        }
        let size = window();
        let mut channel = self.open_channel()?;
        let (columns, rows) = (size.ws_col.into(), size.ws_row.into());
        let terminal = terminal.unwrap_or(TERMINAL_DEFAULT);
        let reply = channel.request_pty(terminal, None, Some((columns, rows, 0, 0)));
        granted(reply, "the machine refused to allocate a terminal")?;
        match command {
            Some(command) => execute(&mut channel, command)?,
            None => granted(channel.shell(), "the machine refused to start a shell")?,
        }
        Ok(channel)
    }

    /// Transfers the keys and the output until the command exits, and returns its exit code.
    fn relay_terminal(
        &self,
        channel: &mut Channel,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<i32> {
        let stdin = std::io::stdin();
        let mut size = window();
        // Pass on every key, including Ctrl-C.
        let raw = ModesGuard::new(&stdin, OptionalActions::Now, rustix::termios::Termios::make_raw)?;
        let _paused = self.keepalive.pause();
        let unblocked = NonBlockingGuard::new(&self.session);
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut typed: Vec<u8> = Vec::new();
        let mut is_closed = false;
        loop {
            let mut moved = false;
            if let Some(count) = ready(channel.read(&mut buffer))?
                && count > 0
            {
                moved = true;
                sink(&buffer[..count])?;
            }
            if !typed.is_empty()
                && let Some(count) = ready(channel.write(&typed))?
            {
                moved |= count > 0;
                typed.drain(..count);
            }
            if channel.eof() && !moved && !still_runs(channel) {
                break;
            }
            // libssh2 cannot close the channel while a packet is only partly sent.
            if !directions(&self.session).contains(PollFlags::OUT) {
                ensure!(!is_cancelled(), "the command was interrupted");
                ensure!(!is_closed, "the terminal was closed");
            }
            if moved {
                continue;
            }
            let keys = if typed.is_empty() { PollFlags::IN } else { PollFlags::empty() };
            let mut ready_to = [
                PollFd::new(&self.transport.socket, directions(&self.session)),
                PollFd::from_borrowed_fd(stdin.as_fd(), keys),
            ];
            match poll(&mut ready_to, Some(&RESIZE_INTERVAL)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error).context("cannot wait for the machine"),
            }
            if !ready_to[1].revents().is_empty() {
                // Read directly: poll does not see data in the standard library's buffer.
                let count = rustix::io::read(&stdin, &mut buffer).context("cannot read from the terminal")?;
                // A raw terminal's input ends only with a hangup. No SIGHUP arrives if the session's leader ignores it.
                is_closed = count == 0;
                typed.extend_from_slice(&buffer[..count]);
            }
            let now = window();
            if (now.ws_col, now.ws_row) != (size.ws_col, size.ws_row) {
                let resized = channel.request_pty_size(now.ws_col.into(), now.ws_row.into(), None, None);
                if ready(resized.map_err(Into::into))?.is_some() {
                    size = now;
                }
            }
        }
        drop(unblocked);
        drop(raw);
        exit_code(channel)
    }
}

fn window() -> Winsize {
    let usual = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
    tcgetwinsize(std::io::stdin()).ok().filter(|size| size.ws_col > 0).unwrap_or(usual)
}
