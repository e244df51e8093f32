//! The latest changes in the cluster, as this agent has seen them, for `/v1/agent/history`.

use std::collections::VecDeque;
use std::sync::Arc;

use corediscover_model::history::Change;
use tokio::sync::watch;

/// Changes that an agent keeps, of some hundred bytes each.
const KEPT_MAX: usize = 512;

/// The latest changes, the oldest first.
type RecentChanges = VecDeque<Arc<Change>>;

/// What an agent remembers. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct History(Arc<watch::Sender<RecentChanges>>);

impl History {
    /// Adds changes that were seen at `time`, with the next numbers.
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

    /// The latest changes, and each change of them.
    pub fn recent(&self) -> watch::Receiver<RecentChanges> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use corediscover_model::history::Change;

    use super::{History, KEPT_MAX};

    #[test]
    fn the_latest_changes_are_kept_under_their_numbers() {
        let history = History::default();
        for _ in 0..KEPT_MAX {
            history.add(vec![Change::default(), Change::default()], "now");
        }
        let kept: Vec<u64> = history.recent().borrow().iter().map(|change| change.index).collect();
        assert_eq!((kept.len(), kept.first(), kept.last()), (KEPT_MAX, Some(&513), Some(&1024)));
    }
}
