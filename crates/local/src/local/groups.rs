//! A secondary index of ids, so that work on one service does not visit all others.

use std::collections::BTreeSet;

/// Pairs of a group's name and the id of a member.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeSet<(String, String)>);

impl Groups {
    pub(super) fn insert(&mut self, group: &str, id: &str) {
        self.0.insert((group.to_owned(), id.to_owned()));
    }

    pub(super) fn remove(&mut self, group: &str, id: &str) {
        self.0.remove(&(group.to_owned(), id.to_owned()));
    }

    /// The ids in a group, sorted.
    pub(super) fn members<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a String> {
        let rest = self.0.range((group.to_owned(), String::new())..);
        rest.take_while(move |(name, _)| name == group).map(|(_, id)| id)
    }
}
