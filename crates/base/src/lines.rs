//! Tracks the line number of each value in a parsed file, for error messages.

use std::collections::BTreeMap;

/// The line of a value, and the lines of its nested values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lines {
    line: usize,
    /// Nested values, by object key or list position.
    below: BTreeMap<String, Self>,
    /// Whether the value is a list built from repeated blocks. Without this flag, adding a block would have
    /// to scan all earlier ones.
    pub is_repeated_block: bool,
}

impl Lines {
    /// A leaf value on this line, counted from 1.
    pub fn at(line: usize) -> Self {
        Self { line, ..Self::default() }
    }

    /// The value's own line.
    pub fn line(&self) -> usize {
        self.line
    }

    /// The lines of the nested value with this key or position. Falls back to `self` if there is none.
    pub fn of(&self, key: &str) -> &Self {
        self.below.get(key).unwrap_or(self)
    }

    /// Adds the lines of a nested value.
    pub fn put(&mut self, key: impl Into<String>, lines: Self) {
        self.below.insert(key.into(), lines);
    }

    /// Removes and returns the lines of a nested value.
    pub fn take(&mut self, key: &str) -> Option<Self> {
        self.below.remove(key)
    }
}
