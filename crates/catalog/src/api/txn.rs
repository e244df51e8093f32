//! JSON for `/v1/txn`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corediscover_base::names::is_uuid;
use serde_json::Value;

use super::{ApiError, catalog, health, kv};
use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::encoding::json;
use crate::state::{
    Condition, KvDelete, KvRead, KvWrite, NodeRegistration, RowVerb, TxnAnswer, TxnOp, TxnRow,
};

/// Consul's limit on the number of operations in a transaction.
pub const OPERATIONS_MAX: usize = 128;

/// Consul's error message for a lock or unlock without a session id.
pub const MISSING_SESSION: &str = "missing session";

const OPERATION: Table =
    Table { type_name: "api.TxnOp", names: &["KV", "Node", "Service", "Check"], aliases: &[] };
const KV: Table = Table {
    type_name: "api.KVTxnOp",
    names: &["Verb", "Key", "Value", "Flags", "Index", "Session", "Namespace", "Partition"],
    aliases: &[],
};
const NODE_OPERATION: Table = Table { type_name: "api.NodeTxnOp", names: &["Verb", "Node"], aliases: &[] };
const NODE: Table = Table {
    type_name: "api.Node",
    names: &[
        "ID",
        "Node",
        "Address",
        "Datacenter",
        "TaggedAddresses",
        "Meta",
        "CreateIndex",
        "ModifyIndex",
        "Partition",
        "PeerName",
        "Locality",
    ],
    aliases: &[],
};
const SERVICE_OPERATION: Table =
    Table { type_name: "api.ServiceTxnOp", names: &["Verb", "Node", "Service"], aliases: &[] };
/// Service fields that appear only in agent responses. As in Consul, a client may send such a response back.
const SHOWN_BY_AGENTS: [&str; 2] = ["ContentHash", "Datacenter"];
const CHECK_OPERATION: Table = Table { type_name: "api.CheckTxnOp", names: &["Verb", "Check"], aliases: &[] };

/// Consul's error message for a check without an id.
const NO_CHECK_ID: &str = "failed health check lookup: index error: object is missing a value for this index";

/// Why a whole transaction body is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TxnBodyError {
    /// The body could not be decoded.
    #[error("Failed to parse body: {0}")]
    Decode(#[from] DecodeError),
    /// The transaction has too many operations.
    #[error("Transaction contains too many operations ({0} > {OPERATIONS_MAX})")]
    TooMany(usize),
}

/// A decoded transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The operations. Invalid ones are included as [`TxnOp::Invalid`].
    pub ops: Vec<TxnOp>,
    /// Whether the transaction is read-only. Consul's response then has extra fields.
    pub is_read: bool,
}

/// Decodes the body of `PUT /v1/txn`. New nodes get this datacenter.
///
/// # Errors
/// See [`TxnBodyError`].
pub fn decode_txn(value: &Value, datacenter: &str) -> Result<Transaction, TxnBodyError> {
    let operations: &[Value] = match value {
        Value::Null => &[],
        Value::Array(operations) => operations.as_slice(),
        _ => {
            let found = if value.is_object() { "object" } else { "value" }.to_owned();
            return Err(DecodeError::ValueType { found, wanted: "api.TxnOps" }.into());
        }
    };
    if operations.len() > OPERATIONS_MAX {
        return Err(TxnBodyError::TooMany(operations.len()));
    }
    let mut transaction = Transaction { ops: Vec::with_capacity(operations.len()), is_read: true };
    for operation in operations {
        let (op, is_read) = decode_operation(&OPERATION.take(operation)?, datacenter)?;
        transaction.ops.push(op);
        transaction.is_read &= is_read;
    }
    Ok(transaction)
}

/// An operation, and whether it is read-only.
type Decoded = Result<(TxnOp, bool), DecodeError>;

fn decode_operation(operation: &Fields<'_>, datacenter: &str) -> Decoded {
    if let Some(value) = operation.get("KV") {
        return decode_kv(&KV.take(value)?);
    }
    let empty = Value::Null;
    if let Some(value) = operation.get("Node") {
        let fields = NODE_OPERATION.take(value)?;
        let node = NODE.take(fields.get("Node").unwrap_or(&empty))?;
        let registration = NodeRegistration {
            id: node.text("ID")?,
            node: node.text("Node")?,
            address: node.text("Address")?,
            datacenter: datacenter.to_owned(),
            tagged_addresses: node.text_map("TaggedAddresses")?,
            meta: node.text_map("Meta")?,
        };
        return row("Node", &fields, &node, |verb| {
            let id = &registration.id;
            // A node that is already stored with such an ID can still be read and deleted.
            if matches!(verb, RowVerb::Set | RowVerb::Cas(_)) && !id.is_empty() && !is_uuid(id) {
                let problem = if id.len() == 36 {
                    "uuid is improperly formatted"
                } else {
                    "uuid string is wrong length"
                };
                return TxnOp::Invalid(format!("Bad node ID: {problem}"));
            }
            let is_named = !registration.node.is_empty();
            let op = TxnOp::Node(verb, registration);
            if is_named || op.is_lookup_by_id() { op } else { TxnOp::Invalid("Must provide node".to_owned()) }
        });
    }
    if let Some(value) = operation.get("Service") {
        let fields = SERVICE_OPERATION.take(value)?;
        let mut value = fields.get("Service").cloned().unwrap_or_default();
        if let Some(given) = value.as_object_mut() {
            given.retain(|name, _| !SHOWN_BY_AGENTS.iter().any(|shown| shown.eq_ignore_ascii_case(name)));
        }
        let (node, given) = (fields.text("Node")?, catalog::SERVICE.take(&value)?);
        let service = invalid_or(catalog::decode_node_service(&value))?;
        return row("Service", &fields, &given, |verb| match service {
            Ok(service) if service.name.is_empty() && verb != RowVerb::Get => {
                let what = if service.id.is_empty() { "" } else { " with ID" };
                TxnOp::Invalid(format!("Must provide service name{what}"))
            }
            Ok(mut service) => {
                if service.id.is_empty() {
                    service.id.clone_from(&service.name);
                }
                TxnOp::Service(verb, node, Box::new(service))
            }
            Err(what) => TxnOp::Invalid(what),
        });
    }
    if let Some(value) = operation.get("Check") {
        let fields = CHECK_OPERATION.take(value)?;
        let value = fields.get("Check").unwrap_or(&empty);
        let given = catalog::CHECK.take(value)?;
        let (node, check) = (given.text("Node")?, invalid_or(catalog::decode_health_check(value))?);
        let is_named = given.is_set("CheckID") || given.is_set("Name");
        return row("Check", &fields, &given, |verb| match check {
            _ if !is_named => TxnOp::Invalid(NO_CHECK_ID.to_owned()),
            Ok(mut check) => {
                check.node = node;
                TxnOp::Check(verb, Box::new(check))
            }
            Err(what) => TxnOp::Invalid(what),
        });
    }
    Ok((TxnOp::Invalid("unknown operation type".to_owned()), true))
}

/// Separates decode errors, which fail the whole request, from validation errors, which fail only their
/// operation.
fn invalid_or<T>(decoded: Result<T, ApiError>) -> Result<Result<T, String>, DecodeError> {
    match decoded {
        Ok(value) => Ok(Ok(value)),
        Err(ApiError::Decode(error)) => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// Decodes an operation on a catalog row. `given` holds the row's fields, including the index for `cas`.
fn row(
    kind: &str,
    fields: &Fields<'_>,
    given: &Fields<'_>,
    operation: impl FnOnce(RowVerb) -> TxnOp,
) -> Decoded {
    let index = number(given, "ModifyIndex")?;
    let verb = match fields.text("Verb")?.as_str() {
        "get" => RowVerb::Get,
        "set" => RowVerb::Set,
        "cas" => RowVerb::Cas(index),
        "delete" => RowVerb::Delete,
        "delete-cas" => RowVerb::DeleteCas(index),
        verb => return Ok((TxnOp::Invalid(format!("unknown {kind} verb {verb:?}")), false)),
    };
    Ok((operation(verb), verb == RowVerb::Get))
}

fn decode_kv(fields: &Fields<'_>) -> Decoded {
    let (verb, key) = (fields.text("Verb")?, fields.text("Key")?);
    let (flags, index, session) =
        (number(fields, "Flags")?, number(fields, "Index")?, fields.text("Session")?);
    let value = value(fields)?;
    let is_tree = verb == "delete-tree";
    let write = |condition| TxnOp::KvWrite(KvWrite { key: key.clone(), value, flags, condition });
    let delete =
        |recurse, modify_index| TxnOp::KvDelete(KvDelete { key: key.clone(), recurse, modify_index });
    let (op, is_read) = match verb.as_str() {
        "set" => (write(Condition::None), false),
        "cas" => (write(Condition::ModifyIndex(index)), false),
        "lock" | "unlock" if session.is_empty() => (TxnOp::Invalid(MISSING_SESSION.to_owned()), false),
        "lock" => (write(Condition::Acquire(session)), false),
        "unlock" => (write(Condition::Release(session)), false),
        "delete" => (delete(false, None), false),
        "delete-cas" => (delete(false, Some(index)), false),
        "delete-tree" => (delete(true, None), false),
        "get" => (TxnOp::KvRead(KvRead::Get(key.clone())), true),
        "get-or-empty" => (TxnOp::KvRead(KvRead::GetOrEmpty(key.clone())), true),
        "get-tree" => (TxnOp::KvRead(KvRead::GetTree(key.clone())), true),
        "check-index" => (TxnOp::KvRead(KvRead::CheckIndex(key.clone(), index)), true),
        "check-session" => (TxnOp::KvRead(KvRead::CheckSession(key.clone(), session)), true),
        "check-not-exists" => (TxnOp::KvRead(KvRead::CheckNotExists(key.clone())), true),
        verb => (TxnOp::Invalid(format!("unknown KV verb {verb:?}")), true),
    };
    if key.is_empty() && !is_tree {
        return Ok((TxnOp::Invalid("Must provide key".to_owned()), is_read));
    }
    Ok((op, is_read))
}

fn number(fields: &Fields<'_>, name: &'static str) -> Result<u64, DecodeError> {
    match fields.get(name) {
        None => Ok(0),
        Some(value) => value.as_u64().ok_or_else(|| {
            let found = if value.is_number() { format!("number {value}") } else { "value".to_owned() };
            DecodeError::FieldType { found, field: name, wanted: "uint64" }
        }),
    }
}

fn value(fields: &Fields<'_>) -> Result<Bytes, DecodeError> {
    let text = fields.text("Value")?;
    let decoded = STANDARD.decode(&text).map_err(|error| {
        let position = match error {
            base64::DecodeError::InvalidByte(position, _)
            | base64::DecodeError::InvalidLastSymbol { offset: position, .. } => position,
            _ => text.len(),
        };
        DecodeError::Syntax(format!("illegal base64 data at input byte {position}"))
    });
    decoded.map(Bytes::from)
}

/// Writes the response. For a read-only transaction, `read` supplies the query metadata that Consul adds.
pub fn answer(out: &mut Vec<u8>, answer: &TxnAnswer, read: Option<ReadFields>) {
    json::raw(out, "{\"Results\":");
    if answer.errors.is_empty() {
        json::list(out, &answer.rows, result);
    } else {
        json::raw(out, "null");
    }
    json::raw(out, ",\"Errors\":");
    if answer.errors.is_empty() {
        json::raw(out, "null");
    } else {
        json::list(out, &answer.errors, |out, error| {
            json::number_field(out, "{\"OpIndex\":", error.op as u64);
            json::field(out, ",\"What\":", &error.what);
            out.push(b'}');
        });
    }
    if let Some(read) = read {
        json::number_field(out, ",\"Index\":1,\"LastContact\":", read.last_contact);
        json::raw(out, ",\"KnownLeader\":");
        json::boolean(out, read.known_leader);
        json::raw(out, ",\"ConsistencyLevel\":\"\",\"NotModified\":false,\"Backend\":0");
    }
    out.push(b'}');
}

/// Staleness metadata for a read-only transaction.
#[derive(Debug, Clone, Copy)]
pub struct ReadFields {
    /// Nanoseconds since the last contact with the leader.
    pub last_contact: u64,
    /// Whether there is a leader.
    pub known_leader: bool,
}

fn result(out: &mut Vec<u8>, row: &TxnRow) {
    match row {
        TxnRow::Kv(entry) => {
            json::raw(out, "{\"KV\":");
            kv::entry(out, entry);
        }
        TxnRow::Node(node) => {
            json::raw(out, "{\"Node\":");
            catalog::node(out, node);
        }
        TxnRow::Service(service) => {
            json::raw(out, "{\"Service\":");
            with_null(out, "\"Tags\":[]", service.tags.is_empty(), |out| catalog::node_service(out, service));
        }
        TxnRow::Check(check) => {
            json::raw(out, "{\"Check\":");
            with_null(out, "\"ServiceTags\":[]", check.service_tags.is_empty(), |out| {
                health::check(out, check);
            });
        }
    }
    out.push(b'}');
}

/// Writes a row with `null` in place of its empty list, as Consul does only in transactions.
fn with_null(out: &mut Vec<u8>, field: &str, is_empty: bool, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    // Quotes inside strings are escaped, so the first match is the field itself.
    let found = out[start..].windows(field.len()).position(|part| part == field.as_bytes());
    if let Some(position) = found.filter(|_| is_empty) {
        let end = start + position + field.len();
        drop(out.splice(end - 2..end, *b"null"));
    }
}
