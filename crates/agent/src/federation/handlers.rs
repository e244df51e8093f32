//! Receives calls on a server: from local agents on the RPC port, and from other datacenters on the WAN port.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, LocalCall, Outcome, Reply};
use corediscover_agent_core::handle::ReadMode;
use corediscover_agent_core::telemetry::{RPC_CROSS_DC, RPC_CROSS_DC_FAILED};
use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::acl::{AclMachines, AclReplication, AclTokens};
use corediscover_catalog::state::tables::datacenters::Record;
use corediscover_raft::rpc::{Answer, Handler, Hello, Request};
use futures_util::future::BoxFuture;

use super::Inner;
use super::budget::Budget;
use super::envelope::Envelope;
use crate::role::Relay;

const FORBIDDEN: u16 = 403;

/// The handler on the RPC port.
pub(super) struct LanHandler(pub(super) Weak<Inner>);

impl LanHandler {
    async fn respond(&self, body: Bytes) -> Result<Bytes, RemoteError> {
        let inner = self.0.upgrade().filter(|inner| inner.roles.is_whole_server());
        let inner = inner.ok_or_else(Relay::unavailable)?;
        let envelope: Envelope = decode(&body)?;
        drop(body);
        encode(&match inner.permit_for(&envelope) {
            Ok(_permit) => inner.dispatch(envelope).await,
            Err(failure) => Err(failure),
        })
    }
}

#[async_trait]
impl Handler for LanHandler {
    async fn call(&self, _: &Hello, request: Request) -> Answer {
        Answer::One(self.respond(request.body).await)
    }
}

/// The handler on the WAN port.
pub(super) struct WanHandler(pub(super) Arc<Inner>);

impl WanHandler {
    async fn respond(&self, peer: &Hello, body: Bytes) -> Result<Bytes, RemoteError> {
        let inner = &self.0;
        let (Envelope { datacenter, call }, bytes) = (decode(&body)?, body.len());
        drop(body);
        if datacenter != inner.datacenter.as_str() || matches!(call, Call::Local(_)) {
            return encode(&Outcome::Err(Failure::NoPath));
        }
        // Load must not make a datacenter look unreachable.
        if matches!(call, Call::Ping(_)) {
            return encode(&inner.serve(call).await);
        }
        // Datacenters that have not joined share one budget.
        let from = if inner.table().others.contains_key(&peer.name) { &peer.name } else { "" };
        let _permit =
            inner.budgets.take(from, Budget::Incoming, bytes, call.token()).map_err(|_| RemoteError::Busy)?;
        let refusal =
            if call.is_write() { RemoteError::Failed(Failure::Busy.to_string()) } else { RemoteError::Busy };
        let response = encode(&inner.serve(call).await)?;
        inner.budgets.charge_response(from, response).map_err(|_| refusal)
    }
}

#[async_trait]
impl Handler for WanHandler {
    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        Answer::One(self.respond(peer, request.body).await)
    }
}

impl Inner {
    /// Serves a local agent's call, or passes it to its datacenter.
    pub(super) fn dispatch(self: &Arc<Self>, envelope: Envelope) -> BoxFuture<'_, Outcome> {
        if envelope.datacenter == self.datacenter.as_str() {
            self.serve(envelope.call)
        } else {
            Box::pin(self.pass_on(envelope))
        }
    }

    async fn pass_on(&self, mut envelope: Envelope) -> Outcome {
        let table = self.table();
        let target = table.others.get(&envelope.datacenter).ok_or(Failure::NoPath)?;
        let token = match &mut envelope.call {
            Call::Api(request) => Some(&mut request.token),
            Call::Lookup(lookup) => Some(&mut lookup.token),
            _ => None,
        };
        if let Some(secret) = token.as_deref() {
            self.catch_up_if_unknown(secret).await?;
        }
        let withheld = token.filter(|token| self.stays_here(token, target)).map(std::mem::take);
        let mut outcome = self.send_over_wan(envelope).await;
        RPC_CROSS_DC.count();
        RPC_CROSS_DC_FAILED.add(outcome.is_err().into());
        if let Ok(Reply::Api(reply)) = &mut outcome {
            if reply.status == FORBIDDEN && withheld.is_some() {
                let (own, other) = (&self.datacenter, &target.name);
                let note =
                    format!(". The request's token is local to {own}, so {other} used the anonymous token");
                reply.body =
                    [reply.body.strip_suffix(b".").unwrap_or(&reply.body), note.as_bytes()].concat().into();
            }
            if table.primary.as_deref() == Some(target.name.as_str()) {
                self.await_replication(reply.acl_index).await;
            }
        }
        outcome
    }

    /// A token that this server does not have may be a new local one, so the server first applies the leader's log.
    async fn catch_up_if_unknown(&self, secret: &Secret) -> Result<(), Failure> {
        let is_unknown = {
            let catalog = self.replica.load();
            // A table that was never modified has index 1.
            catalog.table_index::<AclTokens>() > 1
                && catalog.table::<AclTokens>().with_secret(&secret.hash()).is_none()
        };
        if !is_unknown || ["", Secret::ANONYMOUS].contains(&secret.expose()) {
            return Ok(());
        }
        self.consensus.barrier(ReadMode::Default).await.map(drop).map_err(|error| {
            Failure::Other(format!(
                "cannot check whether the request's token is local to {}: {error}",
                self.datacenter
            ))
        })
    }

    /// Whether a token is invalid in `target`, so that its secret must not be sent there. As in Consul, the request
    /// then runs with the anonymous token.
    fn stays_here(&self, secret: &Secret, target: &Record) -> bool {
        let catalog = self.replica.load();
        catalog.table::<AclTokens>().with_secret(&secret.hash()).is_some_and(|token| {
            token.local
                || target.primary.as_ref() != Some(&self.datacenter)
                    && catalog.table::<AclMachines>().has_token(&token.accessor_id)
        })
    }

    fn serve(self: &Arc<Self>, mut call: Call) -> BoxFuture<'_, Outcome> {
        // This limits the wait that another server has requested.
        call.spend(Duration::ZERO);
        Box::pin(async move {
            match call {
                Call::Ping(record) => self.pong(&record),
                Call::Local(LocalCall::Report) => Ok(Reply::Report(Box::new(self.report()))),
                Call::Local(LocalCall::ReplicationStatus) => {
                    Ok(Reply::ReplicationStatus(self.replication.lock().clone()))
                }
                Call::Local(LocalCall::Join(address)) => {
                    Box::pin(self.join(&address)).await.map(|()| Reply::Bool(true))
                }
                Call::Local(LocalCall::Owns(id)) => {
                    self.consensus.barrier(ReadMode::Default).await.map_err(Failure::other)?;
                    let catalog = self.replica.load();
                    Ok(Reply::Bool(catalog.table::<AclReplication>().is_own(&catalog, &id)))
                }
                call => {
                    self.backend.get().and_then(Weak::upgrade).ok_or(Failure::Unreachable)?.serve(call).await
                }
            }
        })
    }
}
