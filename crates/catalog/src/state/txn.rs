//! Transactions: atomic groups of operations on KV entries, nodes, services, checks and sessions.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::change::Changes;
use super::command::{CatalogError, Command, Deregistration, NodeRegistration, Registration};
use super::kv::{Condition, KvDelete, KvEntry, KvWrite};
use super::rows::{Check, Node, Service};
use super::tables::sessions::{SessionCommand, Sessions, session_id};
use super::txn_result::Rows;
use super::{Catalog, TableCommand};

/// The first protocol version in which a transaction can read a node by its id.
pub(super) const PROTOCOL_WITH_NODE_IDS: u32 = 4;

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// An operation that cannot succeed, with the reason; the others are still tried, so that all errors are reported.
    Invalid(String),
    /// Reads or checks a key.
    KvRead(KvRead),
    /// Writes, locks or releases a key.
    KvWrite(KvWrite),
    /// Deletes a key or all keys under a prefix.
    KvDelete(KvDelete),
    /// An operation on a node.
    Node(RowVerb, NodeRegistration),
    /// An operation on a service of the node with this name.
    Service(RowVerb, String, Box<Service>),
    /// An operation on a check of a node.
    Check(RowVerb, Box<Check>),
    /// Destroys a session. May appear in existing logs; the API rejects it, as Consul's does.
    SessionDelete(String),
}

/// A read of a key, or a condition on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvRead {
    /// The entry, which must exist.
    Get(String),
    /// The entry, or an empty one.
    GetOrEmpty(String),
    /// All entries whose key starts with this prefix.
    GetTree(String),
    /// The key must have this `ModifyIndex`.
    CheckIndex(String, u64),
    /// The key must be locked by this session.
    CheckSession(String, String),
    /// The key must not exist.
    CheckNotExists(String),
}

/// The operation on a node, service or check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowVerb {
    /// Reads the row.
    Get,
    /// Creates or updates the row.
    Set,
    /// Like `Set`, but only if the row has this `ModifyIndex`; 0 means that the row must not exist.
    Cas(u64),
    /// Removes the row.
    Delete,
    /// Like `Delete`, but only if the row has this `ModifyIndex`.
    DeleteCas(u64),
}

/// A row that an operation returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnRow {
    /// A KV entry. The value is included only for read operations.
    Kv(Arc<KvEntry>),
    Node(Arc<Node>),
    Service(Arc<Service>),
    Check(Arc<Check>),
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnError {
    /// The operation's position in the transaction, starting at 0.
    pub op: usize,
    /// Consul's error message.
    pub what: String,
}

/// The result of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnAnswer {
    /// The rows, in the order of the operations.
    pub rows: Vec<TxnRow>,
    /// The failed operations. If there are any, the transaction changed nothing, except when
    /// [`TxnAnswer::is_too_large`] is true.
    pub errors: Vec<TxnError>,
}

impl TxnOp {
    /// Whether the operation reads a node by its id instead of its name.
    pub fn is_lookup_by_id(&self) -> bool {
        matches!(self, Self::Node(RowVerb::Get, node) if node.node.is_empty() && !node.id.is_empty())
    }

    /// The equivalent standalone command, if the operation changes a table that every agent holds.
    fn as_command(&self) -> Option<Command> {
        let on = |node: &str| NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() };
        let (verb, registration, deregistration) = match self {
            Self::Node(verb, node) => (
                verb,
                Registration { node: node.clone(), ..Registration::default() },
                Deregistration { node: node.node.clone(), ..Deregistration::default() },
            ),
            Self::Service(verb, node, service) => (
                verb,
                Registration {
                    node: on(node),
                    skip_node_update: true,
                    service: Some(Service::clone(service)),
                    ..Registration::default()
                },
                Deregistration { node: node.clone(), service_id: Some(service.id.clone()), check_id: None },
            ),
            Self::Check(verb, check) => (
                verb,
                Registration {
                    node: on(&check.node),
                    skip_node_update: true,
                    checks: vec![Check::clone(check)],
                    ..Registration::default()
                },
                Deregistration {
                    node: check.node.clone(),
                    service_id: None,
                    check_id: Some(check.check_id.clone()),
                },
            ),
            Self::SessionDelete(id) => {
                let command = SessionCommand::Destroy { id: id.to_ascii_lowercase() };
                return Some(Command::Table(TableCommand::Sessions(command)));
            }
            Self::Invalid(_) | Self::KvRead(_) | Self::KvWrite(_) | Self::KvDelete(_) => return None,
        };
        match verb {
            RowVerb::Get => None,
            RowVerb::Set | RowVerb::Cas(_) => Some(Command::Register(Box::new(registration))),
            RowVerb::Delete | RowVerb::DeleteCas(_) => Some(Command::Deregister(deregistration)),
        }
    }
}

/// Builds the command that client replicas apply in place of a successful transaction, because they cannot
/// check its conditions. It contains the changes to the tables that every agent holds.
pub(super) fn for_every_agent(ops: &[TxnOp]) -> Option<Command> {
    let commands: Vec<Command> = ops.iter().filter_map(TxnOp::as_command).collect();
    if commands.is_empty() { None } else { Some(Command::Batch(commands)) }
}

/// The error message of a failed operation.
type OpError = String;

impl Catalog {
    /// Executes a transaction. Every operation sees the changes of those before it.
    pub(super) fn txn(&mut self, ops: &[TxnOp], changes: &mut Changes) -> TxnAnswer {
        let mut next = self.clone();
        let mut changed = Changes::default();
        let (mut rows, mut errors) = (Rows::default(), Vec::new());
        for (op, operation) in ops.iter().enumerate() {
            if let Err(what) = next.operate(operation, &mut changed, &mut rows) {
                errors.push(TxnError { op, what });
            }
        }
        if !errors.is_empty() {
            return TxnAnswer { rows: Vec::new(), errors };
        }
        *self = next;
        changes.merge(changed);
        rows.into_answer()
    }

    /// Executes a read-only transaction.
    pub(super) fn txn_read(&self, ops: &[TxnOp]) -> TxnAnswer {
        self.clone().txn(ops, &mut Changes::default())
    }

    fn operate(&mut self, op: &TxnOp, changes: &mut Changes, rows: &mut Rows) -> Result<(), OpError> {
        match op {
            TxnOp::Invalid(what) => return Err(what.clone()),
            TxnOp::KvRead(read) => self.read_keys(read, rows)?,
            TxnOp::KvWrite(write) => {
                self.write_key(write, changes)?;
                rows.extend(self.kv.get(write.key.as_str()).map(|entry| without_value(entry)));
            }
            TxnOp::KvDelete(delete) => {
                if !self.kv_delete(delete, changes) {
                    return Err(format!("failed to delete key {:?}, index is stale", delete.key));
                }
            }
            TxnOp::Node(_, NodeRegistration { id, .. }) if op.is_lookup_by_id() => {
                let row = self.node_with_id(id).ok_or_else(|| format!("node {id:?} doesn't exist"))?;
                rows.push(TxnRow::Node(row.node.clone()));
            }
            TxnOp::Node(verb, node) => {
                let found = |catalog: &Self| catalog.node(&node.node).map(|row| row.node.clone());
                let index = found(self).map(|node| node.modify_index);
                self.change_row(op, *verb, index, &format!("node {:?}", node.node), changes)?;
                rows.extend(found(self).map(TxnRow::Node));
            }
            TxnOp::Service(verb, node, service) => {
                let id = service.id.as_str();
                let found = |catalog: &Self| catalog.node(node)?.services.get(id).cloned();
                let index = found(self).map(|service| service.modify_index);
                if matches!(verb, RowVerb::Set | RowVerb::Cas(_)) && self.node(node).is_none() {
                    return Err(CatalogError::NoNode.to_string());
                }
                self.change_row(op, *verb, index, &format!("service {id:?} on node {node:?}"), changes)?;
                rows.extend(found(self).map(TxnRow::Service));
            }
            TxnOp::Check(verb, check) => {
                let (node, id) = (check.node.as_str(), check.check_id.as_str());
                let found = |catalog: &Self| catalog.node(node)?.checks.get(id).cloned();
                let index = found(self).map(|check| check.modify_index);
                if matches!(verb, RowVerb::Set | RowVerb::Cas(_)) {
                    let row = self.node(node).ok_or_else(|| CatalogError::NoNode.to_string())?;
                    if !check.is_node_level() && !row.services.contains_key(check.service_id.as_str()) {
                        return Err("Missing service registration".to_owned());
                    }
                }
                self.change_row(op, *verb, index, &format!("check {id:?} on node {node:?}"), changes)?;
                rows.extend(found(self).map(TxnRow::Check));
            }
            TxnOp::SessionDelete(id) => {
                session_id(id).map_err(|error| error.to_string())?;
                self.apply_op(op, changes)?;
            }
        }
        Ok(())
    }

    fn read_keys(&self, read: &KvRead, rows: &mut Rows) -> Result<(), OpError> {
        let get = |key: &String| self.kv.get(key.as_str());
        match read {
            KvRead::Get(key) => {
                let entry = get(key).ok_or_else(|| format!("key {key:?} doesn't exist"))?;
                rows.push(TxnRow::Kv(entry.clone()));
            }
            KvRead::GetOrEmpty(key) => {
                let empty = || Arc::new(KvEntry { key: key.clone(), ..KvEntry::default() });
                rows.push(TxnRow::Kv(get(key).cloned().unwrap_or_else(empty)));
            }
            KvRead::GetTree(prefix) => {
                rows.extend(self.kv_range(prefix).map(|(_, entry)| TxnRow::Kv(entry.clone())));
            }
            KvRead::CheckIndex(key, wanted) => {
                let entry =
                    get(key).ok_or_else(|| format!("failed to check index, key {key:?} doesn't exist"))?;
                let now = entry.modify_index;
                if now != *wanted {
                    return Err(format!(
                        "failed index check for key {key:?}, current modify index {now} != {wanted}"
                    ));
                }
                rows.push(without_value(entry));
            }
            KvRead::CheckSession(key, wanted) => {
                let entry =
                    get(key).ok_or_else(|| format!("failed to check session, key {key:?} doesn't exist"))?;
                let now = entry.session.as_deref().unwrap_or("");
                if !now.eq_ignore_ascii_case(wanted) {
                    return Err(format!(
                        "failed session check for key {key:?}, current session {now:?} != {wanted:?}"
                    ));
                }
                rows.push(without_value(entry));
            }
            KvRead::CheckNotExists(key) if get(key).is_some() => return Err(format!("key {key:?} exists")),
            KvRead::CheckNotExists(_) => {}
        }
        Ok(())
    }

    fn write_key(&mut self, write: &KvWrite, changes: &mut Changes) -> Result<(), OpError> {
        let key = &write.key;
        if self.kv_write(write, changes).map_err(|error| error.to_string())? {
            return Ok(());
        }
        Err(match write.condition {
            Condition::None | Condition::ModifyIndex(_) => {
                format!("failed to set key {key:?}, index is stale")
            }
            Condition::Acquire(_) if self.table::<Sessions>().is_delayed(key) => {
                format!("failed to lock key {key:?} due to lock delay")
            }
            Condition::Acquire(_) => format!("failed to lock key {key:?}, lock is already held"),
            Condition::Release(_) => {
                format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
            }
        })
    }

    /// Changes a node, service or check. `index` is its current `ModifyIndex`, if it exists; `name`
    /// identifies it in errors.
    fn change_row(
        &mut self,
        op: &TxnOp,
        verb: RowVerb,
        index: Option<u64>,
        name: &str,
        changes: &mut Changes,
    ) -> Result<(), OpError> {
        match verb {
            RowVerb::Get if index.is_none() => return Err(format!("{name} doesn't exist")),
            RowVerb::Cas(wanted) if index.unwrap_or(0) != wanted => {
                return Err(format!("failed to set {name}, index is stale"));
            }
            RowVerb::DeleteCas(wanted) if index != Some(wanted) => {
                return Err(format!("failed to delete {name}, index is stale"));
            }
            _ => {}
        }
        self.apply_op(op, changes)
    }

    fn apply_op(&mut self, op: &TxnOp, changes: &mut Changes) -> Result<(), OpError> {
        match op.as_command() {
            Some(command) => self.batch(&[command], changes).map(drop).map_err(|error| error.to_string()),
            None => Ok(()),
        }
    }
}

fn without_value(entry: &KvEntry) -> TxnRow {
    TxnRow::Kv(Arc::new(KvEntry { value: Bytes::new(), ..entry.clone() }))
}
