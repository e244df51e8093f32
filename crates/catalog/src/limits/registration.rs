//! Size limits on registrations. Every check stores a copy of its node and service names, so the number of
//! checks times the length of those names is limited too.

use serde_json::Value;

use super::LimitError;
use crate::api::service_definition::SERVICE;
use crate::state::tables::sessions::Session;
use crate::state::{Catalog, Check, NodeRegistration, Registration, RowVerb, TxnOp};
use crate::sync::CheckRegistration;

/// Maximum number of checks in one registration or session.
pub const CHECKS_MAX: usize = 2048;
/// Maximum length of the name, ID or address of a node, service or check.
const NAME_BYTES_MAX: usize = 8 << 10;
/// Maximum product of the number of checks and the length of the names that each of them stores.
const NAME_COPIES_BYTES_MAX: usize = 1 << 20;
/// Maximum combined size of a node's metadata and tagged addresses. Consul's agents allow 40 KiB of metadata.
const NODE_META_BYTES_MAX: usize = 64 << 10;

fn at_most(what: &'static str, found: usize, limit: usize, fix: &'static str) -> Result<(), LimitError> {
    if found <= limit { Ok(()) } else { Err(LimitError::Request { what, found, limit, fix }) }
}

fn names<const COUNT: usize>(what: &'static str, names: [&str; COUNT]) -> Result<(), LimitError> {
    names.iter().try_for_each(|name| at_most(what, name.len(), NAME_BYTES_MAX, "use a shorter one"))
}

fn check_count(count: usize) -> Result<(), LimitError> {
    at_most("The number of checks in the request", count, CHECKS_MAX, "send fewer checks")
}

fn check_names(id: &str, name: &str) -> Result<(), LimitError> {
    names("The length in bytes of a check's ID or name", [id, name])
}

fn name_copies(bytes: usize) -> Result<(), LimitError> {
    let what =
        "The length in bytes of the node name, service name and service ID, times the number of checks,";
    at_most(what, bytes, NAME_COPIES_BYTES_MAX, "use shorter names or fewer checks")
}

fn node(node: &NodeRegistration) -> Result<(), LimitError> {
    names("The length in bytes of the node's name, ID or address", [&node.node, &node.id, &node.address])?;
    let pairs = node.meta.iter().chain(&node.tagged_addresses).flatten();
    let bytes = pairs.map(|(key, value)| key.len() + value.len()).sum();
    let what = "The size in bytes of the node's metadata and tagged addresses";
    at_most(what, bytes, NODE_META_BYTES_MAX, "store large values in the KV store")
}

/// Validates a service that is registered with `checks` checks. The service's existing checks are considered
/// too, because they store a copy of its new name.
fn service(catalog: &Catalog, node: &str, id: &str, name: &str, checks: usize) -> Result<(), LimitError> {
    names("The length in bytes of the service's name or ID", [id, name])?;
    let present = catalog.node(node).map_or(0, |row| row.checks.count_of_service(id));
    name_copies((node.len() + id.len() + name.len()).saturating_mul(checks.max(present)))
}

/// Validates the body of `catalog/register` against the limits.
///
/// # Errors
/// Fails if the registration exceeds a limit.
pub fn check_registration(catalog: &Catalog, wanted: &Registration) -> Result<(), LimitError> {
    node(&wanted.node)?;
    check_count(wanted.checks.len())?;
    let node = &wanted.node.node;
    if let Some(new) = &wanted.service {
        service(catalog, node, &new.id, &new.name, 0)?;
    }
    let row = catalog.node(node);
    let stored_names = |check: &Check| {
        let new = wanted.service.as_ref().filter(|service| service.id == check.service_id);
        let service = new.or_else(|| row?.services.get(check.service_id.as_str()).map(|known| &**known));
        node.len() + service.map_or(0, |service| service.id.len() + service.name.len())
    };
    wanted.checks.iter().try_for_each(|check| check_names(&check.check_id, &check.name))?;
    name_copies(wanted.checks.iter().map(stored_names).sum())
}

/// Validates a transaction operation against the limits. Rows that exceed a limit can still be read and
/// deleted.
///
/// # Errors
/// Fails if the operation exceeds a limit.
pub fn check_operation(catalog: &Catalog, op: &TxnOp) -> Result<(), LimitError> {
    match op {
        TxnOp::Node(RowVerb::Set | RowVerb::Cas(_), wanted) => node(wanted),
        TxnOp::Service(RowVerb::Set | RowVerb::Cas(_), node, new) => {
            service(catalog, node, &new.id, &new.name, 0)
        }
        TxnOp::Check(RowVerb::Set | RowVerb::Cas(_), check) => check_names(&check.check_id, &check.name),
        _ => Ok(()),
    }
}

/// Validates the body of `agent/service/register` before it is decoded, because decoding copies the service's
/// names into each check. A malformed body is accepted here and rejected by the decoder.
///
/// # Errors
/// Fails if the service exceeds a limit.
pub fn service_definition(catalog: &Catalog, node: &str, body: &Value) -> Result<(), LimitError> {
    let Ok(fields) = SERVICE.take(body) else { return Ok(()) };
    let text = |name| fields.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let listed = fields.get("Checks").and_then(Value::as_array).map_or(0, Vec::len);
    let checks = listed + usize::from(fields.get("Check").is_some());
    check_count(checks)?;
    let name = text("Name").unwrap_or_default();
    service(catalog, node, text("ID").unwrap_or(name), name, checks)
}

/// Validates an agent check registration against the limits.
///
/// # Errors
/// Fails if the check exceeds a limit.
pub fn check_definition(check: &CheckRegistration) -> Result<(), LimitError> {
    check_names(&check.check_id, &check.name)
}

/// Validates a new session against the limits. Every agent scans the session's checks whenever a check on its
/// node fails.
///
/// # Errors
/// Fails if the session has too many checks.
pub fn check_session(session: &Session) -> Result<(), LimitError> {
    check_count(session.node_checks.len() + session.service_checks.len() + session.checks.len())
}
