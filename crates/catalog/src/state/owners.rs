//! Ties a command to the state in which it was authorized.
//!
//! Requests name rows by id, but ACL rules apply to the names that are stored in those rows. An agent reads the names
//! from its replica, and other commands may be applied before its own. [`Command::Guarded`] therefore carries a digest
//! of the names, and is rejected if they have changed. A row that does not exist is part of the digest too.
//!
//! The digest is stored in the log, so a change to its input needs a new protocol version.

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::tables::prepared_queries::{PreparedQueries, PreparedQuery, PreparedQueryCommand};
use super::tables::reboot_lock::{RebootLock, RebootLockCommand};
use super::tables::sessions::SessionCommand;
use super::{Catalog, Check, Command, NodeRegistration, Service, TableCommand, TxnOp};

/// The first protocol version with [`Command::Guarded`].
pub(super) const PROTOCOL: u32 = 9;

/// The SHA-256 digest of the stored names that determine who may issue a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnersDigest([u8; 32]);

impl Catalog {
    /// Makes `command` apply only while its rows have the same owners as in this catalog.
    ///
    /// The command is returned unchanged if the cluster uses an earlier protocol version, because an ordinary write
    /// must neither fail during an upgrade nor prevent the downgrade.
    pub fn guard(&self, command: Command) -> Command {
        let digest = if self.protocol >= PROTOCOL { self.owners_digest(&command) } else { None };
        match digest {
            Some(digest) => Command::Guarded(digest, Box::new(command)),
            None => command,
        }
    }

    /// Returns `None` if the permission for `command` does not depend on the catalog.
    pub(super) fn owners_digest(&self, command: &Command) -> Option<OwnersDigest> {
        let mut hasher = OwnersHasher { catalog: self, context: None };
        hasher.command(command);
        let mut digest = [0; 32];
        digest.copy_from_slice(hasher.context?.finish().as_ref());
        Some(OwnersDigest(digest))
    }
}

struct OwnersHasher<'a> {
    catalog: &'a Catalog,
    /// `None` until the first name is added.
    context: Option<Context>,
}

impl OwnersHasher<'_> {
    fn command(&mut self, command: &Command) {
        match command {
            Command::Register(wanted) => {
                let node = &wanted.node.node;
                self.node_update(&wanted.node);
                if let Some(service) = &wanted.service {
                    self.service_update(node, service);
                }
                wanted.checks.iter().for_each(|check| self.check_update(node, check));
            }
            Command::Deregister(wanted) => {
                self.node(&wanted.node);
                match (&wanted.service_id, &wanted.check_id) {
                    (Some(id), _) => self.service(&wanted.node, id),
                    (None, Some(id)) => self.check(&wanted.node, id),
                    (None, None) => {}
                }
            }
            Command::Txn(ops) => ops.iter().for_each(|op| self.operation(op)),
            Command::Table(command) => self.table_command(command),
            _ => {}
        }
    }

    fn operation(&mut self, op: &TxnOp) {
        match op {
            TxnOp::Node(_, node) => self.node_update(node),
            TxnOp::Service(_, node, service) => self.service_update(node, service),
            TxnOp::Check(_, check) => {
                self.node(&check.node);
                self.check_update(&check.node, check);
            }
            // A key is its own name, and a session never moves to another node.
            TxnOp::Invalid(_)
            | TxnOp::KvRead(_)
            | TxnOp::KvWrite(_)
            | TxnOp::KvDelete(_)
            | TxnOp::SessionDelete(_) => {}
        }
    }

    fn table_command(&mut self, command: &TableCommand) {
        match command {
            TableCommand::Coordinates(update) => self.node(&update.node),
            TableCommand::Sessions(SessionCommand::Create(session)) => self.node(&session.node),
            TableCommand::PreparedQueries(PreparedQueryCommand::Update(query)) => self.query(&query.id),
            TableCommand::PreparedQueries(PreparedQueryCommand::Delete { id }) => self.query(id),
            TableCommand::RebootLock(RebootLockCommand::Free { .. }) => {
                self.add(self.catalog.table::<RebootLock>().grant.as_ref().map(|grant| grant.node.as_str()));
            }
            _ => {}
        }
    }

    /// Adds the stored spelling of a node's name.
    fn node(&mut self, name: &str) {
        self.add(self.catalog.node(name).map(|row| row.node.node.as_str()));
    }

    /// Also adds the node with the same id, which the update would rename.
    fn node_update(&mut self, wanted: &NodeRegistration) {
        self.node(&wanted.node);
        if !wanted.id.is_empty() {
            self.add(self.catalog.node_with_id(&wanted.id).map(|row| row.node.node.as_str()));
        }
    }

    fn service(&mut self, node: &str, id: &str) {
        let service = self.catalog.node(node).and_then(|row| row.services.get(id));
        self.add(service.map(|service| service.name.as_str()));
    }

    /// Also adds the service that the instance would join under a new spelling of its name.
    fn service_update(&mut self, node: &str, wanted: &Service) {
        self.service(node, &wanted.id);
        let catalog = self.catalog;
        let spellings = || catalog.instances(&wanted.name).map(|instance| instance.service.name.as_str());
        let is_new_spelling = spellings().all(|name| name != wanted.name);
        self.add(spellings().next().filter(|_| is_new_spelling));
    }

    fn check(&mut self, node: &str, id: &str) {
        let check = self.catalog.node(node).and_then(|row| row.checks.get(id));
        self.add(check.map(|check| check.service_id.as_str()));
        if let Some(check) = check {
            self.service(node, &check.service_id);
        }
    }

    /// Adds the current and the future owner of a check.
    fn check_update(&mut self, node: &str, wanted: &Check) {
        self.check(node, &wanted.check_id);
        self.service(node, &wanted.service_id);
    }

    fn query(&mut self, id: &str) {
        self.add(self.catalog.table::<PreparedQueries>().get(id).and_then(PreparedQuery::ruled_name));
    }

    /// Adds a name with its length, so that different lists of names never give the same input.
    fn add(&mut self, name: Option<&str>) {
        let context = self.context.get_or_insert_with(|| Context::new(&SHA256));
        context.update(&name.map_or(u64::MAX, |name| name.len() as u64).to_be_bytes());
        context.update(name.unwrap_or_default().as_bytes());
    }
}
