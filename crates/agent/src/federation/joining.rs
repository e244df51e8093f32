//! Adds and removes datacenters.
//!
//! A record is stored only if it arrives on a connection that this server has opened, because only there does the
//! certificate prove the datacenter. An address from any other source is merely contacted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, LocalCall, Outcome, Pong, Reply};
use corediscover_agent_core::handle::ReadMode;
use corediscover_agent_core::join_address;
use corediscover_catalog::federation::PORT;
use corediscover_catalog::state::tables::datacenters::{DatacentersCommand, Mode, Record};
use corediscover_host::hint::causes;
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc::{Connection, RpcError};
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::envelope::Envelope;
use super::links::{Link, PING_INTERVAL, PING_TIMEOUT};
use super::{Inner, ServerName, WanFederation};

/// Maximum number of addresses that are being contacted.
const CONTACTS_MAX: usize = 1024;
/// How long an address is contacted after another server has last named it.
const SUGGESTION_LIFETIME: Duration = Duration::from_secs(45);
/// How long `join -wan` waits for this server to open its port and to publish its address.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_POLL_INTERVAL: Duration = Duration::from_millis(32);
pub(super) const CHECK_THE_PORT: &str = "make sure that a server is running there, allow TCP to the WAN port (8302) in both \
    directions, check advertise_addr_wan, and run `corediscover operator federation enable` in the other \
    datacenter if its port is closed";

/// An address that has not led to a datacenter yet.
#[derive(Default)]
pub(super) struct Contact {
    /// The datacenter that another server has reported there, and the time of the last report. `None` for a configured address.
    pub(super) suggested: Option<(String, Instant)>,
    pub(super) failure: Option<Failure>,
}

fn connection_failure(error: RpcError) -> Failure {
    let (cause, fix) = match error {
        RpcError::Unproven { .. } => (
            "the two datacenters have no key in common".to_owned(),
            "run `corediscover keyring --print` in one datacenter, and `corediscover keyring --install @FILE` with that key in the other",
        ),
        RpcError::Untrusted(_) => (
            error.to_string(),
            "sign the certificates of both datacenters with one CA, with `corediscover tls cert create --server --dc NAME`",
        ),
        RpcError::Refused(cause) => (
            cause,
            "use the WAN port (8302) of a corediscover server, and check serf_wan_allowed_cidrs there",
        ),
        RpcError::Outdated { .. } => (error.to_string(), "upgrade the servers of that datacenter"),
        RpcError::Unreachable(cause) => (cause, CHECK_THE_PORT),
        _ => (error.to_string(), CHECK_THE_PORT),
    };
    Failure::Refused(cause, fix.to_owned())
}

impl WanFederation {
    /// Enables federation, and joins the datacenter of the server at `address`.
    pub(crate) async fn join(&self, address: &str) -> Result<(), Failure> {
        self.set_enabled(true).await?;
        self.call_local(LocalCall::Join(address.to_owned())).await?;
        self.0.catch_up().await
    }

    /// Makes the servers open the WAN port, or close it and remove all other datacenters.
    pub(crate) async fn set_enabled(&self, is_enabled: bool) -> Result<(), Failure> {
        let inner = &self.0;
        let to = if is_enabled { Mode::Enabled } else { Mode::Disabled };
        if is_enabled {
            // A client need not have a server's certificate.
            if inner.roles.is_whole_server() || inner.settings.port.is_none() {
                inner.wan_address()?;
            } else if !inner.lan.encryption.is_configured() {
                return Err(super::server::no_credentials());
            }
        }
        inner.catch_up().await?;
        while inner.table().mode != to {
            let from = inner.table().mode;
            inner.propose(DatacentersCommand::SetMode { from, to }).await.map_err(Failure::other)?;
            inner.catch_up().await?;
        }
        Ok(())
    }

    /// Removes an unreachable datacenter, or one of its servers (`NODE.DATACENTER`). Returns false for an unknown name.
    pub(crate) async fn force_leave(&self, name: &str) -> Result<bool, Failure> {
        let (node, datacenter) =
            name.rsplit_once('.').map_or((None, name), |(node, datacenter)| (Some(node), datacenter));
        if self
            .table()
            .others
            .get(datacenter)
            .is_none_or(|record| node.is_some_and(|node| !record.servers.contains_key(node)))
        {
            return Ok(false);
        }
        if self
            .view()
            .await?
            .datacenters
            .iter()
            .any(|view| view.name == datacenter && view.round_trip_ms.is_some())
        {
            return Err(Failure::Refused(
                format!("{datacenter} is reachable, and maintains its own list of servers"),
                format!(
                    "in {datacenter}, `corediscover operator raft remove-peer` removes a server, and \
                     `corediscover operator federation disable` ends the federation"
                ),
            ));
        }
        let forget =
            DatacentersCommand::Forget { datacenter: datacenter.to_owned(), node: node.map(str::to_owned) };
        self.0.propose(forget).await.map_err(Failure::other)?;
        self.0.catch_up().await.map(|()| true)
    }
}

impl Inner {
    async fn catch_up(&self) -> Result<(), Failure> {
        self.consensus.barrier(ReadMode::Default).await.map(drop).map_err(Failure::other)
    }

    pub(super) fn record(&self) -> Result<Record, Failure> {
        let record =
            Record::of(&self.replica.load(), &self.datacenter).filter(|record| !record.servers.is_empty());
        record.ok_or_else(|| Failure::Other(format!("{} has not published its servers yet", self.datacenter)))
    }

    fn admit(&self, other: &Record) -> Result<(), Failure> {
        self.record()?
            .admit(&self.table(), other)
            .map_err(|refusal| Failure::Refused(refusal.to_string(), refusal.hint()))
    }

    pub(super) fn connect<'a>(
        &'a self,
        address: SocketAddr,
        tasks: &'a Spawner,
    ) -> BoxFuture<'a, Result<Connection, Failure>> {
        Box::pin(async move { Connection::open(address, &self.wan, tasks).await.map_err(connection_failure) })
    }

    /// Exchanges records with a server. Fails if either side refuses the other's cluster.
    pub(super) async fn ping(
        self: &Arc<Self>,
        connection: &Connection,
        limit: Duration,
    ) -> Result<Box<Pong>, Failure> {
        let ping = Envelope {
            datacenter: connection.peer().name.clone(),
            call: Call::Ping(Box::new(self.record()?)),
        };
        let pong = match ping.send(connection, limit).await.map_err(connection_failure)?? {
            Reply::Pong(pong) if pong.record.name.as_str() == ping.datacenter => pong,
            _ => return Err(Failure::unexpected()),
        };
        self.admit(&pong.record)?;
        for (datacenter, address) in &pong.reachable {
            self.suggest(datacenter, *address);
        }
        Ok(pong)
    }

    pub(super) fn pong(self: &Arc<Self>, other: &Record) -> Outcome {
        self.admit(other)?;
        for server in other.servers.values() {
            self.suggest(other.name.as_str(), server.address);
        }
        let reachable = |((datacenter, _), link): (&(String, String), &Link)| match link {
            Link::Up { address, .. } => Some((datacenter.clone(), *address)),
            _ => None,
        };
        let reachable = self.links.borrow().iter().filter_map(reachable).collect();
        Ok(Reply::Pong(Box::new(Pong {
            record: self.record()?,
            has_leader: self.consensus.freshness().known_leader,
            coordinate: self.estimator.lock().coordinate().clone(),
            reachable,
        })))
    }

    pub(super) async fn learn(&self, record: Record) -> Result<(), Failure> {
        let (table, datacenter) = (self.table(), record.name.to_string());
        if record.name != self.datacenter && table.is_news(&record) {
            self.propose(DatacentersCommand::Learn(Box::new(record))).await.map_err(Failure::other)?;
            if !table.others.contains_key(&datacenter) {
                tracing::info!(datacenter, "audit: joined another datacenter");
            }
        }
        Ok(())
    }

    fn has_link_to(&self, datacenter: &str, address: SocketAddr) -> bool {
        self.table()
            .others
            .get(datacenter)
            .is_some_and(|record| record.servers.values().any(|server| server.address == address))
    }

    /// Contacts an address that another server has named, until that works or the address is no longer named.
    fn suggest(self: &Arc<Self>, datacenter: &str, address: SocketAddr) {
        if datacenter == self.datacenter.as_str() || self.has_link_to(datacenter, address) {
            return;
        }
        let Some((_, group)) = self.listening.lock().clone() else { return };
        let (mut contacts, key) = (self.contacts.lock(), format!("{datacenter} at {address}"));
        if contacts.len() >= CONTACTS_MAX
            || contacts
                .entry(key.clone())
                .or_default()
                .suggested
                .replace((datacenter.to_owned(), Instant::now()))
                .is_some()
        {
            return;
        }
        let this = self.clone();
        group.start_short("WAN contact", async move {
            while let Err(failure) = this.contact(address).await {
                this.note_failure(&key, failure);
                sleep(PING_INTERVAL).await;
                let suggested = this.contacts.lock().get(&key).and_then(|contact| contact.suggested.clone());
                if suggested.is_none_or(|(_, time)| time.elapsed() > SUGGESTION_LIFETIME) {
                    break;
                }
            }
            // Without this delay, two servers that cannot store each other's records would connect in a loop.
            sleep(PING_INTERVAL).await;
            this.contacts.lock().remove(&key);
        });
    }

    fn note_failure(&self, key: &str, failure: Failure) {
        let before = self.contacts.lock().entry(key.to_owned()).or_default().failure.replace(failure.clone());
        if before.as_ref() != Some(&failure) {
            let problem = failure.into_problem(false, String::new());
            tracing::warn!(hint = problem.fix, "cannot join {key} over the WAN, retrying: {}", problem.cause);
        }
    }

    /// Stores the record of the server at this address.
    fn contact(self: &Arc<Self>, address: SocketAddr) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let connection = self.connect(address, &self.spawner).await?;
            let record = self.ping(&connection, PING_TIMEOUT).await?.record;
            self.learn(record).await
        })
    }

    /// Contacts all addresses of a host, which may belong to several datacenters. One success is enough.
    async fn contact_host(self: &Arc<Self>, host: &str) -> Result<(), Failure> {
        let port = self.settings.port.filter(|port| *port != 0).unwrap_or(PORT);
        let addresses = join_address::resolve(host, port).await.map_err(|error| {
            Failure::Refused(
                causes(&error),
                "use HOST or HOST:PORT of a server in the other datacenter".to_owned(),
            )
        })?;
        let results = join_all(addresses.into_iter().map(|address| self.contact(address))).await;
        results.into_iter().reduce(Result::or).unwrap_or(Err(Failure::NoPath))
    }

    pub(super) async fn join(self: &Arc<Self>, host: &str) -> Result<(), Failure> {
        self.wan_address()?;
        let deadline = Instant::now() + OPEN_TIMEOUT;
        while self.listening.lock().is_none() || !self.table().servers.contains_key(&self.node) {
            if Instant::now() > deadline {
                let obstacle = self.obstacle.lock().clone();
                return Err(obstacle
                    .map_or(Failure::NoLocalServer, |problem| Failure::Refused(problem.cause, problem.fix)));
            }
            sleep(OPEN_POLL_INTERVAL).await;
        }
        self.contact_host(host).await
    }

    /// Joins a configured address. It is repeated after a success too, because a host name is the only way to find
    /// a datacenter again after both have replaced all their servers during a partition.
    pub(super) async fn retry_join(self: Arc<Self>, host: String) {
        let mut delay = PING_INTERVAL / 4;
        let mut links = self.links.subscribe();
        loop {
            let reachable = count_reachable(&links.borrow());
            match self.join(&host).await {
                Ok(()) => _ = self.contacts.lock().remove(&host),
                Err(failure) => self.note_failure(&host, failure),
            }
            delay = (delay * 3 / 2).min(self.settings.retry_interval.max(PING_INTERVAL));
            let has_failed = self.contacts.lock().contains_key(&host);
            if has_failed {
                // The failure is reported until the next attempt, so that attempt follows as soon as an outage ends.
                drop(timeout(delay, links.wait_for(|links| count_reachable(links) != reachable)).await);
            } else {
                sleep(delay).await;
            }
        }
    }
}

fn count_reachable(links: &BTreeMap<ServerName, Link>) -> usize {
    links.values().filter(|link| matches!(link, Link::Up { .. })).count()
}
