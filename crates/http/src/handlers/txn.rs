//! `/v1/txn`: applies several operations atomically.

use corediscover_agent_core::handle::{Freshness, ReadMode, ServerRead};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::txn::{ReadFields, TxnBodyError, answer, decode_txn};
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::limits;
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::state::{
    Catalog, Command, KvRead, Reply, ServerQuery, TXN_RESULT_BYTES_MAX, TxnAnswer, TxnOp, TxnRow,
};
use corediscover_host::runtime::compute;
use hyper::StatusCode;

use super::read::{BYTES_MANY, ROWS_MANY};
use crate::api::Api;
use crate::authorization::catalog_writes::{CatalogAuthorizer, has};
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

pub(crate) async fn run(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let identity = &api.agent.identity;
    let options = request.read_options(identity)?;
    let decoded = syntax::parse_first(&request.body)
        .map_err(TxnBodyError::from)
        .and_then(|body| decode_txn(&body, &identity.datacenter));
    let mut transaction = match decoded {
        Ok(transaction) => transaction,
        Err(error @ TxnBodyError::TooMany(_)) => {
            return Ok(ApiResponse::text(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()));
        }
        Err(error) => return Err(HttpError::Invalid(error.to_string())),
    };
    check_value_sizes(&transaction.ops, api.settings.limits.value_bytes)?;
    // A stale read needs no leader.
    let is_stale = transaction.is_read && options.mode == ReadMode::Stale;
    let knows = |catalog: &Catalog| is_stale || transaction.ops.iter().all(|op| is_known(catalog, op));
    let catalog = api.knowing(request, knows).await?;
    if request.caller.is_restricted() {
        let vet = CatalogAuthorizer { caller: &request.caller, catalog: &catalog };
        for op in &mut transaction.ops {
            if let Err(denied) = vet.operation(op) {
                *op = TxnOp::Invalid(denied.to_string());
            } else if is_unreadable_tree(request, op) {
                // As in Consul, the read succeeds with no rows. Replace it with a check that the empty key
                // does not exist, which always succeeds and costs nothing.
                *op = TxnOp::KvRead(KvRead::CheckNotExists(String::new()));
                request.hide(|| true);
            }
        }
    }
    transaction.ops.iter().try_for_each(|op| limits::check_operation(&catalog, op))?;
    if transaction.is_read {
        let (mut result, freshness) = read(api, transaction.ops, options.mode).await?;
        keep_readable(request, &mut result);
        let last_contact = u64::try_from(freshness.last_contact.as_nanos()).unwrap_or(u64::MAX);
        let fields = ReadFields { last_contact, known_leader: freshness.known_leader };
        let meta = ReadMeta { index: 1, freshness, consistency: None };
        return Ok(written(&result, Some(fields)).await.meta(meta).without_index());
    }
    // A transaction that cannot succeed needs no log entry. Evaluate it as a read to find its other errors.
    if transaction.ops.iter().any(|op| matches!(op, TxnOp::Invalid(_))) {
        let (result, _) = read(api, transaction.ops, ReadMode::Default).await?;
        return Ok(written(&result, None).await);
    }
    // A dry run rejects an oversized result before anything is written. If the result outgrows the limit
    // after the dry run, the writes take effect and the response is a 500 that says so.
    if may_return_much(&transaction.ops, api.settings.limits.value_bytes) {
        read(api, transaction.ops.clone(), ReadMode::Default).await?;
    }
    let command = request.caller.guard(&catalog, Command::Txn(transaction.ops));
    drop(catalog);
    match api.agent.consensus.propose(command).await? {
        Reply::Txn(result) if result.is_too_large() => {
            Err(HttpError::Internal(format!("The transaction was applied, but {}", too_large())))
        }
        Reply::Txn(mut result) => {
            keep_readable(request, &mut result);
            Ok(written(&result, None).await)
        }
        _ => Err(HttpError::Internal("the leader did not return the result of the transaction".to_owned())),
    }
}

/// Rejects a KV value of more than `limit` bytes, with Consul's message.
fn check_value_sizes(ops: &[TxnOp], limit: usize) -> Result<(), HttpError> {
    ops.iter().try_for_each(|op| match op {
        TxnOp::KvWrite(write) if write.value.len() > limit => Err(HttpError::ResultTooLarge(format!(
            "Value for key {:?} is too large ({} > {limit} bytes)",
            write.key,
            write.value.len()
        ))),
        _ => Ok(()),
    })
}

/// Whether the KV entries that these operations read could exceed the result size limit.
fn may_return_much(ops: &[TxnOp], value_bytes: usize) -> bool {
    let bytes = ops.iter().map(|op| match op {
        TxnOp::KvRead(KvRead::GetTree(_)) => TXN_RESULT_BYTES_MAX,
        TxnOp::KvRead(KvRead::Get(_) | KvRead::GetOrEmpty(_)) => value_bytes,
        _ => 0,
    });
    bytes.fold(0, usize::saturating_add) >= TXN_RESULT_BYTES_MAX / 2
}

fn too_large() -> String {
    format!(
        "its result exceeds the limit of {} MiB: read fewer keys in one transaction, or use GET /v1/kv/PREFIX?recurse",
        TXN_RESULT_BYTES_MAX >> 20
    )
}

/// Whether an operation reads a prefix under which the caller may read no key.
fn is_unreadable_tree(request: &Request, op: &TxnOp) -> bool {
    let TxnOp::KvRead(KvRead::GetTree(prefix)) = op else { return false };
    if let Some(auditor) = request.caller.auditor().filter(|auditor| !auditor.strict.may_read_under(prefix)) {
        auditor.note_listing(Resource::Key(prefix));
    }
    request.caller.permissions().is_some_and(|may| !may.may_read_under(prefix))
}

/// Whether the catalog has the rows needed to authorize an operation.
fn is_known(catalog: &Catalog, op: &TxnOp) -> bool {
    match op {
        TxnOp::SessionDelete(id) => catalog.table::<Sessions>().get(&id.to_ascii_lowercase()).is_some(),
        TxnOp::Node(_, node) => op.is_lookup_by_id() || catalog.node(&node.node).is_some(),
        TxnOp::Service(_, node, service) => has(catalog, node, Some(&service.id), []),
        TxnOp::Check(_, check) => has(catalog, &check.node, None, [&check.check_id]),
        TxnOp::Invalid(_) | TxnOp::KvRead(_) | TxnOp::KvWrite(_) | TxnOp::KvDelete(_) => true,
    }
}

/// Removes the rows that the caller may not read. Services and checks were authorized and audited with their
/// operation, but the server may have newer rows than the replica had.
fn keep_readable(request: &Request, result: &mut TxnAnswer) {
    let count = result.rows.len();
    let allows = |resource: Resource<'_>| request.caller.allows(resource, Access::Read);
    let reads = |resource: Resource<'_>| {
        request.caller.audit(resource, Access::Read);
        allows(resource)
    };
    result.rows.retain(|row| match row {
        TxnRow::Kv(entry) => reads(Resource::Key(&entry.key)),
        TxnRow::Node(node) => reads(Resource::Node(&node.node)),
        TxnRow::Service(service) => allows(Resource::Service(&service.name)),
        TxnRow::Check(check) if check.is_node_level() => allows(Resource::Node(&check.node)),
        TxnRow::Check(check) => allows(Resource::Service(&check.service_name)),
    });
    request.hide(|| result.rows.len() < count);
}

async fn read(api: &Api, ops: Vec<TxnOp>, mode: ReadMode) -> Result<(TxnAnswer, Freshness), HttpError> {
    let (found, freshness) = api.agent.consensus.read(ServerRead::new(ServerQuery::Txn(ops), mode)).await?;
    let result = found.rows.into_txn();
    if result.is_too_large() {
        return Err(HttpError::ResultTooLarge(format!(
            "The transaction was rejected because {}",
            too_large()
        )));
    }
    Ok((result, freshness))
}

async fn written(result: &TxnAnswer, read: Option<ReadFields>) -> ApiResponse {
    let mut out = Vec::with_capacity(256);
    let value_bytes = |row: &TxnRow| if let TxnRow::Kv(entry) = row { entry.value.len() } else { 0 };
    let is_long =
        result.rows.len() >= ROWS_MANY || result.rows.iter().map(value_bytes).sum::<usize>() >= BYTES_MANY;
    compute(is_long, || answer(&mut out, result, read)).await;
    let status = if result.errors.is_empty() { StatusCode::OK } else { StatusCode::CONFLICT };
    ApiResponse::json(out).status(status)
}
