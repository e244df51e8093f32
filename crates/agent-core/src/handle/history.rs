//! The change history: recent cluster changes as this agent observed them, for `/v1/agent/history`.

use std::collections::VecDeque;
use std::sync::Arc;

use corediscover_catalog::history::Change;
use tokio::sync::watch;

/// Maximum number of changes kept. Each takes a few hundred bytes.
const KEPT_MAX: usize = 512;

/// The latest changes, the oldest first.
type RecentChanges = VecDeque<Arc<Change>>;

/// An agent's change history. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct History(Arc<watch::Sender<RecentChanges>>);

impl History {
    /// Appends changes that were observed at `time`, and assigns them consecutive indexes.
    pub fn add(&self, changes: Vec<Change>, time: &str) {
        if changes.is_empty() {
            return;
        }
        self.0.send_modify(|recent| {
            for change in changes {
                let index = recent.back().map_or(0, |last| last.index) + 1;
                if recent.len() == KEPT_MAX {
                    recent.pop_front();
                }
                recent.push_back(Arc::new(Change { index, time: time.to_owned(), ..change }));
            }
        });
    }

    /// Watches the recent changes.
    pub fn recent(&self) -> watch::Receiver<RecentChanges> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::history::Change;

    use super::{History, KEPT_MAX};

    #[test]
    fn keeps_the_latest_changes_with_their_indexes() {
        let history = History::default();
        for _ in 0..KEPT_MAX {
            history.add(vec![Change::default(), Change::default()], "now");
        }
        let kept: Vec<u64> = history.recent().borrow().iter().map(|change| change.index).collect();
        assert_eq!((kept.len(), kept.first(), kept.last()), (KEPT_MAX, Some(&513), Some(&1024)));
    }
}
