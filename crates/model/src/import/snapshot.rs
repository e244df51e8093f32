//! Converts the `state.bin` of a Consul snapshot into a catalog.
//!
//! The file has a header, and then records. Each record is one byte for its type, followed by a `MessagePack` value.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read as _};

use rmpv::Value as Packed;

use super::records::{self, DEPTH_MAX, Handling, NO_SESSIONS, name_of, type_of};
use super::values::{check_scope, check_scope_of, text, to_json};
use super::{LeftOut, Lock, NodeRows, Report, apply, nodes};
use crate::catalog::tables::acl::{
    AclPolicyCommand, AclRoleCommand, AclTokenCommand, AclTokens, Link, builtin,
};
use crate::catalog::{Catalog, Command, Key, TableCommand, key_of};

/// The first bytes of the header's first key, `LastIndex`.
pub(crate) const HEADER_START: &[u8] = b"\xa9LastIn";
/// Maximum size of a record, which is decoded in memory.
const RECORD_BYTES_MAX: u64 = 8 << 20;
const REGISTER: &str = "Register";

/// A record that cannot be decoded. The records after it cannot be found, so nothing is imported.
#[derive(Debug, thiserror::Error)]
#[error(
    "the record at byte {offset} of state.bin {problem}; take another snapshot with `consul snapshot save`"
)]
pub struct RecordError {
    offset: usize,
    problem: String,
}

/// Reads all records. The catalog's rows have arbitrary Raft indexes, and it belongs to no cluster.
pub fn convert(mut state: impl BufRead) -> Result<(Catalog, Report), RecordError> {
    let (_header, mut offset) = read_value(&mut state, 0)?;
    let mut conversion = Conversion::default();
    while let Some(number) = state.by_ref().bytes().next() {
        let number =
            number.map_err(|error| RecordError { offset, problem: format!("is unreadable: {error}") })?;
        let (record, length) = read_value(&mut state, offset)?;
        let (kind, handling) = type_of(number);
        if matches!(handling, Handling::Register | Handling::Kv | Handling::Session) && !record.is_map() {
            return Err(RecordError { offset, problem: format!("is not a valid {kind} record") });
        }
        if let Err(reason) = conversion.add(&kind, handling, &record) {
            conversion.leave_out(&kind, name_of(&record), reason);
            conversion.report.left_out_ids.extend(acl_id(&kind, &record));
        }
        let stats = conversion.report.records.entry(kind).or_default();
        stats.count += 1;
        stats.bytes += 1 + length;
        offset += 1 + length;
    }
    Ok(conversion.finish())
}

/// Returns the next value and its encoded length.
fn read_value(state: &mut impl BufRead, offset: usize) -> Result<(Packed, usize), RecordError> {
    let mut limited = state.take(RECORD_BYTES_MAX);
    let problem = match rmpv::decode::read_value_with_max_depth(&mut limited, DEPTH_MAX) {
        Ok(value) => {
            return Ok((value, usize::try_from(RECORD_BYTES_MAX - limited.limit()).unwrap_or_default()));
        }
        Err(_) if limited.limit() == 0 => format!("exceeds the limit of {} MiB", RECORD_BYTES_MAX >> 20),
        Err(error) => format!("is damaged ({error})"),
    };
    Err(RecordError { offset, problem })
}

#[derive(Default)]
struct Conversion {
    catalog: Catalog,
    report: Report,
    nodes: BTreeMap<Key, NodeRows>,
    /// The sessions by id. They precede KV entries in the file.
    sessions: BTreeMap<String, Packed>,
    rows: Vec<PendingRow>,
    /// The ids of all rows, including those that are left out.
    ids: BTreeSet<Key>,
}

struct PendingRow {
    rank: u8,
    kind: String,
    name: String,
    acl_id: Option<String>,
    command: TableCommand,
}

fn acl_id(kind: &str, record: &Packed) -> Option<String> {
    let field = match kind {
        "ACLPolicy" | "ACLRole" => "ID",
        "ACLToken" => "AccessorID",
        _ => return None,
    };
    Some(text(&record[field]).to_ascii_lowercase())
}

impl Conversion {
    /// Adds a record, or returns the reason why it is left out.
    fn add(&mut self, kind: &str, handling: Handling, record: &Packed) -> Result<(), String> {
        let in_scope = check_scope(|name| text(&record[name]));
        match handling {
            Handling::Internal => {}
            Handling::LeftOut(reason) => return Err(reason.to_owned()),
            Handling::Register => {
                if let Err(reason) = in_scope.and_then(|()| self.register(record)) {
                    let name =
                        [&record["Node"], &record["Service"]["ID"], &record["Check"]["CheckID"]].map(text);
                    let name: Vec<_> = name.into_iter().filter(|part| !part.is_empty()).collect();
                    self.leave_out(kind, name.join("/"), reason);
                }
            }
            Handling::Session => {
                self.sessions.insert(text(&record["ID"]), record.clone());
                return Err(NO_SESSIONS.to_owned());
            }
            Handling::Kv => {
                in_scope?;
                if let Some(holder) = self.sessions.get(&text(&record["Session"])) {
                    let (session, node) = (text(&holder["Name"]), text(&holder["Node"]));
                    self.report.locks.push(Lock { key: text(&record["Key"]), session, node });
                    if text(&holder["Behavior"]) == "delete" {
                        return Err(format!("it ends with its session, and {NO_SESSIONS}"));
                    }
                }
                apply(&mut self.catalog, &records::kv(record)?)?;
            }
            Handling::Row { rank, convert } => {
                self.ids.insert(key_of(&text(&record["ID"])));
                in_scope?;
                let command = convert(record).map_err(|error| error.to_string())?;
                let (name, acl_id) = (name_of(record), acl_id(kind, record));
                self.rows.push(PendingRow { rank, kind: kind.to_owned(), name, acl_id, command });
            }
        }
        Ok(())
    }

    /// Each record repeats its node, and has at most one service or check. A node's services precede its checks.
    fn register(&mut self, record: &Packed) -> Result<(), String> {
        let record = to_json(record);
        let node = nodes::node(&record, "NodeMeta")?;
        if !node.datacenter.is_empty() {
            self.report.datacenter.clone_from(&node.datacenter);
        }
        let rows = self.nodes.entry(key_of(&node.node)).or_insert_with(|| NodeRows::new(node));
        if !record["Service"].is_null() {
            rows.add_service(nodes::service(&record["Service"])?);
        }
        if !record["Check"].is_null() {
            check_scope_of(&record["Check"])?;
            rows.add_check(&nodes::check(&record["Check"])?);
        }
        Ok(())
    }

    fn leave_out(&mut self, kind: &str, name: String, reason: String) {
        self.report.left_out.push(LeftOut { kind: kind.to_owned(), reason, name });
    }

    fn finish(mut self) -> (Catalog, Report) {
        for rows in std::mem::take(&mut self.nodes).into_values() {
            if let Err(reason) = self.add_node(&rows) {
                self.leave_out(REGISTER, rows.name().to_owned(), reason);
            }
        }
        self.rows.sort_by_key(|row| row.rank);
        for PendingRow { kind, name, acl_id, mut command, .. } in std::mem::take(&mut self.rows) {
            self.adapt(&mut command);
            if let Err(reason) = apply(&mut self.catalog, &Command::Table(command)) {
                self.leave_out(&kind, name, reason);
                self.report.left_out_ids.extend(acl_id);
            }
        }
        self.report.left_out.sort();
        self.report.has_tokens = self.catalog.table::<AclTokens>().bootstrapped() != 0;
        (self.catalog, self.report)
    }

    fn add_node(&mut self, rows: &NodeRows) -> Result<(), String> {
        if rows.has_agent() {
            return Err("the machine's new agent registers this node and its services".to_owned());
        }
        let mut registrations = rows.registrations().filter(|_| rows.is_external());
        registrations
            .try_for_each(|rows| apply(&mut self.catalog, &Command::Register(Box::new(rows.clone()))))
    }

    /// Uses our rules for built-in policies, and drops the links to deleted rows that Consul keeps. A link to a row
    /// that was left out stays, so that its owner is rejected: without a `deny` rule, it could have more permissions.
    fn adapt(&self, command: &mut TableCommand) {
        let exists = |link: &Link| self.ids.contains(&key_of(&link.id));
        match command {
            TableCommand::AclPolicies(AclPolicyCommand::Create(policy)) => {
                if let Some(ours) = builtin().into_iter().find(|ours| ours.id == policy.id) {
                    policy.rules = ours.rules;
                }
            }
            TableCommand::AclRoles(AclRoleCommand::Create(role)) => role.grants.policies.retain(exists),
            TableCommand::AclTokens(AclTokenCommand::Configured { token, .. }) => {
                token.grants.policies.retain(exists);
                token.roles.retain(exists);
            }
            _ => {}
        }
    }
}
