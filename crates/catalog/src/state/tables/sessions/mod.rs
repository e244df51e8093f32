//! The table of sessions and the KV locks that they hold.
//!
//! A session belongs to a node and may depend on that node's checks. `apply` invalidates it when the node or
//! one of these checks is removed, or when such a check becomes critical. This module reads no clock: the
//! leader tracks time, and writes a log entry when a session or a lock delay expires.
//!
//! Sessions are replicated to every agent, because other rows that every agent holds can be deleted with
//! them. Locks and lock delays exist only on servers, like the KV entries.

mod command;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub use self::command::SessionCommand;
use super::{Applied, Holder, Table, TableName};
use crate::acl::{Access, Kind, Permissions, Resource};
use crate::encoding::pairs;
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, Status, key_of};

/// Consul's maximum lock delay, in nanoseconds.
const LOCK_DELAY_MAX: u64 = 60_000_000_000;
/// The length of a UUID in characters.
const UUID_LENGTH: usize = 36;

/// The action taken on a session's locked keys when the session is invalidated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// The locks are released.
    #[default]
    Release,
    /// The keys are deleted.
    Delete,
}

/// A session, as created by a client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Session {
    /// Its UUID, in lower case.
    pub id: String,
    /// A human-readable name, not necessarily unique.
    pub name: String,
    /// The node that it belongs to.
    pub node: String,
    /// The lock delay in nanoseconds: how long the keys that the session holds cannot be locked again after
    /// it is invalidated.
    pub lock_delay: u64,
    /// The action taken on its locked keys when it is invalidated.
    pub behavior: Behavior,
    /// The time within which it must be renewed, as a Go duration string; empty for no TTL.
    pub ttl: String,
    /// Ids of node checks that it depends on.
    pub node_checks: Vec<String>,
    /// Ids of service checks that it depends on.
    pub service_checks: Vec<String>,
    /// Ids of checks that it depends on, from clients that use Consul's legacy `Checks` field.
    pub checks: Vec<String>,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change; sessions do not change.
    pub modify_index: u64,
}

impl Session {
    fn needed_checks(&self) -> impl Iterator<Item = &String> {
        self.node_checks.iter().chain(&self.service_checks).chain(&self.checks)
    }
}

/// The time during which a key cannot be locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockDelay {
    /// The Raft index at which the session that held the lock was invalidated.
    pub since: u64,
    /// The length of the delay in nanoseconds.
    pub length: u64,
}

/// All sessions, with their locks and the lock delays.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sessions {
    #[serde(with = "pairs")]
    rows: OrdMap<Arc<str>, Arc<Session>>,
    /// (node, session id) pairs, so that a change to a node or check does not scan all sessions.
    #[serde(with = "pairs")]
    by_node: OrdMap<(Key, Arc<str>), ()>,
    /// (session id, key) of every lock that is held.
    #[serde(with = "pairs")]
    locks: OrdMap<(Arc<str>, Arc<str>), ()>,
    /// The active lock delays, by KV key.
    #[serde(with = "pairs")]
    delays: OrdMap<Arc<str>, LockDelay>,
    timekeeper: u64,
}

/// Validates a session id and converts it to lower case. As in Consul, hyphens may be missing or misplaced.
/// Such an id is accepted here, but matches no session.
///
/// # Errors
/// Returns Consul's error message if `text` is not a UUID.
pub fn session_id(text: &str) -> Result<String, CatalogError> {
    if text.len() != UUID_LENGTH {
        return Err(CatalogError::SessionId("UUID must be 36 characters".to_owned()));
    }
    if !text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit()) {
        return Err(CatalogError::SessionId("Invalid UUID".to_owned()));
    }
    Ok(text.to_ascii_lowercase())
}

impl Sessions {
    /// All sessions, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.rows.values()
    }

    /// Looks up a session by its id, which must be in lower case.
    pub fn get(&self, id: &str) -> Option<&Arc<Session>> {
        self.rows.get(id)
    }

    /// The sessions of a node, sorted by id.
    pub fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        let node = key_of(node);
        let first = (node.clone(), Arc::from(""));
        self.by_node
            .range(first..)
            .take_while(move |((key, _), ())| *key == node)
            .filter_map(|((_, id), ())| self.rows.get(id))
    }

    /// The locked keys, sorted by session.
    pub fn locked_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.locks.keys().map(|(_, key)| key)
    }

    /// The active lock delays, with their keys.
    pub fn delays(&self) -> impl Iterator<Item = (&Arc<str>, &LockDelay)> {
        self.delays.iter()
    }

    /// Whether the leader with this `timekeeper` number owns the timers; see [`SessionCommand::Count`].
    pub fn is_timed_by(&self, timekeeper: u64) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::AbsenceCounted) {
            return true;
        }
        timekeeper == self.timekeeper
    }

    /// Clears the owner of the timers, so that the leader restarts every session's TTL. Needed after a
    /// snapshot restore, when the leader's timers do not match the restored sessions.
    pub(super) fn count_anew(&mut self) {
        self.timekeeper = 0;
    }

    /// Whether a lock delay is active for this key.
    pub(in crate::state) fn is_delayed(&self, key: &str) -> bool {
        self.delays.contains_key(key)
    }

    /// Normalizes the session id from a lock request and checks that the session exists.
    pub(in crate::state) fn existing(&self, text: &str) -> Result<String, CatalogError> {
        let id = session_id(text)?;
        if self.rows.contains_key(id.as_str()) {
            Ok(id)
        } else {
            Err(CatalogError::NoSuchSession(text.to_owned()))
        }
    }

    /// Records that the holder of a key's lock changed from `old` to `new`.
    pub(in crate::state) fn lock_moved(&mut self, key: &Arc<str>, old: Option<&str>, new: Option<&str>) {
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.locks.remove(&(Arc::from(old), key.clone()));
        }
        if let Some(new) = new {
            self.locks.insert((Arc::from(new), key.clone()), ());
        }
    }

    fn create(&mut self, session: &Session, catalog: &Catalog) -> Result<(), CatalogError> {
        let row = catalog.node(&session.node).ok_or(CatalogError::NoNode)?;
        for id in session.needed_checks() {
            let check = row.checks.get(id).ok_or_else(|| CatalogError::NoCheck(id.clone()))?;
            if check.status == Status::Critical {
                return Err(CatalogError::CriticalCheck(id.clone()));
            }
        }
        let index = catalog.index();
        let session = Session { create_index: index, modify_index: index, ..session.clone() };
        let id: Arc<str> = Arc::from(session.id.as_str());
        self.by_node.insert((key_of(&session.node), id.clone()), ());
        self.rows.insert(id, Arc::new(session));
        Ok(())
    }

    /// Invalidates a session: releases or deletes its keys, starts their lock delay, and deletes its prepared
    /// queries.
    fn end(&mut self, id: &str, catalog: &mut Catalog, changes: &mut Changes) -> bool {
        let Some(session) = self.rows.remove(id) else { return false };
        let id: Arc<str> = Arc::from(id);
        self.by_node.remove(&(key_of(&session.node), id.clone()));
        catalog.remove_queries_of_session(&id, changes);
        let locks =
            self.locks.range((id.clone(), Arc::from(""))..).take_while(|((holder, _), ())| *holder == id);
        let keys: Vec<Arc<str>> = locks.map(|((_, key), ())| key.clone()).collect();
        for key in keys {
            self.locks.remove(&(id.clone(), key.clone()));
            match session.behavior {
                Behavior::Release => catalog.release_key(&key, changes),
                Behavior::Delete => catalog.remove_key(&key, changes),
            }
            let length = session.lock_delay.min(LOCK_DELAY_MAX);
            #[cfg(any(test, feature = "testing"))]
            let length = if mutants::is(Mutant::LockDelaySkipped) { 0 } else { length };
            if length > 0 {
                self.delays.insert(key, LockDelay { since: catalog.index(), length });
            }
        }
        true
    }

    /// Invalidates all sessions, for the successor of a cluster that has lost its quorum.
    fn end_all(&mut self, catalog: &mut Catalog, changes: &mut Changes) -> bool {
        let ids: Vec<Arc<str>> = self.rows.keys().cloned().collect();
        ids.iter().fold(false, |ended, id| self.end(id, catalog, changes) | ended)
    }
}

impl Table for Sessions {
    type Command = SessionCommand;

    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 2;

    fn of_every_agent(&self) -> Self {
        Self { locks: OrdMap::new(), delays: OrdMap::new(), ..self.clone() }
    }

    fn visible(&self, may: &Permissions) -> Self {
        let is_visible = |session: &Session| may.allows(Resource::Session(&session.node), Access::Read);
        if self.rows.values().all(|session| is_visible(session)) {
            return self.clone();
        }
        let mut visible = Self::default();
        visible.follow(&Self::default(), self, may);
        visible
    }

    fn follow(&mut self, before: &Self, now: &Self, may: &Permissions) -> bool {
        if may.reads_all(Kind::Session) {
            self.clone_from(now);
            return before != now;
        }
        let mut changed = false;
        for (id, session) in super::changed_rows(&before.rows, &now.rows) {
            if let Some(old) = self.rows.remove(id) {
                self.by_node.remove(&(key_of(&old.node), id.clone()));
                changed = true;
            }
            if let Some(session) =
                session.filter(|new| may.allows(Resource::Session(&new.node), Access::Read))
            {
                self.rows.insert(id.clone(), session.clone());
                self.by_node.insert((key_of(&session.node), id.clone()), ());
                changed = true;
            }
        }
        changed
    }

    fn written_at(&mut self, index: u64) {
        let session = |old: &Arc<Session>| {
            Arc::new(Session { create_index: index, modify_index: index, ..Session::clone(old) })
        };
        self.rows = self.rows.iter().map(|(id, old)| (id.clone(), session(old))).collect();
        let delays = self.delays.iter();
        self.delays = delays.map(|(key, old)| (key.clone(), LockDelay { since: index, ..*old })).collect();
    }

    fn apply(
        &mut self,
        command: &SessionCommand,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let changed = match command {
            SessionCommand::Create(session) => {
                self.create(session, catalog)?;
                true
            }
            SessionCommand::Destroy { id } => self.end(id, catalog, changes),
            SessionCommand::Count { timekeeper } => {
                self.timekeeper = *timekeeper;
                false
            }
            SessionCommand::TimeOver { timekeeper, .. } if !self.is_timed_by(*timekeeper) => false,
            SessionCommand::TimeOver { sessions, delays, .. } => {
                for (key, since) in delays {
                    if self.delays.get(key.as_str()).is_some_and(|delay| delay.since == *since) {
                        self.delays.remove(key.as_str());
                    }
                }
                sessions.iter().fold(false, |ended, id| self.end(id, catalog, changes) | ended)
            }
        };
        Ok(Applied { reply: Reply::Bool(true), changed })
    }
}

impl Catalog {
    /// Mutable access to the sessions, for updating a key's lock.
    pub(in crate::state) fn sessions_mut(&mut self) -> &mut Sessions {
        &mut self.tables.sessions.rows
    }

    /// Invalidates the sessions of a node that depend on any of these checks.
    pub(in crate::state) fn end_sessions_of_checks(
        &mut self,
        node: &Key,
        checks: &[&str],
        changes: &mut Changes,
    ) {
        self.end_sessions(changes, |sessions, catalog, changes| {
            let checks: BTreeSet<&str> = checks.iter().copied().collect();
            let depends = |session: &&Arc<Session>| {
                session.needed_checks().any(|needed| checks.contains(needed.as_str()))
            };
            let ids: Vec<String> =
                sessions.of_node(node).filter(depends).map(|session| session.id.clone()).collect();
            ids.iter().fold(false, |ended, id| sessions.end(id, catalog, changes) | ended)
        });
    }

    /// Invalidates all sessions of a removed node.
    pub(in crate::state) fn end_sessions_of_node(&mut self, node: &Key, changes: &mut Changes) {
        self.end_sessions(changes, |sessions, catalog, changes| {
            let ids: Vec<String> = sessions.of_node(node).map(|session| session.id.clone()).collect();
            ids.iter().fold(false, |ended, id| sessions.end(id, catalog, changes) | ended)
        });
    }

    /// Invalidates all sessions. Used for cluster recovery, when their holders may have lost their locks in
    /// log entries that this catalog does not have.
    pub(in crate::state) fn end_all_sessions(&mut self) {
        self.end_sessions(&mut Changes::default(), Sessions::end_all);
    }

    fn end_sessions(
        &mut self,
        changes: &mut Changes,
        end: impl FnOnce(&mut Sessions, &mut Self, &mut Changes) -> bool,
    ) {
        if self.tables.sessions.rows.rows.is_empty() {
            return;
        }
        // Move the table out, because invalidating a session changes the rest of the catalog.
        let mut sessions = std::mem::take(&mut self.tables.sessions.rows);
        let ended = end(&mut sessions, self, changes);
        self.tables.sessions.rows = sessions;
        if ended {
            self.tables.sessions.index = self.index;
            changes.tables.insert(TableName::Sessions);
        }
    }
}
