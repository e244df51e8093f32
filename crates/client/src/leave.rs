//! The requests that make an agent leave its cluster.

use std::time::Duration;

use super::{Bytes, Client, ClientError, Method};

/// Timeout for these requests. A leaving server first waits for another machine to replace it.
const LEAVE_TIME_MAX: Duration = Duration::from_mins(2);

impl Client {
    /// `PUT /v1/agent/leave`: returns when the agent has left its cluster.
    ///
    /// # Errors
    /// Same as [`Client::leave_with`].
    pub async fn leave(&self) -> Result<(), ClientError> {
        self.leave_with(false).await.map(drop)
    }

    /// Like [`Client::leave`], but returns the agent's warning if the cluster has lost a server.
    ///
    /// # Errors
    /// Same as [`Client::register_service`]. Without `force`, a server that the cluster cannot spare responds with
    /// status 409.
    pub async fn leave_with(&self, force: bool) -> Result<Option<String>, ClientError> {
        let query: &[_] = if force { &[("force", "true")] } else { &[] };
        let reply =
            self.request_within(Method::PUT, "/v1/agent/leave", query, Bytes::new(), LEAVE_TIME_MAX).await?;
        Ok(Some(reply.accepted()?.text()).filter(|warning| !warning.is_empty()))
    }

    /// `PUT /v1/agent/leave/prepare`: replaces the agent if it is a server, and checks that it could leave.
    ///
    /// # Errors
    /// Same as [`Client::leave_with`].
    pub async fn prepare_leave(&self) -> Result<(), ClientError> {
        let reply = self
            .request_within(Method::PUT, "/v1/agent/leave/prepare", &[], Bytes::new(), LEAVE_TIME_MAX)
            .await?;
        reply.accepted().map(drop)
    }
}
