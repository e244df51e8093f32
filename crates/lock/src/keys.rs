//! KV access for locks: consistent reads, and retries while the servers are electing a leader.

use std::time::Duration;

use corediscover_catalog::watch::Question;
use corediscover_client::{Client, ClientError};
use serde::Deserialize;
use tokio::time::sleep;

/// Delay between attempts, as in Consul.
const RETRY: Duration = Duration::from_secs(1);

/// A KV client that retries transient failures.
pub struct Keys<'a> {
    pub client: Client,
    /// Query parameters of all requests.
    pub query: Vec<(&'a str, &'a str)>,
    /// Maximum number of retries per request.
    pub retries: u32,
}

/// A KV entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) flags: u64,
    /// The base64-encoded value.
    pub(crate) value: Option<String>,
    /// The session that holds the lock; empty if there is none.
    pub(crate) session: String,
    pub(crate) modify_index: u64,
}

/// The entries read, and the index for the next blocking query.
pub(crate) struct ReadResult {
    pub(crate) entries: Vec<Entry>,
    pub(crate) index: u64,
}

impl Keys<'_> {
    /// Runs a request, retrying connection failures and server errors up to `retries` times.
    pub(crate) async fn with_retries<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut left = self.retries;
        loop {
            match request().await {
                Err(error) if left > 0 && is_transient(&error) => {
                    left -= 1;
                    sleep(RETRY).await;
                }
                other => return other,
            }
        }
    }

    /// Reads the key, or all keys with this prefix if `recurse` is set. A non-zero `index` makes it a
    /// blocking query.
    pub(crate) async fn read(&self, key: &str, recurse: bool, index: u64) -> anyhow::Result<ReadResult> {
        let mut query = self.query.clone();
        query.push(("consistent", ""));
        if recurse {
            query.push(("recurse", ""));
        }
        let change = Question { route: "/v1/kv/*", name: key, query: vec![("index", index.to_string())] };
        let request = || async {
            let reply = if index == 0 {
                self.client.kv_get(key, &query).await?
            } else {
                // Only blocking queries get a timeout of several minutes.
                self.client.watch(&change, &query).await?
            };
            if reply.status == 404 { Ok(reply) } else { reply.accepted() }
        };
        let reply = self.with_retries(request).await?;
        let entries = if reply.status == 404 { Vec::new() } else { serde_json::from_slice(&reply.body)? };
        Ok(ReadResult { entries, index: reply.index().unwrap_or(0) })
    }

    /// Writes a key under a condition such as `("acquire", session)`. Returns whether it was written.
    pub(crate) async fn write(
        &self,
        key: &str,
        value: &str,
        flags: u64,
        condition: (&str, &str),
    ) -> Result<bool, ClientError> {
        let flags = flags.to_string();
        let mut query = self.query.clone();
        query.extend([("flags", flags.as_str()), condition]);
        self.with_retries(|| self.client.kv_put(key, value.to_owned(), &query)).await
    }

    /// Deletes a key if its modify index still matches. Returns whether it was deleted.
    pub(crate) async fn delete(&self, key: &str, modify_index: u64) -> Result<bool, ClientError> {
        let index = modify_index.to_string();
        let mut query = self.query.clone();
        query.push(("cas", &index));
        self.with_retries(|| self.client.kv_delete(key, &query)).await
    }
}

/// Whether the request may succeed on retry: the agent was unreachable or returned a 5xx status.
fn is_transient(error: &ClientError) -> bool {
    error.is_unreachable() || error.code().is_some_and(|code| code >= 500)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::secret::Secret;
    use corediscover_client::{Address, Client};
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::Keys;

    #[tokio::test(start_paused = true)]
    async fn non_blocking_read_from_a_hung_agent_times_out_quickly() {
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Address = agent.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(address, Secret::default()).unwrap();
        let keys = Keys { client, query: Vec::new(), retries: 0 };
        let begin = Instant::now();
        assert!(keys.read("a/", true, 0).await.is_err());
        assert!(begin.elapsed() < Duration::from_mins(1), "{:?}", begin.elapsed());
    }
}
