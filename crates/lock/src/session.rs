//! The session behind a lock. The lock stays held as long as the session is renewed.

use std::time::Duration;

use anyhow::anyhow;
use corediscover_client::ClientError;
use corediscover_host::handler::GRACE;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::keys::Keys;

/// Minimum time for which the servers keep a session without renewal, as in Consul.
const TTL: Duration = Duration::from_secs(15);
/// Interval between renewals.
const RENEW_EVERY: Duration = Duration::from_secs(3);
/// Delay after a failed renewal.
const RETRY: Duration = Duration::from_millis(500);

pub struct Session<'a> {
    pub id: String,
    keys: &'a Keys<'a>,
    created: Instant,
    /// How long the command may keep running after the last successful renewal.
    safe: Duration,
}

impl<'a> Session<'a> {
    /// Creates a session.
    ///
    /// After a lock's session ends, the lock delay gives the command time to exit or be killed. A semaphore
    /// slot is freed immediately, so the command must have exited by then. A semaphore's session therefore
    /// ends only by TTL, and not when the node is marked as failed, since the node may merely be partitioned.
    pub async fn create(keys: &'a Keys<'a>, name: &str, among_several: bool) -> Result<Self, ClientError> {
        let created = Instant::now();
        let seconds = |time: Duration| format!("{}s", time.as_secs());
        let mut wanted = json!({ "Name": name, "TTL": seconds(TTL) });
        if among_several {
            // A semaphore's contender key is useless without its session.
            wanted["Behavior"] = "delete".into();
            wanted["LockDelay"] = "0s".into();
            wanted["NodeChecks"] = json!([]);
        } else {
            wanted["LockDelay"] = seconds(TTL + GRACE).into();
        }
        if let Some(node) = remote_node(keys).await? {
            // That node's health is unrelated to this machine, so only the TTL ends the session.
            (wanted["Node"], wanted["NodeChecks"]) = (node, json!([]));
        }
        let id = keys.client.session_create(&wanted, &keys.query).await?;
        let safe = if among_several { TTL.saturating_sub(GRACE) } else { TTL };
        Ok(Self { id, keys, created, safe })
    }

    /// Renews the session until it has ended, or is about to expire because no server responds. Returns the
    /// reason.
    pub async fn keep(&self) -> anyhow::Error {
        let mut renewed = self.created;
        loop {
            sleep(RENEW_EVERY).await;
            let last_moment = renewed + self.safe;
            loop {
                // Measure from the request, because the servers restart the TTL before the response arrives.
                let sent_at = Instant::now();
                let renewing = self.keys.client.session_renew(&self.id, &self.keys.query);
                match timeout_at(last_moment, renewing).await {
                    Ok(Ok(true)) => {
                        renewed = sent_at;
                        break;
                    }
                    Ok(Ok(false)) => return anyhow!("the session {} has ended", self.id),
                    Ok(Err(error)) if Instant::now() + RETRY >= last_moment => {
                        return anyhow::Error::new(error).context("the session could not be renewed in time");
                    }
                    Ok(Err(_)) => sleep(RETRY).await,
                    Err(_) => return anyhow!("the session could not be renewed in time"),
                }
            }
        }
    }

    /// Destroys the session. If the request fails, the session expires through its TTL.
    pub async fn destroy(&self) {
        let destroying = self.keys.client.session_destroy(&self.id, &self.keys.query);
        if let Ok(Err(error)) = timeout(GRACE, destroying).await {
            tracing::debug!("cannot destroy session {}, leaving it to expire: {error}", self.id);
        }
    }
}

/// A server of the requested datacenter, unless that is the local one. A session needs a node there.
async fn remote_node(keys: &Keys<'_>) -> Result<Option<serde_json::Value>, ClientError> {
    let Some((_, datacenter)) = keys.query.iter().find(|(name, _)| *name == "dc") else { return Ok(None) };
    if !keys.client.other_datacenters().await.iter().any(|other| other == datacenter) {
        return Ok(None);
    }
    let query = [("dc", *datacenter), ("passing", "")];
    let servers: serde_json::Value = keys.client.get_json("/v1/health/service/consul", &query).await?;
    Ok(servers.pointer("/0/Node/Node").cloned())
}
