//! Keeps this server connected to every server of the other datacenters, and detects their failures.
//!
//! A link has one connection for pings and one for requests. A large response on a slow network therefore cannot
//! delay a ping and make the server look dead.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, Outcome, Pong, Reply};
use corediscover_agent_core::handle::Topic;
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_host::tasks::Spawner;
use corediscover_host::timers::next_tick;
use corediscover_raft::rpc::Connection;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::envelope::Envelope;
use super::{Inner, ServerName};

pub(super) const PING_INTERVAL: Duration = Duration::from_millis(1024);
/// A server has failed if a ping takes longer. This allows for four retransmissions at a round trip of 100 ms.
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of pings on the connection for requests, which a firewall could otherwise drop while it is idle.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(16);
/// Those pings queue behind large messages.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_mins(10);
/// Maximum number of remote servers that one call is sent to.
const ATTEMPTS_MAX: usize = 8;

#[derive(Clone)]
pub(super) enum Link {
    Connecting,
    Up {
        connection: Connection,
        address: SocketAddr,
        round_trip: Duration,
        has_leader: bool,
        /// Whether the other server has had no link to this datacenter for longer than connecting takes.
        is_one_way: bool,
    },
    Down(Failure),
}

impl Inner {
    /// Runs one task in `group` for each server in the table.
    pub(super) async fn maintain_links(self: Arc<Self>, group: Spawner) {
        let mut changes = self.replica.watch(Topic::Table(Datacenters::NAME));
        let mut running: BTreeMap<ServerName, (SocketAddr, Spawner)> = BTreeMap::new();
        loop {
            let mut wanted = BTreeMap::new();
            for (datacenter, record) in self.table().others.iter() {
                wanted.extend(
                    record
                        .servers
                        .iter()
                        .map(|(node, server)| ((datacenter.clone(), node.clone()), server.address)),
                );
            }
            let obsolete: Vec<_> =
                running.extract_if(.., |name, (address, _)| wanted.get(name) != Some(address)).collect();
            for (name, (_, tasks)) in obsolete {
                tasks.end().await;
                self.links.send_modify(|links| _ = links.remove(&name));
                self.coordinates.lock().remove(&name);
                self.estimator.lock().forget(&format!("{}.{}", name.1, name.0));
            }
            for (name, address) in wanted {
                running.entry(name.clone()).or_insert_with(|| {
                    let tasks = group.child();
                    self.set_link(&name, Link::Connecting);
                    tasks.start_short("WAN link", self.clone().keep_link(name, address, tasks.clone()));
                    (address, tasks)
                });
            }
            changes.changed().await;
        }
    }

    fn set_link(&self, name: &ServerName, link: Link) {
        self.links.send_modify(|links| {
            let (datacenter, node) = name;
            match (links.get(name), &link) {
                (Some(Link::Down(_)), Link::Up { .. }) => {
                    tracing::info!(datacenter, node, "a server of another datacenter is reachable again");
                }
                (Some(Link::Up { .. } | Link::Connecting), Link::Down(failure)) => {
                    let problem = failure.clone().into_problem(false, String::new());
                    tracing::warn!(
                        datacenter,
                        node,
                        hint = problem.fix,
                        "cannot reach a server of another datacenter: {}",
                        problem.cause
                    );
                }
                _ => {}
            }
            links.insert(name.clone(), link);
        });
    }

    async fn keep_link(self: Arc<Self>, name: ServerName, address: SocketAddr, tasks: Spawner) {
        loop {
            if let Err(failure) = self.run_link(&name, address, &tasks).await {
                self.set_link(&name, Link::Down(failure));
                sleep_until(next_tick(PING_INTERVAL)).await;
            }
        }
    }

    /// Returns `Ok` if the link was up and has been closed, as it is when a key is removed.
    async fn run_link(
        self: &Arc<Self>,
        name: &ServerName,
        address: SocketAddr,
        tasks: &Spawner,
    ) -> Result<(), Failure> {
        let (control, data) =
            tokio::try_join!(biased; self.connect(address, tasks), self.connect(address, tasks))?;
        self.ping_member(name, &data, PING_TIMEOUT).await?;
        let pings = async {
            let (mut average, mut last_two_way) = (None, Instant::now());
            loop {
                let begin = Instant::now();
                let pong = match self.ping_member(name, &control, PING_TIMEOUT).await {
                    Err(_) if average.is_some() && control.is_closed() => return Ok(()),
                    pong => pong?,
                };
                let sample = begin.elapsed();
                let round_trip = *average.insert((average.unwrap_or(sample) * 3 + sample) / 4);
                if pong.reachable.iter().any(|(datacenter, _)| datacenter == self.datacenter.as_str()) {
                    last_two_way = begin;
                }
                self.observe(name, pong.coordinate, sample);
                self.set_link(
                    name,
                    Link::Up {
                        connection: data.clone(),
                        address,
                        round_trip,
                        has_leader: pong.has_leader,
                        is_one_way: last_two_way.elapsed() > 2 * PING_TIMEOUT,
                    },
                );
                sleep_until(next_tick(PING_INTERVAL)).await;
                if control.is_closed() || data.is_closed() {
                    return Ok(());
                }
            }
        };
        let keepalive = async {
            loop {
                sleep(KEEPALIVE_INTERVAL).await;
                self.ping_member(name, &data, KEEPALIVE_TIMEOUT).await?;
            }
        };
        let ended: Result<(), Failure> = tokio::select! {
            biased;
            ended = pings => ended,
            failed = keepalive => if data.is_closed() { Ok(()) } else { Result::<!, _>::map(failed, drop) },
        };
        // When a key is removed, the other server announces the end of each connection separately. The announcement
        // for this one may still be on its way, followed by the response to the request that removed the key.
        if ended.is_ok() && !data.is_closed() {
            sleep(PING_INTERVAL).await;
        }
        // A connection that is already closing still delivers the results of writes.
        if !data.is_closed() {
            data.close();
        }
        ended
    }

    async fn ping_member(
        self: &Arc<Self>,
        name: &ServerName,
        connection: &Connection,
        limit: Duration,
    ) -> Result<Box<Pong>, Failure> {
        if connection.peer().name != name.0 {
            return Err(Failure::Refused(
                format!("its address leads to a server of {}", connection.peer().name),
                "set advertise_addr_wan on that server to an address that this datacenter can reach"
                    .to_owned(),
            ));
        }
        let pong = self.ping(connection, limit).await?;
        if self.table().is_news(&pong.record) {
            // Pings must go on while this datacenter has no leader.
            let (this, record) = (self.clone(), pong.record.clone());
            self.spawner.start_short("WAN record", async move {
                if let Err(failure) = this.learn(record).await {
                    tracing::debug!(%failure, "cannot store the servers of another datacenter");
                }
            });
        }
        Ok(pong)
    }

    fn observe(&self, name: &ServerName, coordinate: Coordinate, round_trip: Duration) {
        if self.estimator.lock().update(&format!("{}.{}", name.1, name.0), &coordinate, round_trip).is_ok() {
            self.coordinates.lock().insert(name.clone(), coordinate);
        }
    }

    /// Pings the local servers for `rtt -wan`. It uses the LAN, where their WAN addresses may not be reachable.
    pub(super) async fn measure_local_servers(self: Arc<Self>) {
        let datacenter = self.datacenter.to_string();
        loop {
            sleep_until(next_tick(PING_INTERVAL)).await;
            let table = self.table();
            for node in table.servers.keys().filter(|node| **node != self.node && !table.others.is_empty()) {
                let server =
                    self.members.borrow().get(node).and_then(ServerMember::of).map(|server| server.address);
                let (Some(address), Ok(record)) = (server, self.record()) else { continue };
                let ping = Envelope { datacenter: datacenter.clone(), call: Call::Ping(Box::new(record)) };
                let begin = Instant::now();
                if let Ok(Ok(Reply::Pong(pong))) = self.send_to_local(address, &ping).await {
                    self.observe(&(datacenter.clone(), node.clone()), pong.coordinate, begin.elapsed());
                }
            }
        }
    }

    pub(super) async fn send_over_wan(&self, mut envelope: Envelope) -> Outcome {
        for _ in 0..ATTEMPTS_MAX {
            let begin = Instant::now();
            let connection = timeout(PING_TIMEOUT, self.connection_to(&envelope.datacenter)).await;
            let Ok(Some(connection)) = connection else { break };
            match envelope.send(&connection, envelope.call.timeout()).await {
                Ok(outcome) => return outcome,
                Err(error) => envelope.failure(&error).map_or(Ok(()), Err)?,
            }
            envelope.call.spend(begin.elapsed());
        }
        Err(Failure::Unreachable)
    }

    /// The connection to the nearest server, preferably one with a leader. Waits only while a link is neither up nor down.
    async fn connection_to(&self, datacenter: &str) -> Option<Connection> {
        let mut links = self.links.subscribe();
        while self.listening.lock().is_some() {
            {
                let links = links.borrow_and_update();
                let there = links.iter().filter(|((name, _), _)| name == datacenter).map(|(_, link)| link);
                let usable = there.clone().filter_map(|link| match link {
                    Link::Up { connection, round_trip, has_leader, .. } if !connection.is_closed() => {
                        Some(((!has_leader, *round_trip), connection))
                    }
                    _ => None,
                });
                if let Some((_, connection)) = usable.min_by_key(|(rank, _)| *rank) {
                    return Some(connection.clone());
                }
                if there.clone().next().is_some() && there.clone().all(|link| matches!(link, Link::Down(_))) {
                    break;
                }
            }
            links.changed().await.ok()?;
        }
        None
    }
}
