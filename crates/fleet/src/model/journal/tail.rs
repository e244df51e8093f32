//! Keeps the last entries of a merged log in bounded memory.

use std::collections::VecDeque;

pub(crate) const BYTES_MAX: usize = 64 << 20;

pub(crate) struct Tail {
    count: usize,
    bytes: usize,
    entries: VecDeque<String>,
}

impl Tail {
    pub(crate) fn new(count: u32) -> Self {
        Self { count: count as usize, bytes: 0, entries: VecDeque::new() }
    }

    /// Adds an entry, and returns whether the last entries still fit in [`BYTES_MAX`].
    pub(crate) fn push(&mut self, entry: String) -> bool {
        let size = |entry: &String| entry.len() + size_of::<String>();
        self.bytes += size(&entry);
        self.entries.push_back(entry);
        if self.entries.len() > self.count {
            self.bytes -= self.entries.pop_front().as_ref().map_or(0, size);
        }
        self.bytes <= BYTES_MAX
    }

    pub(crate) fn into_entries(self) -> VecDeque<String> {
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Tail};

    #[test]
    fn only_the_last_entries_count_against_the_limit() {
        let mut tail = Tail::new(1);
        assert!(!tail.push("x".repeat(BYTES_MAX)));
        assert!(tail.push("last".to_owned()));
        assert_eq!(tail.into_entries(), ["last"]);
    }
}
