//! Generic access to etcd keys for the registrator, unrelated to cluster bootstrap.

use anyhow::Result;
use parking_lot::Mutex;

use super::etcd::{Etcd, choose};
use super::version::Space;

/// Reads and writes keys through whichever API this etcd serves.
pub struct PlainKeys {
    etcd: Etcd,
    /// Whether written keys expire after the connection's TTL.
    lives: bool,
    space: Mutex<Option<Space>>,
}

impl PlainKeys {
    /// Wraps a connection. The connection's prefix is ignored.
    pub fn new(etcd: Etcd, lives: bool) -> Self {
        Self { etcd, lives, space: Mutex::new(None) }
    }

    /// Detects which API this etcd serves, and caches the result.
    ///
    /// # Errors
    /// If no endpoint responds, or the requested API is not served.
    pub async fn space(&self) -> Result<Space> {
        let known = *self.space.lock();
        if let Some(space) = known {
            return Ok(space);
        }
        self.etcd.endpoints.find().await;
        let version = self.etcd.http.version().await?;
        let space = choose(self.etcd.api, version.as_ref())?.space;
        *self.space.lock() = Some(space);
        Ok(space)
    }

    /// The keys that begin with `below`, and their values. `below` ends with a slash.
    ///
    /// # Errors
    /// If etcd does not respond or rejects the request.
    pub async fn below(&self, below: &str) -> Result<Vec<(String, String)>> {
        let pairs = match self.space().await? {
            Space::V2 => self.etcd.v2.read_plain(below).await?,
            Space::V3 => self.etcd.v3.read_plain(below).await?,
        };
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Ok(pairs.into_iter().map(|pair| (pair.key, text(pair.value))).collect())
    }

    /// Writes a key.
    ///
    /// # Errors
    /// If etcd does not respond or rejects the request.
    pub async fn put(&self, key: &str, value: &str) -> Result<()> {
        match self.space().await? {
            Space::V2 => self.etcd.v2.put_plain(key, value, self.lives).await,
            Space::V3 => self.etcd.v3.put_plain(key, value, self.lives).await,
        }
    }

    /// Removes a key, if it exists.
    ///
    /// # Errors
    /// If etcd does not respond or rejects the request.
    pub async fn delete(&self, key: &str) -> Result<()> {
        match self.space().await? {
            Space::V2 => self.etcd.v2.delete_plain(key).await,
            Space::V3 => self.etcd.v3.delete_plain(key).await,
        }
    }

    /// Resets the TTL of keys that were written through this connection. Keys that have since expired or
    /// changed are left alone.
    ///
    /// # Errors
    /// If etcd does not respond or rejects the request.
    pub async fn renew(&self, pairs: &[(String, String)]) -> Result<()> {
        match self.space().await? {
            Space::V2 => {
                for (key, value) in pairs {
                    self.etcd.v2.renew_plain(key, value).await?;
                }
                Ok(())
            }
            Space::V3 => self.etcd.v3.renew_plain().await,
        }
    }
}
