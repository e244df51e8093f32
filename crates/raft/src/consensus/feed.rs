//! Recently applied commands, for the replicas that follow this server.
//!
//! Only discovery commands (nodes, services and checks) are kept; KV entries stay on the servers. A follower
//! that lags too far gets a snapshot instead.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of commands kept: more than are written while a follower reconnects after a network failure of minutes.
const COMMANDS_MAX: usize = 8192;
/// Maximum total size of the commands kept, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// Maximum number of commands in one batch.
const COMMANDS_TOGETHER_MAX: usize = 512;
/// A cached snapshot is reused while it is at least this many times larger than the commands after it. A
/// follower loads a snapshot row much faster than it applies the commands that produced it.
const SNAPSHOT_PER_COMMANDS: usize = 8;

/// An applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AppliedCommand {
    pub(super) index: u64,
    /// The minimum protocol version that a follower needs to decode the command.
    pub(super) protocol: u32,
    pub(super) bytes: Bytes,
}

/// A ring buffer of recently applied commands, with one writer (the state machine) and many readers.
pub(super) struct Feed {
    ring: Mutex<Ring>,
    /// Index of the last discovery command.
    discovery: watch::Sender<u64>,
    /// Held while a snapshot for followers is being built.
    pub(super) making_snapshot: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Ring {
    commands: VecDeque<AppliedCommand>,
    bytes: usize,
    /// Commands up to this index have been dropped.
    floor: u64,
    /// Last applied index.
    index: u64,
    /// The index and content of the last snapshot that was built for a follower.
    snapshot: Option<(u64, Bytes)>,
}

/// The result of a follower's request for newer commands.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CatchUp {
    /// The next commands, and the index up to which they are complete.
    Commands(Vec<AppliedCommand>, u64),
    /// Some of the missing commands have been dropped: the follower needs a snapshot.
    TooMuch,
}

impl Default for Feed {
    fn default() -> Self {
        Self {
            ring: Mutex::default(),
            discovery: watch::channel(0).0,
            making_snapshot: tokio::sync::Mutex::default(),
        }
    }
}

impl Feed {
    /// Adds the commands of the entries that were applied up to `index`.
    pub(super) fn push(&self, commands: impl IntoIterator<Item = AppliedCommand>, index: u64) {
        let mut ring = self.ring.lock();
        let mut last = None;
        for command in commands {
            last = Some(command.index);
            ring.bytes += command.bytes.len();
            ring.commands.push_back(command);
        }
        while ring.commands.len() > COMMANDS_MAX || ring.bytes > BYTES_MAX {
            let Some(command) = ring.commands.pop_front() else { break };
            ring.bytes -= command.bytes.len();
            ring.floor = command.index;
        }
        ring.index = index;
        drop(ring);
        if let Some(last) = last {
            self.discovery.send_replace(last);
        }
    }

    /// Drops all commands, because a snapshot up to `index` was installed.
    pub(super) fn restart(&self, index: u64) {
        *self.ring.lock() = Ring { floor: index, index, ..Ring::default() };
        self.discovery.send_replace(index);
    }

    /// The commands after index `have`.
    pub(super) fn since(&self, have: u64) -> CatchUp {
        let ring = self.ring.lock();
        if have < ring.floor {
            return CatchUp::TooMuch;
        }
        let start = ring.commands.partition_point(|command| command.index <= have);
        let commands: Vec<_> = ring.commands.range(start..).take(COMMANDS_TOGETHER_MAX).cloned().collect();
        let complete = start + commands.len() == ring.commands.len();
        let upto = match commands.last() {
            Some(last) if !complete => last.index,
            _ => ring.index,
        };
        CatchUp::Commands(commands, upto)
    }

    /// Commands up to this index have been dropped.
    pub(super) fn floor(&self) -> u64 {
        self.ring.lock().floor
    }

    /// Watches the index of the last discovery command.
    pub(super) fn discovery(&self) -> watch::Receiver<u64> {
        self.discovery.subscribe()
    }

    /// The index of the last discovery command.
    pub(super) fn last_discovery(&self) -> u64 {
        *self.discovery.borrow()
    }

    /// The number of replica streams that follow this server.
    pub(super) fn followers(&self) -> usize {
        self.discovery.receiver_count()
    }

    /// The cached snapshot for followers, unless later commands have been dropped or are large relative to
    /// its size.
    pub(super) fn snapshot(&self) -> Option<(u64, Bytes)> {
        let ring = self.ring.lock();
        let (index, bytes) = ring.snapshot.as_ref().filter(|(index, _)| *index >= ring.floor)?;
        let later = ring.commands.iter().rev().take_while(|command| command.index > *index);
        let later: usize = later.map(|command| command.bytes.len()).sum();
        (later <= bytes.len() / SNAPSHOT_PER_COMMANDS).then(|| (*index, bytes.clone()))
    }

    /// Caches a snapshot for the next follower.
    pub(super) fn keep_snapshot(&self, index: u64, bytes: Bytes) {
        self.ring.lock().snapshot = Some((index, bytes));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{AppliedCommand, COMMANDS_MAX, CatchUp, Feed};

    fn applied(index: u64, text: &'static str) -> AppliedCommand {
        AppliedCommand { index, protocol: 1, bytes: Bytes::from(text) }
    }

    #[test]
    fn follower_gets_the_missing_commands_unless_it_lags_too_far() {
        let feed = Feed::default();
        feed.push([applied(3, "a"), applied(7, "b")], 9);
        assert_eq!(feed.since(0), CatchUp::Commands(vec![applied(3, "a"), applied(7, "b")], 9));
        assert_eq!(feed.since(3), CatchUp::Commands(vec![applied(7, "b")], 9));
        assert_eq!(feed.since(9), CatchUp::Commands(vec![], 9));
        assert_eq!(*feed.discovery().borrow(), 7, "only discovery commands notify followers");
        let many = (10..).take(COMMANDS_MAX).map(|at| applied(at, "c"));
        feed.push(many, 10 + COMMANDS_MAX as u64);
        assert_eq!(feed.since(3), CatchUp::TooMuch);
        assert!(matches!(feed.since(7), CatchUp::Commands(commands, 521) if commands.len() == 512));
        feed.restart(90_000);
        assert_eq!((feed.since(89_999), feed.floor()), (CatchUp::TooMuch, 90_000));
        assert_eq!(feed.since(90_000), CatchUp::Commands(vec![], 90_000));
    }

    #[test]
    fn snapshot_is_reused_until_later_commands_outgrow_it() {
        let feed = Feed::default();
        let snapshot = Bytes::from(vec![0; 80]);
        feed.push([applied(1, "what the snapshot has")], 1);
        feed.keep_snapshot(1, snapshot.clone());
        feed.push([applied(2, "ten bytes.")], 2);
        assert_eq!(feed.snapshot(), Some((1, snapshot)));
        feed.push([applied(3, "a")], 3);
        assert_eq!(feed.snapshot(), None);
    }
}
