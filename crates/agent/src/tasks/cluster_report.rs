//! Fetches the leader's server report from a server of any cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::tasks::Spawner;
use corediscover_model::names::ClusterId;
use corediscover_model::sync::servers::Report;

use crate::handle::{Order, OrderReply};
use crate::rpc::messages::OrderAnswer;
use crate::rpc::{Connection, Identity, Method, decode, encode};

/// Timeout of the request.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Returns the id of the cluster that the server at `address` belongs to, and its leader's report. `asker` is
/// an identity that belongs to no cluster.
pub(crate) async fn ask(
    address: SocketAddr,
    asker: &Identity,
    spawner: &Spawner,
) -> anyhow::Result<(ClusterId, Report)> {
    let connection = Connection::open(address, asker, spawner).await?;
    let cluster = connection.peer().cluster.clone();
    let answer = connection.call(Method::Order, encode(&Order::Report)?, ANSWER_WAIT).await;
    connection.close();
    match decode::<OrderAnswer>(&answer?)? {
        Ok(OrderReply::Report(report)) => {
            Ok((cluster.context("the server has not joined a cluster yet")?, *report))
        }
        Ok(_) => anyhow::bail!("the server's response is not a report"),
        Err(error) => anyhow::bail!("the server did not return a report: {error}"),
    }
}
