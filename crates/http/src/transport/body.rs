//! Reads request bodies, within the limits of their routes.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::EXPECT;
use hyper::http::request::Parts;

use crate::api::Api;
use crate::authorization::admission::may_send_large_body;
use crate::message::error::{HttpError, LimitKind};
use crate::message::request::{Query, same_datacenter};
use crate::route::{BodyKind, Permission, Route};
use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::federation::messages::BODY_BYTES_MAX;
use corediscover_gossip::USER_EVENT_BYTES_MAX;
use corediscover_snapshot::import;

/// Maximum bytes of a rejected body to read and discard. Clients read the error only after they have sent the
/// body.
const DRAIN_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum body size in bytes for a caller without permissions. Equal to the request header limit.
pub(super) const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// The limits on the body of one request.
pub(super) struct BodyLimit {
    pub(super) limit: usize,
    deadline: Duration,
    kind: LimitKind,
    /// Whether the limit is lower than usual, because the caller has no permission on the route.
    pub(super) is_unpermitted: bool,
}

impl BodyLimit {
    /// The error for a body that exceeds the limit. `length` is `None` if the client has not announced it.
    pub(super) fn exceeded(&self, length: Option<u64>) -> HttpError {
        let Self { limit, kind, .. } = *self;
        match (kind, length) {
            _ if self.is_unpermitted => HttpError::BodyNotPermitted(limit),
            (LimitKind::Event, _) => HttpError::EventTooLarge(limit),
            (_, Some(length)) => HttpError::BodyTooLarge { length, limit, kind },
            (_, None) => HttpError::StreamTooLarge { limit, kind },
        }
    }
}

impl Api {
    /// Discards the body of a rejected request; see [`DRAIN_BYTES_MAX`].
    pub(super) async fn skip(&self, head: &Parts, body: Incoming) -> Result<(), HttpError> {
        // A client that sent `Expect` waits for the response before it sends the body.
        // Reading a part of a longer body would not help its sender.
        if head.headers.contains_key(EXPECT) || body.size_hint().lower() > DRAIN_BYTES_MAX {
            return Ok(());
        }
        let skipped = tokio::time::timeout(self.settings.limits.body_deadline, drain(body)).await;
        skipped.map_err(|_| HttpError::BodyTooSlow)
    }

    pub(super) fn body_limit(&self, route: &Route, query: &Query, caller: &Caller) -> BodyLimit {
        let limits = &self.settings.limits;
        let deadline = if route.takes_snapshot() { limits.snapshot_deadline } else { limits.body_deadline };
        let (mut limit, mut kind) = match route.body {
            BodyKind::Transaction => {
                (limits.txn_bytes.max(limits.value_bytes), LimitKind::Setting("txn_max_req_len"))
            }
            BodyKind::KvValue => (limits.value_bytes, LimitKind::Setting("kv_max_value_size")),
            BodyKind::Snapshot => (limits.snapshot_bytes, LimitKind::Snapshot),
            BodyKind::Import => (import::REQUEST_BYTES_MAX, LimitKind::Import),
            BodyKind::Event => (USER_EVENT_BYTES_MAX, LimitKind::Event),
            BodyKind::Units => (limits.body_bytes.saturating_mul(2), LimitKind::General),
            BodyKind::General => (limits.body_bytes, LimitKind::General),
        };
        let is_unpermitted = !may_send_large_body(route, caller) && limit > SMALL_BODY_BYTES_MAX;
        if is_unpermitted || route.permission == Permission::Anyone && limit > SMALL_BODY_BYTES_MAX {
            (limit, kind) = (SMALL_BODY_BYTES_MAX, LimitKind::WithoutToken);
        } else if limit > BODY_BYTES_MAX && same_datacenter(query.datacenter(), &self.agent.identity).is_err()
        {
            (limit, kind) = (BODY_BYTES_MAX, LimitKind::Forwarded);
        }
        BodyLimit { limit, deadline, kind, is_unpermitted }
    }

    pub(super) async fn body(
        &self,
        route: &Route,
        query: &Query,
        caller: &Caller,
        head: &Parts,
        body: Incoming,
    ) -> Result<Bytes, HttpError> {
        let limit = self.body_limit(route, query, caller);
        let announced = body.size_hint().lower();
        if announced > limit.limit as u64 {
            // The size is the cause, even if the client is also too slow.
            drop(self.skip(head, body).await);
            return Err(limit.exceeded(Some(announced)));
        }
        let reading = tokio::time::timeout(limit.deadline, collect(Limited::new(body, limit.limit)));
        reading.await.map_err(|_| HttpError::BodyTooSlow)?.map_err(|error| {
            if error.is::<LengthLimitError>() {
                limit.exceeded(None)
            } else {
                HttpError::BodyBroken(error.to_string())
            }
        })
    }
}

/// Reads a body into one buffer. `BodyExt::collect` would hold a large body twice.
async fn collect<B: hyper::body::Body<Data = Bytes> + Unpin>(mut body: B) -> Result<Bytes, B::Error> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(bytes.into())
}

/// Reads and discards a body, up to a limit.
async fn drain(mut body: Incoming) {
    let mut drained = 0;
    while let Some(Ok(frame)) = body.frame().await {
        drained += frame.data_ref().map_or(0, Bytes::len) as u64;
        if drained > DRAIN_BYTES_MAX {
            return;
        }
    }
}
