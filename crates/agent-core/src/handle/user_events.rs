//! The user events that match this agent, for `/v1/event/list`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, OnceLock};

use corediscover_gossip::UserEvent;
use tokio::sync::watch;

/// Maximum number of events kept, as in Consul.
const KEPT_MAX: usize = 256;

/// The latest events, the oldest first.
type RecentEvents = VecDeque<Arc<UserEvent>>;

type EventFilter = Box<dyn Fn(&UserEvent) -> bool + Send + Sync>;

/// The filter for incoming user events, and the recent events that passed it. Clones share both.
#[derive(Clone, Default)]
pub struct UserEvents(Arc<Shared>);

#[derive(Default)]
struct Shared {
    judge: OnceLock<EventFilter>,
    recent: watch::Sender<RecentEvents>,
}

impl fmt::Debug for UserEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UserEvents").field(&self.0.recent.borrow().len()).finish()
    }
}

impl UserEvents {
    /// Sets the filter that decides whether an event matches this agent. Only the first call has an effect,
    /// and events that arrive before it are dropped.
    pub fn judge_with(&self, judge: impl Fn(&UserEvent) -> bool + Send + Sync + 'static) {
        self.0.judge.get_or_init(|| Box::new(judge));
    }

    /// Keeps an event if it matches this agent. Used by gossip.
    pub fn hear(&self, event: UserEvent) {
        if !self.0.judge.get().is_some_and(|concerns| concerns(&event)) {
            return;
        }
        self.0.recent.send_modify(|recent| {
            if recent.len() == KEPT_MAX {
                recent.pop_front();
            }
            recent.push_back(Arc::new(event));
        });
    }

    /// Watches the recent events.
    pub fn recent(&self) -> watch::Receiver<RecentEvents> {
        self.0.recent.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use corediscover_gossip::UserEvent;

    use super::{KEPT_MAX, UserEvents};

    #[test]
    fn keeps_the_latest_events_that_match_the_filter() {
        let events = UserEvents::default();
        let event = |time| UserEvent { time, ..UserEvent::default() };
        events.hear(event(1));
        events.judge_with(|event| event.time.is_multiple_of(2));
        for time in 2..1000 {
            events.hear(event(time));
        }
        let recent: Vec<u64> = events.recent().borrow().iter().map(|event| event.time).collect();
        assert_eq!((recent.len(), recent[0], recent[KEPT_MAX - 1]), (KEPT_MAX, 488, 998));
    }
}
