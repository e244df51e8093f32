//! Finds the cluster of other machines, for a machine that has not started its agent yet.

use std::time::Duration;

use corediscover_agent_core::codec::decode;
use corediscover_agent_core::handle::ConsensusStatus;
use corediscover_agent_core::join_address::rpc_address;
use corediscover_base::names::ClusterId;
use corediscover_host::tasks::Tasks;

use super::{Connection, Hello, Identity, Method, RpcError};

/// Timeout for the status request with which [`probe`] checks a machine's cluster.
const PROBE_WAIT: Duration = Duration::from_secs(2);
const PROBE_NAME: &str = "probe";

impl Hello {
    /// Whether the sender runs [`probe`].
    pub(super) fn is_probe(&self) -> bool {
        self.node == 0 && self.cluster.is_none() && self.name == PROBE_NAME
    }
}

/// Queries the machines at `addresses` (with or without RPC port) for their cluster. Returns `None` if no
/// responding machine is in a cluster that has committed an entry.
///
/// # Errors
/// If an address is invalid.
pub async fn probe(addresses: &[String], port: u16) -> anyhow::Result<Option<ClusterId>> {
    let tasks = Tasks::default();
    let requester = Identity::new(0, PROBE_NAME, None);
    for text in addresses {
        let address = rpc_address(text, port)?;
        let connection = match Connection::open(address, &requester, &tasks.spawner()).await {
            Ok(connection) => connection,
            Err(RpcError::Unproven { needed, cluster: Some(cluster), .. }) => {
                tracing::info!(%address, %cluster, "a known machine is in a cluster, but rejected this machine: {needed}");
                return Ok(Some(cluster));
            }
            // The cluster may not have committed an entry, but bootstrapping a second one is the greater risk.
            Err(RpcError::Outdated { cluster: Some(cluster), .. }) => return Ok(Some(cluster)),
            Err(error) => {
                tracing::debug!(%address, %error, "a known machine does not respond");
                continue;
            }
        };
        let cluster = connection.peer().cluster.clone();
        let status = connection.call(Method::Status, bytes::Bytes::new(), PROBE_WAIT).await;
        let committed = status
            .ok()
            .and_then(|body| decode::<ConsensusStatus>(&body).ok())
            .is_some_and(|status| status.commit_index > 0);
        connection.close();
        if cluster.is_some() && committed {
            return Ok(cluster);
        }
    }
    Ok(None)
}
