//! Converts the `state.bin` of a Consul snapshot into a catalog.
//!
//! The file has a header, and then records. Each record is one byte for its type, followed by a `MessagePack` value.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read as _};

use corediscover_catalog::api::catalog::CHECK;
use corediscover_catalog::state::tables::acl::{
    AclPolicyCommand, AclRoleCommand, AclTokenCommand, AclTokens, Link, builtin,
};
use corediscover_catalog::state::{Catalog, Command, Key, TableCommand, key_of};
use rmpv::Value as Packed;
use serde::Serialize;

use super::packed::{self, PackedError};
use super::records::{self, Handling, NO_SESSIONS, name_of, type_of};
use super::values::{check_scope, check_scope_of, text, to_json};
use super::{LeftOut, Lock, NodeRows, Report, apply, nodes, unknown};

/// The first bytes of the header's first key, `LastIndex`.
pub(crate) const HEADER_START: &[u8] = b"\xa9LastIn";
/// More than Consul's `state.bin` of the maximum size has, if its records have a typical length.
const RECORDS_MAX: usize = 4_000_000;
/// Maximum estimated memory for everything except KV entries, whose memory follows their size in the file.
const MEMORY_MAX: usize = 256 << 20;
/// The estimated memory of a row and of a list element, in addition to their encoded size.
const ROW_BYTES: usize = 1024;
const ELEMENT_BYTES: usize = 64;
/// The estimated memory of an entry in the report, and of each byte in it, which is escaped and copied for printing.
const NOTE_BYTES: usize = 256;
const NOTE_FACTOR: usize = 8;
const REGISTER: &str = "Register";
const NODE_FIELDS: &[&str] = &["ID", "Node", "Address", "Datacenter", "TaggedAddresses", "NodeMeta"];
/// The type under which the report lists the dropped fields of any record.
const FIELD: &str = "Field";

/// A record that cannot be decoded, or that exceeds a limit. Nothing is imported.
#[derive(Debug, thiserror::Error)]
#[error(
    "the record at byte {offset} of state.bin {problem}; take another snapshot with `consul snapshot save`"
)]
pub struct RecordError {
    offset: usize,
    problem: String,
}

impl RecordError {
    fn over_limit(offset: usize, problem: impl std::fmt::Display) -> Self {
        Self { offset, problem: format!("{problem}, so remove the data from Consul that you do not need") }
    }
}

/// Reads all records. The catalog's rows have arbitrary Raft indexes, and it belongs to no cluster.
pub fn convert(mut state: impl BufRead) -> Result<(Catalog, Report), RecordError> {
    let (_header, mut offset) = read_value(&mut state, 0)?;
    let (mut conversion, mut count) = (Conversion::default(), 0);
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
        count += 1;
        if count > RECORDS_MAX {
            return Err(RecordError::over_limit(
                offset,
                format!("exceeds the limit of {RECORDS_MAX} records"),
            ));
        }
        if conversion.memory > MEMORY_MAX {
            let problem = format!(
                "exceeds the limit of {} MiB of memory for all records except KV entries",
                MEMORY_MAX >> 20
            );
            return Err(RecordError::over_limit(offset, problem));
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
    packed::read(state).map_err(|error| match error {
        PackedError::Damaged(_) => RecordError { offset, problem: error.to_string() },
        _ => RecordError::over_limit(offset, error),
    })
}

#[derive(Default)]
struct Conversion {
    catalog: Catalog,
    report: Report,
    nodes: BTreeMap<Key, NodeRows>,
    /// The sessions by id. They precede KV entries in the file.
    sessions: BTreeMap<String, Session>,
    rows: Vec<PendingRow>,
    /// The ids of all rows, including those that are left out.
    ids: BTreeSet<Key>,
    /// The estimate that [`MEMORY_MAX`] limits.
    memory: usize,
}

struct Session {
    name: String,
    node: String,
    deletes_keys: bool,
}

struct PendingRow {
    rank: u8,
    kind: String,
    name: String,
    acl_id: Option<String>,
    command: TableCommand,
}

/// Estimates the memory of a row that was converted from `record`.
fn row_memory(row: &impl Serialize, record: &Packed) -> usize {
    ROW_BYTES
        + rmp_serde::to_vec(row).map_or(0, |bytes| bytes.len())
        + ELEMENT_BYTES * packed::elements(record)
}

fn note_memory(texts: &[&str]) -> usize {
    NOTE_BYTES + NOTE_FACTOR * texts.iter().map(|text| text.len()).sum::<usize>()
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
                let name = [&record["Node"], &record["Service"]["ID"], &record["Check"]["CheckID"]].map(text);
                let name = name.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
                if let Err(reason) = in_scope.and_then(|()| self.register(record, &name)) {
                    self.leave_out(kind, name, reason);
                }
            }
            Handling::Session => {
                let [id, name, node, behavior] =
                    ["ID", "Name", "Node", "Behavior"].map(|field| text(&record[field]));
                self.memory += note_memory(&[&id, &name, &node]);
                self.sessions.insert(id, Session { name, node, deletes_keys: behavior == "delete" });
                return Err(NO_SESSIONS.to_owned());
            }
            Handling::Kv => {
                in_scope?;
                if let Some(holder) = self.sessions.get(&text(&record["Session"])) {
                    let (key, session, node) =
                        (text(&record["Key"]), holder.name.clone(), holder.node.clone());
                    self.memory += note_memory(&[&key, &session, &node]);
                    self.report.locks.push(Lock { key, session, node });
                    if holder.deletes_keys {
                        return Err(format!("it ends with its session, and {NO_SESSIONS}"));
                    }
                }
                apply(&mut self.catalog, &records::kv(record)?)?;
            }
            Handling::Row { rank, convert } => {
                let id = text(&record["ID"]);
                self.memory += NOTE_FACTOR * id.len();
                self.ids.insert(key_of(&id));
                in_scope?;
                let command = convert(record).map_err(|error| error.to_string())?;
                let (name, acl_id) = (name_of(record), acl_id(kind, record));
                self.memory += row_memory(&command, record) + NOTE_FACTOR * name.len();
                self.rows.push(PendingRow { rank, kind: kind.to_owned(), name, acl_id, command });
            }
        }
        self.drop_fields(records::unknown_fields(kind, record), || name_of(record));
        Ok(())
    }

    /// Each record repeats its node, and has at most one service or check. A node's services precede its checks.
    fn register(&mut self, packed: &Packed, name: &str) -> Result<(), String> {
        let record = to_json(packed);
        let node = nodes::node(&record, "NodeMeta")?;
        if !node.datacenter.is_empty() {
            self.report.datacenter.clone_from(&node.datacenter);
        }
        let mut dropped = Vec::new();
        let rows = self.nodes.entry(key_of(&node.node)).or_insert_with(|| {
            self.memory += row_memory(&node, packed);
            dropped =
                unknown::fields("node", &record, &[NODE_FIELDS, &["Service", "Check", "SkipNodeUpdate"]]);
            NodeRows::new(node)
        });
        // The rows of other nodes are not imported. They are decoded for the report, because the mirror copies them.
        let is_kept = rows.is_external();
        if !record["Service"].is_null() {
            let service = nodes::service(&record["Service"])?;
            dropped.extend(unknown::of_service(&record["Service"]));
            if is_kept {
                self.memory += row_memory(&(&service, name), &packed["Service"]);
                rows.add_service(service);
            }
        }
        if !record["Check"].is_null() {
            check_scope_of(&record["Check"])?;
            let check = nodes::check(&record["Check"])?;
            dropped.extend(unknown::fields("check", &record["Check"], &[CHECK.names]));
            if is_kept {
                self.memory += row_memory(&(&check, name), &packed["Check"]);
                rows.add_check(&check);
            }
        }
        if let Some(reason) = unknown::newer_release(&record["Service"]) {
            self.leave_out("Version", text(&packed["Node"]), reason);
        }
        self.drop_fields(dropped, || name.to_owned());
        Ok(())
    }

    fn drop_fields(&mut self, reasons: Vec<String>, name: impl Fn() -> String) {
        for reason in reasons {
            // Each entry repeats the name, so one record could otherwise exceed the limit many times over.
            if self.memory <= MEMORY_MAX {
                self.leave_out(FIELD, name(), reason);
            }
        }
    }

    fn leave_out(&mut self, kind: &str, name: String, reason: String) {
        self.memory += note_memory(&[&name, &reason]);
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
