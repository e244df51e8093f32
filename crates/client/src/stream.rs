//! An answer without an end, such as the log of an agent.

use bytes::Bytes;
use reqwest::header::AUTHORIZATION;

use super::{Address, Client, ClientError, Query};

/// The parts of an answer, as they arrive.
#[derive(Debug)]
pub struct Parts {
    response: reqwest::Response,
    address: Address,
}

impl Parts {
    /// The next part; `None` when the agent has ended the answer. A call that is dropped loses nothing.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] when the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let part = self.response.chunk().await;
        part.map_err(|source| ClientError::Unreachable { address: self.address.clone(), source })
    }
}

impl Client {
    /// Sends `GET path` and returns when the answer begins. It may last for ever.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], or [`ClientError::Status`] for another status than 200.
    pub async fn stream(&self, path: &str, query: Query<'_>) -> Result<Parts, ClientError> {
        let unreachable = |source| ClientError::Unreachable { address: self.address.clone(), source };
        let mut request = self.http.get(format!("{}{path}", self.base)).query(query);
        if let Some(login) = &self.login {
            request = request.header(AUTHORIZATION, login.clone());
        }
        let response = request.send().await.map_err(unreachable)?;
        let code = response.status().as_u16();
        if code == 200 {
            return Ok(Parts { response, address: self.address.clone() });
        }
        let body = response.text().await.map_err(unreachable)?.trim_end().to_owned();
        Err(ClientError::Status { code, body })
    }
}
