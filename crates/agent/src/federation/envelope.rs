//! Sends a call as [`Method::FederatedRead`] or [`Method::FederatedWrite`].

use std::time::Duration;

use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, Outcome};
use corediscover_raft::rpc::{Connection, Method, RpcError};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// The datacenter that serves the call.
    pub(crate) datacenter: String,
    pub(crate) call: Call,
}

impl Envelope {
    pub(super) async fn send(&self, connection: &Connection, timeout: Duration) -> Result<Outcome, RpcError> {
        let method = if self.call.is_write() { Method::FederatedWrite } else { Method::FederatedRead };
        let response = connection.call(method, encode(self)?, timeout).await?;
        Ok(decode(&response).unwrap_or_else(|error| Err(Failure::other(error))))
    }

    /// The failure for a transport error; `None` if the call may be sent to another server.
    pub(super) fn failure(&self, error: &RpcError) -> Option<Failure> {
        match error {
            RpcError::Remote(RemoteError::Busy) => Some(Failure::Busy),
            _ if error.may_repeat(!self.call.is_write()) => None,
            _ if self.call.is_write() => Some(Failure::Uncertain(error.to_string())),
            _ => Some(Failure::Other(format!("the other datacenter did not respond: {error}"))),
        }
    }
}
