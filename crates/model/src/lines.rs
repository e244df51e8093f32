//! The lines on which the values of a file stand, for messages about them.

use std::collections::BTreeMap;

/// The line of a value, and the lines of the values in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lines {
    line: usize,
    /// By key in an object, by position in a list.
    below: BTreeMap<String, Self>,
    /// Whether the value is a list that was made of repeated blocks. Without this, adding a block would scan all earlier ones.
    pub(crate) is_repeated_block: bool,
}

impl Lines {
    /// A value on this line, from 1, without others in it.
    pub fn at(line: usize) -> Self {
        Self { line, ..Self::default() }
    }

    /// The value's own line.
    pub fn line(&self) -> usize {
        self.line
    }

    /// The lines of the value with this key or position. Those of the whole if it is not known.
    pub fn of(&self, key: &str) -> &Self {
        self.below.get(key).unwrap_or(self)
    }

    /// Adds the lines of a value in this one.
    pub fn put(&mut self, key: impl Into<String>, lines: Self) {
        self.below.insert(key.into(), lines);
    }

    /// Removes them.
    pub fn take(&mut self, key: &str) -> Option<Self> {
        self.below.remove(key)
    }
}
