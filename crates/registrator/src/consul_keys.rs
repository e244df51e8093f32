//! Stores services as entries in Consul's KV store.

use std::net::IpAddr;

use anyhow::Context as _;
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_client::Client;
use corediscover_host::interfaces;
use serde::Deserialize;

use super::consul::agent_address;
use super::keys::KeyStore;

/// The KV store of an agent's cluster. The agent may be on another machine.
pub struct ConsulKeys {
    client: Client,
}

impl ConsulKeys {
    pub fn new(client: Client) -> Self {
        Self { client }
    }
}

/// An element of the response to `GET /v1/kv/PREFIX?recurse`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    /// The base64-encoded value; `null` if it is empty.
    value: Option<String>,
}

#[async_trait]
impl KeyStore for ConsulKeys {
    async fn ping(&self) -> anyhow::Result<String> {
        let leader = self.client.status_leader().await?;
        Ok(format!("consulkv: current leader  {}", leader.unwrap_or_default()))
    }

    fn token_replacements(&self) -> u64 {
        self.client.token_replacements()
    }

    async fn machine_address(&self) -> anyhow::Result<Option<String>> {
        let address = agent_address(&self.client).await?;
        let own = interfaces::addresses()?;
        let is_ours =
            |address: &IpAddr| self.client.address().is_here() || own.iter().any(|(_, one)| one == address);
        Ok(address.filter(is_ours).map(|address| address.to_string()))
    }

    async fn below(&self, root: &str) -> anyhow::Result<Vec<(String, String)>> {
        let reply = self.client.kv_get(root, &[("recurse", "")]).await?;
        if reply.status == 404 {
            return Ok(Vec::new());
        }
        let reply = reply.accepted()?;
        let pairs: Vec<Pair> =
            serde_json::from_slice(&reply.body).context("cannot parse the agent's list of KV entries")?;
        let text = |value: Option<String>| {
            let bytes = STANDARD.decode(value.unwrap_or_default()).unwrap_or_default();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        Ok(pairs.into_iter().map(|pair| (pair.key, text(pair.value))).collect())
    }

    async fn put(&self, key: &str, value: &str) -> anyhow::Result<()> {
        let is_written = self.client.kv_put(key, value.to_owned(), &[]).await?;
        anyhow::ensure!(is_written, "the agent did not write {key}");
        Ok(())
    }

    async fn delete(&self, key: &str) -> anyhow::Result<()> {
        self.client.kv_delete(key, &[]).await?;
        Ok(())
    }
}
