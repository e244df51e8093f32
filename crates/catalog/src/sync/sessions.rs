//! Tracks session TTLs and lock delays on the leader.
//!
//! The timers are in memory only, so a new leader restarts every session's TTL. They pause while the leader
//! is not running or has no majority, because no session can be renewed then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};

use corediscover_base::duration;

use crate::state::tables::sessions::{Session, SessionCommand, Sessions};

/// Maximum interval between two polls of the sessions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A longer gap between two polls means that the process was suspended. Time beyond this limit is not counted.
const POLL_GAP_MAX: Duration = Duration::from_secs(2);
/// A session expires after this multiple of its TTL, as in Consul, so that one late renewal does no harm.
const GRACE: u32 = 2;
/// Maximum number of sessions, and of lock delays, that one log entry expires.
const TOGETHER_MAX: usize = 512;

/// One leader's timers for sessions and lock delays.
#[derive(Debug, Default)]
pub struct Timekeeper {
    number: u64,
    /// The elapsed time up to the last poll, excluding pauses.
    counted: Duration,
    /// The time of the last poll.
    looked: Duration,
    /// When each session expires, on the `counted` clock.
    sessions: BTreeMap<Arc<str>, Duration>,
    /// When each key can be locked again, with the index at which its delay began.
    delays: BTreeMap<Arc<str>, (u64, Duration)>,
    /// Sessions whose expiry has been proposed. They cannot be renewed, because the expiry may already be
    /// committed.
    ending: BTreeSet<Arc<str>>,
}

/// This leader does not own the timers: another leader has taken them over, or this one has not started them
/// yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotTimerOwner;

impl Timekeeper {
    /// Starts the timers at `now`, after [`SessionCommand::Count`] with this number was applied.
    pub fn new(number: u64, now: Duration) -> Self {
        Self { number, looked: now, ..Self::default() }
    }

    /// Whether any session or lock delay can expire.
    pub fn is_needed(table: &Sessions) -> bool {
        table.delays().next().is_some() || table.iter().any(|session| ttl(session).is_some())
    }

    /// Whether the log records this leader as the owner of the timers.
    pub fn counts(&self, table: &Sessions) -> bool {
        self.number != 0 && table.is_timed_by(self.number)
    }

    /// Excludes the time since the last poll from the timers. Called when no session could be renewed during
    /// that time.
    pub fn skip(&mut self, now: Duration) {
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::AbsenceCounted) {
            return;
        }
        self.looked = now;
    }

    /// Polls the timers. Returns the command that expires whatever is due at `now`, and the time until the
    /// next poll.
    pub fn look(&mut self, now: Duration, table: &Sessions) -> (Option<SessionCommand>, Duration) {
        self.advance(now);
        let counted = self.counted;
        self.sessions.retain(|id, _| table.get(id).is_some());
        self.ending.retain(|id| table.get(id).is_some());
        for session in table.iter() {
            if let Some(ttl) = ttl(session)
                && !self.sessions.contains_key(session.id.as_str())
            {
                self.sessions.insert(Arc::from(session.id.as_str()), counted + ttl * GRACE);
            }
        }
        let known = std::mem::take(&mut self.delays);
        for (key, delay) in table.delays() {
            let begun = known.get(key).filter(|(since, _)| *since == delay.since);
            let end = begun.map_or(counted + Duration::from_nanos(delay.length), |(_, end)| *end);
            self.delays.insert(key.clone(), (delay.since, end));
        }
        let sessions: Vec<String> = self
            .sessions
            .iter()
            .filter(|(_, end)| **end <= counted)
            .map(|(id, _)| id.to_string())
            .take(TOGETHER_MAX)
            .collect();
        let delays: Vec<(String, u64)> = self
            .delays
            .iter()
            .filter(|(_, (_, end))| *end <= counted)
            .map(|(key, (since, _))| (key.to_string(), *since))
            .take(TOGETHER_MAX)
            .collect();
        self.ending.extend(sessions.iter().map(|id| Arc::from(id.as_str())));
        if !sessions.is_empty() || !delays.is_empty() {
            let over = SessionCommand::TimeOver { timekeeper: self.number, sessions, delays };
            return (Some(over), Duration::ZERO);
        }
        let ends = self.sessions.values().chain(self.delays.values().map(|(_, end)| end));
        let next = ends.min().map_or(POLL_INTERVAL, |end| end.saturating_sub(counted));
        (None, next.min(POLL_INTERVAL))
    }

    /// Restarts a session's TTL; `None` if there is no such session.
    ///
    /// # Errors
    /// Fails if this leader does not own the timers.
    pub fn renew(
        &mut self,
        now: Duration,
        table: &Sessions,
        id: &str,
    ) -> Result<Option<Arc<Session>>, NotTimerOwner> {
        let Some(session) = table.get(id) else { return Ok(None) };
        let Some(ttl) = ttl(session) else { return Ok(Some(session.clone())) };
        if !self.counts(table) {
            return Err(NotTimerOwner);
        }
        if self.ending.contains(id) {
            return Ok(None);
        }
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::RenewalNotCounted) {
            return Ok(Some(session.clone()));
        }
        self.advance(now);
        self.sessions.insert(Arc::from(id), self.counted + ttl * GRACE);
        Ok(Some(session.clone()))
    }

    fn advance(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.looked);
        self.looked = now;
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::AbsenceCounted) {
            self.counted += passed;
            return;
        }
        self.counted += passed.min(POLL_GAP_MAX);
    }
}

/// The session's TTL, if it has one.
fn ttl(session: &Session) -> Option<Duration> {
    if session.ttl.is_empty() {
        return None;
    }
    duration::parse_positive(&session.ttl).ok().filter(|ttl| !ttl.is_zero())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{NotTimerOwner, Timekeeper};
    use crate::state::tables::sessions::{Session, SessionCommand, Sessions};
    use crate::state::{Catalog, Command, NodeRegistration, Registration, TableCommand};

    const ID: &str = "cccccccc-1111-4111-8111-111111111111";

    fn apply(catalog: &mut Catalog, command: SessionCommand) {
        catalog.apply(catalog.index() + 1, &Command::Table(TableCommand::Sessions(command))).result.unwrap();
    }

    /// A catalog with one session that has a TTL of ten seconds, and the leader's timers.
    fn with_session() -> (Catalog, Timekeeper) {
        let mut catalog = Catalog::default();
        let node = NodeRegistration { node: "n".to_owned(), ..NodeRegistration::default() };
        let registration = Registration { node, ..Registration::default() };
        catalog.apply(1, &Command::Protocol { number: 2 });
        catalog.apply(2, &Command::Register(Box::new(registration)));
        let session = Session { id: ID.into(), node: "n".into(), ttl: "10s".into(), ..Session::default() };
        apply(&mut catalog, SessionCommand::Create(Box::new(session)));
        apply(&mut catalog, SessionCommand::Count { timekeeper: 7 });
        (catalog, Timekeeper::new(7, Duration::ZERO))
    }

    /// Polls every second until the session expires, and returns that second.
    fn ends_at(timekeeper: &mut Timekeeper, table: &Sessions, from: u64) -> u64 {
        let is_over = |second: &u64| timekeeper.look(Duration::from_secs(*second), table).0.is_some();
        (from..from + 100).find(is_over).unwrap()
    }

    #[test]
    fn session_expires_twice_its_ttl_after_the_last_renewal() {
        let (catalog, mut timekeeper) = with_session();
        let table = catalog.table::<Sessions>();
        assert!(Timekeeper::is_needed(table));
        assert_eq!(timekeeper.look(Duration::ZERO, table), (None, Duration::from_secs(1)));
        for second in 1..15 {
            assert_eq!(timekeeper.look(Duration::from_secs(second), table).0, None);
        }
        assert!(timekeeper.renew(Duration::from_secs(15), table, ID).unwrap().is_some());
        assert_eq!(ends_at(&mut timekeeper, table, 16), 35);
        assert_eq!(
            timekeeper.renew(Duration::from_secs(35), table, ID),
            Ok(None),
            "its expiry is already proposed"
        );
    }

    #[test]
    fn timers_pause_while_the_leader_is_suspended() {
        let (catalog, mut timekeeper) = with_session();
        let table = catalog.table::<Sessions>();
        assert_eq!(timekeeper.look(Duration::ZERO, table).0, None);
        assert_eq!(timekeeper.look(Duration::from_hours(1), table).0, None, "the process was stopped");
        assert_eq!(ends_at(&mut timekeeper, table, 3601), 3618);
    }

    #[test]
    fn timers_pause_while_the_leader_has_no_majority() {
        let (catalog, mut timekeeper) = with_session();
        let table = catalog.table::<Sessions>();
        assert_eq!(timekeeper.look(Duration::ZERO, table).0, None);
        for second in 1..=100 {
            timekeeper.skip(Duration::from_secs(second));
        }
        assert_eq!(ends_at(&mut timekeeper, table, 101), 120);
    }

    #[test]
    fn former_leader_neither_renews_nor_expires_sessions() {
        let (mut catalog, mut timekeeper) = with_session();
        assert_eq!(timekeeper.look(Duration::ZERO, catalog.table::<Sessions>()).0, None);
        let late = ends_at(&mut timekeeper, catalog.table::<Sessions>(), 1);
        let over = timekeeper.look(Duration::from_secs(late), catalog.table::<Sessions>()).0.unwrap();
        apply(&mut catalog, SessionCommand::Count { timekeeper: 8 });
        apply(&mut catalog, over);
        let table = catalog.table::<Sessions>();
        assert!(table.get(ID).is_some(), "the session may have been renewed at the new leader");
        assert_eq!(timekeeper.renew(Duration::from_secs(late), table, ID), Err(NotTimerOwner));
    }
}
