//! Fetches the leader's server report from a server of any cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::{Order, OrderReply};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::names::ClusterId;
use corediscover_catalog::sync::servers::Report;
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc::messages::OrderAnswer;
use corediscover_raft::rpc::{Connection, Identity, Method};

/// Timeout of the request.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the id of the cluster that the server at `address` belongs to, and its leader's report. `requester` is
/// an identity that belongs to no cluster.
pub(crate) async fn fetch(
    address: SocketAddr,
    requester: &Identity,
    spawner: &Spawner,
) -> anyhow::Result<(ClusterId, Report)> {
    let connection = Connection::open(address, requester, spawner).await?;
    let cluster = connection.peer().cluster.clone();
    let response = connection.call(Method::Order, Order::Report.encode()?, RESPONSE_TIMEOUT).await;
    connection.close();
    match OrderAnswer::decode(&response?)? {
        Ok(OrderReply::Report(report)) => {
            Ok((cluster.context("the server has not joined a cluster yet")?, *report))
        }
        Ok(_) => anyhow::bail!("the server's response is not a report"),
        Err(error) => anyhow::bail!("the server did not return a report: {error}"),
    }
}
