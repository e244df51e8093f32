//! Runs programs as root for callers that have to bound their time or their memory.

use std::os::fd::BorrowedFd;

use corediscover_base::shell::command_line;
use corediscover_ssh::{Answer, Stream};

use crate::Machine;

const ERROR_BYTES_MAX: usize = 16 << 10;

impl Machine {
    /// Like [`Machine::run_as_root`], for a read-only program, which has a timeout.
    ///
    /// # Errors
    /// If the connection is lost or the program times out.
    pub fn query_as_root(&self, words: &[&str]) -> anyhow::Result<Answer> {
        self.run_as_root_within(words, &[], Some(self.connection.query_timeout()))
    }

    /// Streams `input` to a program, and its standard output to `sink`. The result has the start of its standard error.
    ///
    /// # Errors
    /// If the connection is lost, `input` or `sink` fails, or the program is cancelled.
    pub fn stream_as_root(
        &self,
        words: &[&str],
        input: BorrowedFd<'_>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Answer> {
        let mut stderr = Vec::new();
        let mut split = |from, bytes: &[u8]| match from {
            Stream::Stdout => sink(bytes),
            Stream::Stderr => {
                stderr.extend(bytes.iter().take(ERROR_BYTES_MAX - stderr.len()));
                Ok(())
            }
        };
        let command = command_line(&self.words_as_root(words));
        let code = self.connection.follow_until(&command, &[], input, is_cancelled, &mut split)?;
        Ok(Answer { stdout: Vec::new(), stderr, code })
    }
}
