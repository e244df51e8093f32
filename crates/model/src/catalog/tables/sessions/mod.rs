//! Sessions, and the locks on keys that they hold.
//!
//! A session belongs to a node and may depend on checks there: it ends when the node or one of these checks goes, or
//! when such a check becomes critical. `apply` decides that by itself. Only a leader can say that time has passed, so
//! it writes when a session or a lock delay is over. No clock is read here.
//!
//! Every agent has the sessions, because rows that every agent has may end with them. Locks and lock delays are only on
//! servers, as the keys are.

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
use super::{Applied, Holder, Table, TableName, pairs};
use crate::acl::{Access, Permissions, Resource};
use crate::catalog::{Catalog, CatalogError, Changes, Key, Reply, Status, key_of};

/// Longest delay that is applied (Consul's), in nanoseconds.
const LOCK_DELAY_MAX: u64 = 60_000_000_000;
/// Characters of a UUID.
const UUID_LENGTH: usize = 36;

/// What happens to the keys that a session has locked when it ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// They are released.
    #[default]
    Release,
    /// They are deleted.
    Delete,
}

/// A session, as clients created it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Session {
    /// Its UUID, in lower case.
    pub id: String,
    /// A name for people; several sessions may have it.
    pub name: String,
    /// The node that it belongs to.
    pub node: String,
    /// How long nobody can lock its keys after it has ended without releasing them, in nanoseconds.
    pub lock_delay: u64,
    /// What happens to its keys when it ends.
    pub behavior: Behavior,
    /// The time within which it has to be renewed, as Go writes durations; empty for ever.
    pub ttl: String,
    /// Ids of checks that it depends on.
    pub node_checks: Vec<String>,
    /// Ids of further such checks.
    pub service_checks: Vec<String>,
    /// Ids of further such checks, from clients that use Consul's old name for the field.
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
    /// Raft index of the end of the session that held the lock.
    pub since: u64,
    /// In nanoseconds.
    pub length: u64,
}

/// All sessions, with their locks and the lock delays.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sessions {
    #[serde(with = "pairs")]
    rows: OrdMap<Arc<str>, Arc<Session>>,
    /// (node, session id), so that a change of a node or check does not go through all sessions.
    #[serde(with = "pairs")]
    by_node: OrdMap<(Key, Arc<str>), ()>,
    /// (session id, key) of every lock that is held.
    #[serde(with = "pairs")]
    locks: OrdMap<(Arc<str>, Arc<str>), ()>,
    /// By key.
    #[serde(with = "pairs")]
    delays: OrdMap<Arc<str>, LockDelay>,
    timekeeper: u64,
}

/// Reads the id of a session as people write it: in upper or lower case. As in Consul, hyphens may be missing or stand
/// elsewhere. No session has such an id, so it is not found instead of refused.
///
/// # Errors
/// With Consul's text if it is not a UUID.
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
    /// All sessions by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.rows.values()
    }

    /// The session with this id, in lower case.
    pub fn get(&self, id: &str) -> Option<&Arc<Session>> {
        self.rows.get(id)
    }

    /// The sessions of a node, by id.
    pub fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        let node = key_of(node);
        let first = (node.clone(), Arc::from(""));
        self.by_node
            .range(first..)
            .take_while(move |((key, _), ())| *key == node)
            .filter_map(|((_, id), ())| self.rows.get(id))
    }

    /// The keys that are locked, by session.
    pub fn locked_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.locks.keys().map(|(_, key)| key)
    }

    /// The keys that cannot be locked yet.
    pub fn delays(&self) -> impl Iterator<Item = (&Arc<str>, &LockDelay)> {
        self.delays.iter()
    }

    /// Whether the times of the leader that has chosen this number count; see [`SessionCommand::Count`].
    pub fn is_timed_by(&self, timekeeper: u64) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::AbsenceCounted) {
            return true;
        }
        timekeeper == self.timekeeper
    }

    /// Gives every session its full time again. No leader's count is right when the sessions are those of a snapshot.
    pub(super) fn count_anew(&mut self) {
        self.timekeeper = 0;
    }

    /// Whether a key cannot be locked yet.
    pub(in crate::catalog) fn is_delayed(&self, key: &str) -> bool {
        self.delays.contains_key(key)
    }

    /// The id of an existing session, from the text in a request for a lock.
    pub(in crate::catalog) fn existing(&self, text: &str) -> Result<String, CatalogError> {
        let id = session_id(text)?;
        if self.rows.contains_key(id.as_str()) {
            Ok(id)
        } else {
            Err(CatalogError::NoSuchSession(text.to_owned()))
        }
    }

    /// Records that another session holds the lock of a key, or none.
    pub(in crate::catalog) fn lock_moved(&mut self, key: &Arc<str>, old: Option<&str>, new: Option<&str>) {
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

    /// Ends a session: its keys are released or deleted, and cannot be locked for the time of its lock delay. Its prepared
    /// queries go.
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

    /// Ends everything at once, for the successor of a cluster that has lost its quorum.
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
        let visible = self.rows.iter().filter(|(_, session)| is_visible(session));
        let rows: OrdMap<Arc<str>, Arc<Session>> =
            visible.map(|(id, session)| (id.clone(), session.clone())).collect();
        let by_node = rows.iter().map(|(id, session)| ((key_of(&session.node), id.clone()), ())).collect();
        Self { rows, by_node, ..Self::default() }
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
    /// The sessions, for a change of the lock of a key.
    pub(in crate::catalog) fn sessions_mut(&mut self) -> &mut Sessions {
        &mut self.tables.sessions.rows
    }

    /// Ends the sessions of a node that depend on one of these checks.
    pub(in crate::catalog) fn end_sessions_of_checks(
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

    /// Ends all sessions of a node that was removed.
    pub(in crate::catalog) fn end_sessions_of_node(&mut self, node: &Key, changes: &mut Changes) {
        self.end_sessions(changes, |sessions, catalog, changes| {
            let ids: Vec<String> = sessions.of_node(node).map(|session| session.id.clone()).collect();
            ids.iter().fold(false, |ended, id| sessions.end(id, catalog, changes) | ended)
        });
    }

    /// Ends all sessions: their holders may have gone on without this cluster.
    pub(in crate::catalog) fn end_all_sessions(&mut self) {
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
        // Taken out, because the end of a session changes the rest of the catalog.
        let mut sessions = std::mem::take(&mut self.tables.sessions.rows);
        let ended = end(&mut sessions, self, changes);
        self.tables.sessions.rows = sessions;
        if ended {
            self.tables.sessions.index = self.index;
            changes.tables.insert(TableName::Sessions);
        }
    }
}
