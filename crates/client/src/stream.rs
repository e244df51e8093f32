//! Streaming responses, such as an agent's log.

use bytes::Bytes;

use super::{Address, Client, ClientError, Query};

/// The chunks of a streaming response.
#[derive(Debug)]
pub struct Parts {
    pub(super) response: reqwest::Response,
    pub(super) address: Address,
}

impl Parts {
    /// Returns the next chunk, or `None` when the agent ends the response. Cancel safe.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] when the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let part = self.response.chunk().await;
        part.map_err(|source| ClientError::Unreachable { address: self.address.clone(), source })
    }
}

impl Client {
    /// Sends `GET path` and returns once the response headers arrive. The body may never end.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], or [`ClientError::Status`] for a status other than 200.
    pub async fn stream(&self, path: &str, query: Query<'_>) -> Result<Parts, ClientError> {
        let request = |http: &reqwest::Client| http.get(format!("{}{path}", self.base));
        let response = self.send(request, path, query).await?;
        let code = response.status().as_u16();
        if code == 200 {
            return Ok(Parts { response, address: self.address.clone() });
        }
        let body = response.text().await.map_err(|source| self.unreachable(source))?.trim_end().to_owned();
        Err(ClientError::Status { code, body })
    }
}
