//! Sends the standard input of a remote command, from memory or from a local file descriptor.

use std::borrow::Cow;
use std::io::Write as _;
use std::os::fd::BorrowedFd;

use anyhow::Context as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use ssh2::Channel;

use super::channel::{CHUNK_BYTES, ready};

/// The input of one command.
pub(super) struct Input<'a> {
    bytes: Cow<'a, [u8]>,
    /// The number of `bytes` that have been sent.
    sent: usize,
    /// The source of further bytes, until it ends.
    source: Option<BorrowedFd<'a>>,
    is_closed: bool,
}

impl<'a> Input<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Self { bytes: bytes.into(), sent: 0, source: None, is_closed: false }
    }

    /// Sends `header`, and then everything from `source`.
    pub(super) fn streamed(header: &'a [u8], source: BorrowedFd<'a>) -> Self {
        Self { source: Some(source), ..Self::of(header) }
    }

    /// The descriptor to wait for. It is read only when all earlier bytes are sent, which bounds the memory.
    pub(super) fn awaited(&self) -> Option<BorrowedFd<'a>> {
        self.source.filter(|_| self.sent == self.bytes.len())
    }

    /// Whether [`Self::send`] has bytes, or the end of the input, left to send.
    pub(super) fn is_pending(&self) -> bool {
        self.sent < self.bytes.len() || (self.source.is_none() && !self.is_closed)
    }

    /// Sends one chunk, or the end of the input, without blocking. Returns whether it made progress.
    pub(super) fn send(&mut self, channel: &mut Channel) -> anyhow::Result<bool> {
        self.refill().context("cannot read standard input, so the command received only a part of it")?;
        let rest = &self.bytes[self.sent..];
        if !rest.is_empty() {
            let count = ready(channel.write(&rest[..rest.len().min(CHUNK_BYTES)]))?.unwrap_or(0);
            self.sent += count;
            return Ok(count > 0);
        }
        if self.source.is_some() || self.is_closed {
            return Ok(false);
        }
        self.is_closed = ready(channel.send_eof().map_err(Into::into))?.is_some();
        Ok(self.is_closed)
    }

    fn refill(&mut self) -> Result<(), Errno> {
        let Some(source) = self.awaited() else { return Ok(()) };
        let now = Timespec { tv_sec: 0, tv_nsec: 0 };
        match poll(&mut [PollFd::from_borrowed_fd(source, PollFlags::IN)], Some(&now)) {
            Ok(0) | Err(Errno::INTR) => return Ok(()),
            result => result?,
        };
        let mut chunk = vec![0; CHUNK_BYTES];
        match rustix::io::read(source, &mut chunk) {
            Ok(0) => self.source = None,
            Ok(count) => {
                chunk.truncate(count);
                (self.bytes, self.sent) = (chunk.into(), 0);
            }
            Err(Errno::INTR | Errno::AGAIN) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Whether this process's standard input is a file or pipe with unread data.
pub fn has_unread_input() -> bool {
    let stdin = std::io::stdin();
    !rustix::termios::isatty(&stdin) && rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes != 0)
}
