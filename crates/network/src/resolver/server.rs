//! Serves the queries that arrive through one bridge.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::dns::{Answer, Rcode};
use corediscover_catalog::network::RESOLVER;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ipnet::Ipv4Net;
use tokio::net::UdpSocket;
use tokio::sync::{RwLock, watch};
use tokio::time::timeout;

use super::askers::Askers;
use super::sockets::PORT;
use crate::directory::Listing;
use crate::model::plan::Network;
use crate::model::queries::Query;

/// The limits on unanswered queries. Further ones are dropped, so one container cannot take all sockets.
const PENDING_PER_CONTAINER_MAX: usize = 256;
const PENDING_PER_NETWORK_MAX: usize = 1024;
const MESSAGE_BYTES_MAX: usize = 4096;
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a restart waits for the queries that are being answered.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that the servers of all bridges have in common.
pub(super) struct Shared {
    pub(super) askers: Askers,
    listings: watch::Receiver<Arc<Listing>>,
    /// Each query holds this lock for reading until it is answered.
    activity: RwLock<()>,
    is_finishing: watch::Sender<bool>,
}

impl Shared {
    pub(super) fn new(askers: Askers, listings: watch::Receiver<Arc<Listing>>) -> Self {
        Self { askers, listings, activity: RwLock::default(), is_finishing: watch::Sender::new(false) }
    }

    /// Leaves further queries in the sockets, and waits for the responses to the others.
    pub(super) async fn finish(&self) {
        self.is_finishing.send_replace(true);
        drop(timeout(FINISH_TIMEOUT, self.activity.write()).await);
    }
}

pub(super) struct Server {
    pub(super) shared: Arc<Shared>,
    pub(super) socket: Arc<UdpSocket>,
    pub(super) network: Network,
    pub(super) range: Ipv4Net,
}

impl Server {
    /// Never returns.
    pub(super) async fn run(self) {
        let (mut pending, mut counts) = (FuturesUnordered::new(), BTreeMap::<Ipv4Addr, usize>::new());
        let (mut buffer, mut is_finishing) = ([0; MESSAGE_BYTES_MAX], self.shared.is_finishing.subscribe());
        loop {
            let accepts = !*is_finishing.borrow_and_update();
            tokio::select! {
                _ = is_finishing.changed() => {}
                Some(source) = pending.next() => *counts.entry(source).or_default() -= 1,
                received = self.socket.recv_from(&mut buffer), if accepts => {
                    let Ok((length, SocketAddr::V4(client))) = received else { continue };
                    // The firewall guarantees that a source in the block is on this bridge.
                    if !self.network.block.contains(client.ip()) || pending.len() >= PENDING_PER_NETWORK_MAX {
                        continue;
                    }
                    let count = counts.entry(*client.ip()).or_default();
                    if *count < PENDING_PER_CONTAINER_MAX {
                        *count += 1;
                        pending.push(self.serve(buffer[..length].to_vec(), *client.ip(), client.into()));
                    }
                }
            }
        }
    }

    /// Returns `source` when the query has been answered.
    async fn serve(&self, message: Vec<u8>, source: Ipv4Addr, client: SocketAddr) -> Ipv4Addr {
        let _active = self.shared.activity.try_read();
        if let Some(response) = self.respond(&message, source).await
            && let Err(error) = self.socket.send_to(&response, client).await
        {
            tracing::debug!(%error, %client, "cannot send a DNS response");
        }
        source
    }

    async fn respond(&self, message: &[u8], source: Ipv4Addr) -> Option<Vec<u8>> {
        let (query, listing) = (Query::parse(message), self.shared.listings.borrow().clone());
        if let Some(query) = query.as_ref().filter(|query| query.needs_asker(&listing.names, self.range)) {
            let mut asker = match self.shared.askers.find(&self.network.name, source).await {
                Ok(asker) => asker,
                Err(error) => {
                    tracing::debug!(%source, "cannot inspect the container that has sent a query: {error:#}");
                    // A guess could lead to another application. Without a response, the client asks again.
                    let listed = listing.directory.asker(&self.network.name, source);
                    listed.registration.is_some().then_some(listed)?
                }
            };
            // A Docker network of this machine alone can have the name of one of the cluster's.
            asker.addresses.retain(|_, address| self.range.contains(&*address));
            if let Some(answer) = query.answer(&listing.names, &asker) {
                return Some(query.encode(&answer));
            }
        }
        // A container with any other network sends its queries through that one. Forwarding would be a way out.
        if self.network.is_internal() {
            return query.map(|query| query.encode(&Answer::empty(Rcode::NxDomain)));
        }
        match timeout(UPSTREAM_TIMEOUT, forward(message)).await.context("no response").flatten() {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::debug!("cannot forward a DNS query: {error:#}");
                query.map(|query| query.encode(&Answer::empty(Rcode::ServFail)))
            }
        }
    }
}

/// Asks systemd-resolved, which gets the packets that come through no bridge. Each query has its own socket, so that its
/// source port is unpredictable.
async fn forward(message: &[u8]) -> anyhow::Result<Vec<u8>> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect((RESOLVER, PORT)).await?;
    socket.send(message).await?;
    loop {
        let mut response = Vec::with_capacity(MESSAGE_BYTES_MAX);
        socket.recv_buf(&mut response).await?;
        // The first two bytes are the id.
        if response.get(..2) == message.get(..2) {
            return Ok(response);
        }
    }
}
