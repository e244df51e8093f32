//! Recently applied commands, for the replicas that follow this server.
//!
//! Only commands of the discovery part are kept: keys stay on the servers. A follower that lags too far gets a snapshot instead.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of commands kept: more than are written while a follower reconnects after a network failure of minutes.
const COMMANDS_MAX: usize = 8192;
/// Maximum number of bytes of the commands kept.
const BYTES_MAX: usize = 4 << 20;
/// Maximum number of commands in one answer.
const COMMANDS_TOGETHER_MAX: usize = 512;
/// A snapshot is used again while it is this many times longer than the commands after it. A follower reads a row of a snapshot much
/// faster than it applies the commands that led to it.
const SNAPSHOT_PER_COMMANDS: usize = 8;

/// An applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) index: u64,
    /// The protocol number that a follower must speak to read it.
    pub(super) protocol: u32,
    pub(super) bytes: Bytes,
}

/// The feed; one writer (the state machine), many readers.
pub(super) struct Feed {
    ring: Mutex<Ring>,
    /// Index of the last command of the discovery part.
    discovery: watch::Sender<u64>,
    /// Held by who makes a snapshot for followers.
    pub(super) making_snapshot: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Ring {
    commands: VecDeque<Told>,
    bytes: usize,
    /// Commands up to this index have been dropped.
    floor: u64,
    /// Last applied index.
    index: u64,
    /// The last snapshot that was made for a follower: index and bytes.
    snapshot: Option<(u64, Bytes)>,
}

/// The answer to a follower that asks for newer commands.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Missed {
    /// The next commands, and the index up to which they are complete.
    Commands(Vec<Told>, u64),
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
    pub(super) fn push(&self, commands: impl IntoIterator<Item = Told>, index: u64) {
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
    pub(super) fn since(&self, have: u64) -> Missed {
        let ring = self.ring.lock();
        if have < ring.floor {
            return Missed::TooMuch;
        }
        let start = ring.commands.partition_point(|command| command.index <= have);
        let commands: Vec<_> = ring.commands.range(start..).take(COMMANDS_TOGETHER_MAX).cloned().collect();
        let complete = start + commands.len() == ring.commands.len();
        let upto = match commands.last() {
            Some(last) if !complete => last.index,
            _ => ring.index,
        };
        Missed::Commands(commands, upto)
    }

    /// Commands up to this index have been dropped.
    pub(super) fn floor(&self) -> u64 {
        self.ring.lock().floor
    }

    /// Watches the index of the last command of the discovery part.
    pub(super) fn discovery(&self) -> watch::Receiver<u64> {
        self.discovery.subscribe()
    }

    /// That index now.
    pub(super) fn last_discovery(&self) -> u64 {
        *self.discovery.borrow()
    }

    /// How many streams follow this server.
    pub(super) fn followers(&self) -> usize {
        self.discovery.receiver_count()
    }

    /// The snapshot kept for followers, unless commands after it have been dropped, or are many for its size.
    pub(super) fn snapshot(&self) -> Option<(u64, Bytes)> {
        let ring = self.ring.lock();
        let (index, bytes) = ring.snapshot.as_ref().filter(|(index, _)| *index >= ring.floor)?;
        let later = ring.commands.iter().rev().take_while(|command| command.index > *index);
        let later: usize = later.map(|command| command.bytes.len()).sum();
        (later <= bytes.len() / SNAPSHOT_PER_COMMANDS).then(|| (*index, bytes.clone()))
    }

    /// Keeps a snapshot for the next follower.
    pub(super) fn keep_snapshot(&self, index: u64, bytes: Bytes) {
        self.ring.lock().snapshot = Some((index, bytes));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{COMMANDS_MAX, Feed, Missed, Told};

    fn told(index: u64, text: &'static str) -> Told {
        Told { index, protocol: 1, bytes: Bytes::from(text) }
    }

    #[test]
    fn a_follower_gets_the_missing_commands_or_is_told_that_it_lags_too_far() {
        let feed = Feed::default();
        feed.push([told(3, "a"), told(7, "b")], 9);
        assert_eq!(feed.since(0), Missed::Commands(vec![told(3, "a"), told(7, "b")], 9));
        assert_eq!(feed.since(3), Missed::Commands(vec![told(7, "b")], 9));
        assert_eq!(feed.since(9), Missed::Commands(vec![], 9));
        assert_eq!(*feed.discovery().borrow(), 7, "entries without discovery wake nobody");
        let many = (10..).take(COMMANDS_MAX).map(|at| told(at, "c"));
        feed.push(many, 10 + COMMANDS_MAX as u64);
        assert_eq!(feed.since(3), Missed::TooMuch);
        assert!(matches!(feed.since(7), Missed::Commands(commands, 521) if commands.len() == 512));
        feed.restart(90_000);
        assert_eq!((feed.since(89_999), feed.floor()), (Missed::TooMuch, 90_000));
        assert_eq!(feed.since(90_000), Missed::Commands(vec![], 90_000));
    }

    #[test]
    fn a_snapshot_is_kept_until_much_has_changed() {
        let feed = Feed::default();
        let snapshot = Bytes::from(vec![0; 80]);
        feed.push([told(1, "what the snapshot has")], 1);
        feed.keep_snapshot(1, snapshot.clone());
        feed.push([told(2, "ten bytes.")], 2);
        assert_eq!(feed.snapshot(), Some((1, snapshot)));
        feed.push([told(3, "a")], 3);
        assert_eq!(feed.snapshot(), None);
    }
}
