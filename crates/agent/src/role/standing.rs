//! Queries the cluster for this server's role. Only the response of a leader with a quorum can demote a server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Order, OrderReply};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_catalog::sync::servers::MembershipStatus;
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc::messages::OrderAnswer;
use corediscover_raft::rpc::{Channel, Identity, Method};
use parking_lot::Mutex;

/// Timeout per server. The leader contacts a majority before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries servers and keeps the connections to them open.
pub(super) struct StandingClient {
    identity: Arc<Identity>,
    spawner: Spawner,
    channels: Mutex<BTreeMap<SocketAddr, Arc<Channel>>>,
}

impl StandingClient {
    pub(super) fn new(identity: Arc<Identity>, spawner: Spawner) -> Self {
        Self { identity, spawner, channels: Mutex::default() }
    }

    /// Returns the response of whichever of `servers` is the leader, or `None` if none of them leads with a
    /// majority.
    pub(super) async fn fetch(
        &self,
        servers: &[SocketAddr],
        id: u64,
        nomination: Option<u64>,
    ) -> Option<MembershipStatus> {
        self.channels.lock().retain(|address, _| servers.contains(address));
        let request = Order::Standing { id, nomination }.encode().ok()?;
        for address in servers {
            let channel = self.channel(*address);
            match channel.call(Method::OrderHere, request.clone(), RESPONSE_TIMEOUT).await {
                Ok(body) => match OrderAnswer::decode(&body) {
                    Ok(Ok(OrderReply::Standing(standing))) => return Some(standing),
                    Ok(Ok(_)) => {
                        tracing::debug!(%address, "unexpected response to a query for this server's role");
                    }
                    Ok(Err(error)) => {
                        tracing::debug!(%address, %error, "a server cannot report this server's role");
                    }
                    Err(error) => {
                        tracing::warn!(%address, %error, "invalid response to a query for this server's role");
                    }
                },
                Err(error) => {
                    tracing::debug!(%address, %error, "no response to a query for this server's role");
                }
            }
        }
        None
    }

    fn channel(&self, address: SocketAddr) -> Arc<Channel> {
        let make = || Arc::new(Channel::new(address, None, self.identity.clone(), self.spawner.clone()));
        self.channels.lock().entry(address).or_insert_with(make).clone()
    }
}
