//! Sends a call from any agent to a local server, which serves it or passes it to the other datacenter.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, LocalCall, Outcome, Reply};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::tables::acl::RowId;
use corediscover_raft::rpc::{self, Channel, RpcError};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::budget::{Budget, Permit};
use super::envelope::Envelope;
use super::{Inner, WanFederation};
use crate::membership::server_addresses;

/// Added to the timeout of a relayed call, so that the server's own error arrives first.
const RELAY_MARGIN: Duration = Duration::from_secs(10);

/// The connections to local servers. Each datacenter has its own, so that it cannot delay any other request.
#[derive(Default)]
pub(super) struct Channels {
    cluster: Option<ClusterId>,
    open: BTreeMap<(SocketAddr, String), Arc<Channel>>,
}

impl WanFederation {
    /// Sends a call to a server of `datacenter`.
    pub(crate) fn call<'a>(&'a self, datacenter: &str, call: Call) -> BoxFuture<'a, Outcome> {
        let envelope = Envelope { datacenter: datacenter.to_owned(), call };
        Box::pin(async move { self.0.route(envelope).await })
    }

    pub(super) async fn call_local(&self, call: LocalCall) -> Outcome {
        self.call(self.0.datacenter.as_str(), Call::Local(call)).await
    }

    /// Whether an ACL row belongs to this datacenter rather than to the primary.
    pub(crate) async fn owns(&self, id: RowId) -> Result<bool, Failure> {
        Ok(self.call_local(LocalCall::Owns(id)).await? == Reply::Bool(true))
    }
}

impl Inner {
    /// Tries each local server, because another one may reach a datacenter that the first does not.
    async fn route(self: &Arc<Self>, mut envelope: Envelope) -> Outcome {
        if envelope.datacenter != self.datacenter.as_str()
            && !self.table().others.contains_key(&envelope.datacenter)
        {
            return Err(Failure::NoPath);
        }
        let _permit = self.permit_for(&envelope)?;
        let mut failure = Failure::NoLocalServer;
        let this = self.roles.is_whole_server().then_some(None);
        for server in this.into_iter().chain(self.local_servers().into_iter().map(Some)) {
            let begin = Instant::now();
            let sent = match server {
                None => Ok(self.dispatch(envelope.clone()).await),
                Some(address) => self.send_to_local(address, &envelope).await,
            };
            match sent.map_err(|error| envelope.failure(&error)) {
                Ok(Err(error @ (Failure::Unreachable | Failure::NoPath | Failure::Busy))) => failure = error,
                Ok(outcome) => return outcome,
                Err(Some(error)) => return Err(error),
                Err(None) => {}
            }
            envelope.call.spend(begin.elapsed());
        }
        Err(failure)
    }

    pub(super) fn permit_for(&self, envelope: &Envelope) -> Result<Permit, Failure> {
        let budget = match &envelope.call {
            Call::Acls { .. } => Budget::Replication,
            call if call.wait().is_zero() => Budget::Outgoing,
            Call::Lookup(_) => Budget::Names,
            _ => Budget::Blocking,
        };
        // Agents usually share one token for DNS, and they poll the names that do not fit.
        let token = envelope.call.token().filter(|_| budget != Budget::Names);
        self.budgets.take(&envelope.datacenter, budget, envelope.call.body_bytes(), token)
    }

    /// The other live servers. Each agent starts at its own position, which spreads the load.
    fn local_servers(&self) -> Vec<SocketAddr> {
        let mut servers = server_addresses(&self.members.borrow(), &self.node);
        let first = (crc32fast::hash(self.node.as_bytes()) as usize).checked_rem(servers.len());
        servers.rotate_left(first.unwrap_or(0));
        servers
    }

    pub(super) fn send_to_local<'a>(
        &'a self,
        address: SocketAddr,
        envelope: &'a Envelope,
    ) -> BoxFuture<'a, Result<Outcome, RpcError>> {
        Box::pin(async move {
            let connection = self.channel(address, &envelope.datacenter).connection().await?;
            let mut members = self.members.clone();
            // A dead machine does not close its connections.
            let has_failed =
                members.wait_for(|members| !server_addresses(members, &self.node).contains(&address));
            tokio::select! {
                biased;
                sent = envelope.send(&connection, envelope.call.timeout() + RELAY_MARGIN) => sent,
                _ = has_failed => {
                    connection.close();
                    Err(RpcError::Lost("the local server has failed".to_owned()))
                }
            }
        })
    }

    fn channel(&self, address: SocketAddr, datacenter: &str) -> Arc<Channel> {
        let (cluster, servers) = (self.replica.load().cluster().cloned(), self.local_servers());
        let mut channels = self.channels.lock();
        let is_same_cluster = std::mem::replace(&mut channels.cluster, cluster.clone()) == cluster;
        channels.open.retain(|(address, _), _| is_same_cluster && servers.contains(address));
        let new = || {
            let identity = rpc::Identity::on(self.lan.clone(), 0, &self.node, cluster);
            Arc::new(Channel::new(address, None, identity, self.spawner.clone()))
        };
        channels.open.entry((address, datacenter.to_owned())).or_insert_with(new).clone()
    }
}
