//! The lock and semaphore recipes of Consul's clients: create a session, acquire keys with it, renew it, and
//! release the keys.

use std::time::Duration;

use bytes::Bytes;
use corediscover_base::names::uuid_text;
use corediscover_catalog::state::tables::sessions::{Behavior, Session, SessionCommand};
use corediscover_catalog::state::{
    Check, Command, Condition, Deregistration, KvQuery, KvWrite, NodeRegistration, Registration, Status,
};
use corediscover_host::simulation::running;
use tokio::time::Instant;

use super::holds::{Hold, Holds};
use super::user::User;

/// How long a user may rely on its lock after sending the last successful renewal. A session either lives at
/// least this long (its TTL), or can be invalidated at any time and has a lock delay of this length.
const SAFE: Duration = Duration::from_secs(1);
/// The TTL of all sessions, which is [`SAFE`].
const TTL: &str = "1s";
/// The node for sessions that only end by TTL or by their owner. It runs no agent, so it is never deregistered.
const NODE: &str = "lasting";
/// The health check that all other sessions depend on.
const CHECK: &str = "alive";
/// The key of the lock.
const LOCK: &str = "lock";
/// The prefix of the semaphore's KV entries: the list of holders, and one entry for each session.
const PREFIX: &str = "semaphore/";
const LIST: &str = "semaphore/.lock";
/// Number of semaphore slots.
const PLACES: usize = 2;

/// The kind of lock that the users compete for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipe {
    Lock,
    Semaphore,
}

impl Recipe {
    /// Maximum number of simultaneous holders.
    pub(super) fn places(self) -> usize {
        match self {
            Self::Lock => 1,
            Self::Semaphore => PLACES,
        }
    }
}

/// The behaviour of the users in a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Behaviour {
    pub(super) recipe: Recipe,
    /// Possible numbers of session renewals before the release. One is picked at random for each hold.
    pub(super) renewals: &'static [u32],
}

impl User {
    /// Acquires and releases the lock in a loop, each time with a new session.
    pub(super) async fn run(mut self, habit: Behaviour, holds: Holds) {
        for number in 1..=u64::MAX {
            self.pause(200).await;
            let session = uuid_text(u128::from(self.number) << 64 | u128::from(number));
            running::note((30, self.number, number));
            self.take_a_turn(habit, &session, &holds).await;
        }
    }

    /// Holds the lock once. Returns early if the session is gone or a request gets no response, and leaves
    /// the session to expire.
    async fn take_a_turn(&mut self, habit: Behaviour, session: &str, holds: &Holds) -> Option<bool> {
        let recipe = habit.recipe;
        // A semaphore slot has no lock delay, so its session must live for its whole TTL.
        let lasts = recipe == Recipe::Semaphore || self.rng.one_in(2);
        let mut renewed = Instant::now();
        self.create(session, recipe, lasts).await.filter(|created| *created)?;
        let cluster = self.cluster()?;
        while self.take(recipe, session).await != Some(true) {
            self.pause(250).await;
            let requested_at = Instant::now();
            match self.renew(session).await {
                Some(true) => renewed = requested_at,
                Some(false) => return None,
                None => {}
            }
        }
        let from = Instant::now();
        let lock_index = if recipe == Recipe::Lock { self.lock_index(session).await } else { None };
        if self.cluster()? != cluster {
            return None;
        }
        let mut hold = Hold { session: session.to_owned(), cluster, from, until: renewed + SAFE, lock_index };
        holds.note(&hold);
        for _ in 0..self.rng.pick(habit.renewals) {
            self.pause(300).await;
            let requested_at = Instant::now();
            match self.renew(session).await {
                Some(true) => hold.until = requested_at + SAFE,
                Some(false) => return None,
                None => {}
            }
            holds.note(&hold);
        }
        if !lasts && self.rng.one_in(2) {
            // The user is not notified and keeps relying on the lock.
            return self.end_from_outside(session).await;
        }
        hold.until = hold.until.min(Instant::now());
        holds.note(&hold);
        self.give_back(recipe, session).await;
        self.change(SessionCommand::Destroy { id: session.to_owned() }).await
    }

    /// Registers a node and creates a session on it. Unless `lasts` is set, the session depends on a check of
    /// the user's own node.
    pub(super) async fn create(&mut self, session: &str, recipe: Recipe, lasts: bool) -> Option<bool> {
        let node = if lasts { NODE.to_owned() } else { self.node() };
        let checks = if lasts { Vec::new() } else { vec![CHECK.to_owned()] };
        self.register(&node, Status::Passing).await?;
        let session = Session {
            id: session.to_owned(),
            node,
            lock_delay: if lasts { 0 } else { u64::try_from(SAFE.as_nanos()).unwrap() },
            behavior: if recipe == Recipe::Semaphore { Behavior::Delete } else { Behavior::Release },
            ttl: TTL.to_owned(),
            checks,
            ..Session::default()
        };
        self.change(SessionCommand::Create(Box::new(session))).await
    }

    fn node(&self) -> String {
        format!("user-{}", self.number)
    }

    async fn register(&mut self, node: &str, status: Status) -> Option<bool> {
        let check = Check { check_id: CHECK.to_owned(), status, ..Check::default() };
        let node = NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() };
        let registration = Registration { node, checks: vec![check], ..Registration::default() };
        self.propose(Command::Register(Box::new(registration))).await
    }

    /// Invalidates the session externally: by an operator, a failing check, or deregistration of its node.
    async fn end_from_outside(&mut self, session: &str) -> Option<bool> {
        let node = self.node();
        match self.rng.below(3) {
            0 => self.change(SessionCommand::Destroy { id: session.to_owned() }).await,
            1 => self.register(&node, Status::Critical).await,
            _ => {
                let gone = Deregistration { node, ..Deregistration::default() };
                self.propose(Command::Deregister(gone)).await
            }
        }
    }

    /// Tries to acquire the lock or a semaphore slot. Also returns true if the session already holds it.
    async fn take(&mut self, recipe: Recipe, session: &str) -> Option<bool> {
        let own = format!("{PREFIX}{session}");
        let key = if recipe == Recipe::Lock { LOCK } else { own.as_str() };
        let taken = self.write(key, "", Condition::Acquire(session.to_owned())).await?;
        if recipe == Recipe::Lock || !taken {
            return Some(taken);
        }
        let (index, mut holders) = self.holders().await?;
        if holders.iter().any(|holder| holder == session) {
            return Some(true);
        }
        if holders.len() >= PLACES {
            return Some(false);
        }
        holders.push(session.to_owned());
        self.write(LIST, &holders.join(","), Condition::ModifyIndex(index)).await
    }

    async fn give_back(&mut self, recipe: Recipe, session: &str) -> Option<bool> {
        if recipe == Recipe::Lock {
            return self.write(LOCK, "", Condition::Release(session.to_owned())).await;
        }
        let (index, mut holders) = self.holders().await?;
        holders.retain(|holder| holder != session);
        self.write(LIST, &holders.join(","), Condition::ModifyIndex(index)).await
    }

    async fn write(&mut self, key: &str, value: &str, condition: Condition) -> Option<bool> {
        let value = Bytes::copy_from_slice(value.as_bytes());
        self.propose(Command::KvWrite(KvWrite { key: key.to_owned(), value, flags: 0, condition })).await
    }

    /// The `LockIndex` of the lock, if the session holds it.
    async fn lock_index(&mut self, session: &str) -> Option<u64> {
        let found = self.read(KvQuery::Get { key: LOCK.to_owned() }).await?;
        let held = found.first().filter(|entry| entry.session.as_deref() == Some(session))?;
        Some(held.lock_index)
    }

    /// The `ModifyIndex` of the semaphore's holder list, and the listed holders whose sessions still exist.
    async fn holders(&mut self) -> Option<(u64, Vec<String>)> {
        let found = self.read(KvQuery::List { prefix: PREFIX.to_owned() }).await?;
        let Some(list) = found.iter().find(|entry| entry.key == LIST) else { return Some((0, Vec::new())) };
        let listed = std::str::from_utf8(&list.value).unwrap().split(',');
        let lives = |holder: &&str| found.iter().any(|entry| entry.session.as_deref() == Some(*holder));
        Some((list.modify_index, listed.filter(lives).map(str::to_owned).collect()))
    }
}
