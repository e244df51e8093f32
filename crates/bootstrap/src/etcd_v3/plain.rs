//! Access to keys other than claims through the v3 API. All keys with a TTL share one lease.

use anyhow::Result;
use etcd_client::{Client, PutOptions};

use super::EtcdV3;
use crate::ClaimStore as _;
use crate::keys::Pair;

impl EtcdV3 {
    /// All keys that begin with `below`.
    pub(crate) async fn read_plain(&self, below: &str) -> Result<Vec<Pair>> {
        self.pairs("read the keys", below).await
    }

    /// Writes a key.
    pub(crate) async fn put_plain(&self, key: &str, value: &str, lives: bool) -> Result<()> {
        let lease = if lives { Some(self.lease().await?) } else { None };
        let put = |mut client: Client| {
            let (key, value) = (key.to_owned(), value.to_owned());
            let options = lease.map(|lease| PutOptions::new().with_lease(lease));
            async move { client.put(key, value, options).await }
        };
        self.call("write a key", put).await.map(drop)
    }

    /// Removes a key, if it exists.
    pub(crate) async fn delete_plain(&self, key: &str) -> Result<()> {
        let delete = |mut client: Client| {
            let key = key.to_owned();
            async move { client.delete(key, None).await }
        };
        self.call("remove a key", delete).await.map(drop)
    }

    /// Renews the lease of all keys that were written with one.
    pub(crate) async fn renew_plain(&self) -> Result<()> {
        self.renew().await.map(|_| ())
    }
}
