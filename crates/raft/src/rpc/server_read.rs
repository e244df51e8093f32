//! Sends reads of server-only data to a server, falling back to the older method for release 0.1.

use bytes::Bytes;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::{Freshness, NoLeader, ReadError, ServerRead};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_catalog::state::{KvQuery, ServerAnswer, ServerQuery, ServerRows};

use super::messages::{KvReadAnswer, KvReadQuestion, ServerReadAnswer};
use super::{Method, RemoteError, RpcError};

/// Sends a read with `call`. A server of release 0.1 can only read KV entries, and has a separate method for
/// that.
///
/// # Errors
/// When no server responds, or the server reports an error.
pub async fn server_read<Fut>(
    read: &ServerRead,
    call: impl Fn(Method, Bytes) -> Fut + Send + Sync,
) -> Result<(ServerAnswer, Freshness), ReadError>
where
    Fut: Future<Output = Result<Bytes, RpcError>> + Send,
{
    let request = read.encode().map_err(|_| NoLeader)?;
    match (call(Method::Read, request).await, &read.query) {
        (Ok(response), _) => Ok(ServerReadAnswer::decode(&response).map_err(|_| NoLeader)??),
        (Err(RpcError::TooOld(_)), ServerQuery::Keys(query)) => {
            let (found, freshness) = read_keys(read, query, &call).await?;
            Ok((ServerAnswer { index: found.index, rows: ServerRows::Keys(found.rows) }, freshness))
        }
        (Err(RpcError::TooOld(_)), ServerQuery::Together(queries)) => {
            let first = queries.first().ok_or(NoLeader)?;
            let (found, freshness) = read_keys(read, first, &call).await?;
            Ok((ServerAnswer { index: found.index, rows: ServerRows::Together(vec![found]) }, freshness))
        }
        (Err(RpcError::Remote(RemoteError::Failed(why))), _) => Err(ReadError::Failed(why)),
        (Err(error), _) => Err(no_response(error).into()),
    }
}

/// Reads KV entries with the method of release 0.1.
async fn read_keys<Fut>(
    read: &ServerRead,
    query: &KvQuery,
    call: &(impl Fn(Method, Bytes) -> Fut + Send + Sync),
) -> KvReadAnswer
where
    Fut: Future<Output = Result<Bytes, RpcError>> + Send,
{
    let request = KvReadQuestion { query: query.clone(), mode: read.mode, blocking: read.blocking };
    let request = encode(&request).map_err(|_| NoLeader)?;
    let response = call(Method::KvRead, request).await.map_err(no_response)?;
    decode::<KvReadAnswer>(&response).map_err(|_| NoLeader)?
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn no_response(error: RpcError) -> NoLeader {
    tracing::debug!(%error, "no server responded to a forwarded read");
    NoLeader
}
