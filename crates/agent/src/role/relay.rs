//! Passes calls for other datacenters from the RPC port to federation.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use corediscover_agent_core::codec::RemoteError;
use corediscover_raft::rpc::{Answer, Handler, Hello, Request};

/// The RPC port opens before federation starts, so the real handler is attached later.
#[derive(Clone, Default)]
pub(crate) struct Relay(Arc<OnceLock<Box<dyn Handler>>>);

impl Relay {
    pub(crate) fn attach(&self, handler: Box<dyn Handler>) {
        self.0.get_or_init(|| handler);
    }

    /// The error for a call that arrives before this server can relay it.
    pub(crate) fn unavailable() -> RemoteError {
        RemoteError::Unavailable("the server is starting".to_owned())
    }
}

#[async_trait]
impl Handler for Relay {
    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        match self.0.get() {
            Some(handler) => handler.call(peer, request).await,
            None => Answer::One(Err(Self::unavailable())),
        }
    }
}
