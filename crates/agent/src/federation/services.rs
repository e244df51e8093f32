//! Serves the calls that carry a token. Each is authorized like a request from the network: a missing token is the
//! anonymous one, never this agent's default token.

use std::sync::Arc;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, Outcome, Reply};
use corediscover_agent_core::handle::AgentHandle;
use corediscover_host::tasks::Spawner;
use corediscover_http::InProcessApi;
use futures_util::future::BoxFuture;

use super::{Backend, WanFederation, lookup, primary, replication, trust_domain};
use crate::tasks::leadership::agent_leads;

struct Services {
    agent: AgentHandle,
    api: InProcessApi,
}

/// Lets other datacenters use this agent, and starts the tasks of a secondary datacenter.
pub(crate) fn serve_agent(
    federation: &WanFederation,
    agent: &AgentHandle,
    api: InProcessApi,
    spawner: &Spawner,
) {
    let inner = &federation.0;
    agent.acl.set_primary(Box::new(federation.clone()));
    federation.set_backend(Arc::new(Services { agent: agent.clone(), api }));
    let task = replication::Replicator { inner: inner.clone(), agent: agent.clone() };
    spawner.start_cancellable("ACL replication", task.run(agent_leads(inner.state.clone(), spawner)));
    let task = trust_domain::run(agent.clone(), agent_leads(inner.state.clone(), spawner));
    spawner.start_cancellable("trust domain", task);
}

impl Backend for Services {
    fn serve(&self, call: Call) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let agent = &self.agent;
            agent.acl.await_cluster_policy().await.map_err(Failure::other)?;
            match call {
                Call::Api(request) => Ok(Reply::Api(self.api.serve_forwarded(*request).await)),
                Call::Lookup(request) => Box::pin(lookup::serve(agent, *request)).await,
                Call::Acls { token, known, wait, wants_delta } => {
                    Box::pin(primary::export(agent, token, known, wait, wants_delta)).await
                }
                Call::SignCa(request) => Box::pin(trust_domain::sign(agent, *request)).await,
                Call::WhoIs(request) => primary::resolve(agent, request).await,
                Call::Ping(_) | Call::Local(_) => Err(Failure::NoPath),
            }
        })
    }
}
