//! Access to keys other than claims through the v2 API.

use anyhow::{Context as _, Result};
use corediscover_host::hint::WithHint as _;
use reqwest::Method;

use super::{Condition, EtcdV2, http, response};
use crate::keys::Pair;

/// Maximum size of a listing in bytes, enough for about 300,000 services. The v2 API cannot read in pages.
const LISTING_BYTES_MAX: usize = 64 << 20;

impl EtcdV2 {
    /// Reads all keys below the directory `dir`.
    pub(crate) async fn read_plain(&self, dir: &str) -> Result<Vec<Pair>> {
        let dir = dir.trim_end_matches('/');
        let path = format!("{}?recursive=true&quorum=true", http::path_of(dir));
        let what = "cannot read the keys";
        let reply =
            self.http.request_with_limit(Method::GET, &path, &[], LISTING_BYTES_MAX).await.context(what)?;
        let tree = response::tree_of(dir, reply.status, &reply.body).context(what)?;
        let tree = tree.with_context(|| format!("etcd at {} does not serve the v2 API", self.endpoints));
        Ok(tree.hint("use --etcd-api v3")?.pairs)
    }

    /// Writes a key.
    pub(crate) async fn put_plain(&self, key: &str, value: &str, lives: bool) -> Result<()> {
        self.put(key, value, lives, Condition::Always).await.map(|_| ())
    }

    /// Removes a key, if it exists.
    pub(crate) async fn delete_plain(&self, key: &str) -> Result<()> {
        self.write(Method::DELETE, key, &[]).await.map(|_| ())
    }

    /// Resets a key's TTL if the key still has this value.
    pub(crate) async fn renew_plain(&self, key: &str, value: &str) -> Result<()> {
        self.refresh(key, value).await.map(|_| ())
    }
}
