//! The slow path: TCP, recursion, reverse lookups and unusual requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use corediscover_agent_core::telemetry::{DNS_DOMAIN_QUERY, DNS_PTR_QUERY};
use corediscover_base::dns::wire::{encode_query, parse_query};
use corediscover_base::dns::{Name, Rcode, RecordType, RecursorQuery};
use corediscover_host::tasks::Spawner;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::Counters;
use crate::forward::Forwarder;
use crate::model::{Transport, bytes_max};
use crate::remote::RemoteName;
use crate::reply_to::ReplyTo;
use crate::responder::{Dependency, Responder};
use crate::shares::{Share, Shares};
use crate::unusual::{DecodedRequest, error_reply, read, with_records_of};

/// Capacity of the slow path's UDP queue. Further queries get SERVFAIL immediately.
pub(crate) const UNUSUAL_WAITING_MAX: usize = 1024;
/// Maximum number of queued slow-path queries per client. Answering this many takes a few milliseconds, so
/// other clients never wait long.
pub(crate) const UNUSUAL_WAITING_PER_CLIENT_MAX: usize = 128;
/// Maximum number of concurrent recursions; further queries get SERVFAIL immediately. Each recursion holds a
/// socket until the recursors respond.
const RECURSIONS_MAX: usize = 256;
/// Maximum number of concurrent recursions per client. This is half the total, because the local resolver
/// forwards the queries of every program on the machine.
const RECURSIONS_PER_CLIENT_MAX: usize = 128;

/// Maximum number of queries that wait for another datacenter; further ones get SERVFAIL immediately.
const REMOTE_QUERIES_MAX: usize = 1024;

/// A UDP question that a worker handed to the slow path.
pub(crate) struct UnusualQuestion {
    pub(crate) bytes: Vec<u8>,
    pub(crate) reply_to: ReplyTo,
    /// This query's slot in the client's share of the queue.
    pub(crate) share: Option<Share>,
}

/// The slow path, which can answer any query.
pub(crate) struct SlowPath {
    responder: Arc<Responder>,
    forwarder: Forwarder,
    recursions: Arc<Semaphore>,
    recursions_of: Shares,
    remote_queries: Arc<Semaphore>,
    counters: Arc<Counters>,
}

/// The outcome of handling a query without using the network.
enum LocalOutcome {
    /// The complete answer.
    Answer(Vec<u8>),
    /// Not a DNS request.
    NotARequest,
    /// The query needs a recursor.
    Recursion(Recursion),
    /// The query waits for the first rows of a name in another datacenter.
    Remote(Arc<RemoteName>, OwnedSemaphorePermit),
}

/// A query for the recursors, together with its slots in the global and per-client recursion limits.
struct Recursion {
    room: (OwnedSemaphorePermit, Share),
    part: RecursionTarget,
    transport: Transport,
}

enum RecursionTarget {
    /// The whole question, as it arrived.
    Question(Vec<u8>),
    /// The external name that our answer's CNAME chain ends in.
    Name { answer: Vec<u8>, name: Name, kind: RecordType, edns: Option<u16> },
}

/// Starts answering the queries that the workers hand over. A single task handles the local work sequentially
/// and spawns recursions separately. Local queries thus never wait for recursors (invariant I5), and full
/// catalog scans use at most one core.
pub(crate) fn start(mut waiting: mpsc::Receiver<UnusualQuestion>, slow: &Arc<SlowPath>, spawner: &Spawner) {
    let (slow, helpers, stop) = (slow.clone(), spawner.clone(), spawner.stop_token());
    spawner.start("dns unusual", async move {
        loop {
            let question = tokio::select! {
                question = waiting.recv() => question,
                () = stop.cancelled() => None,
            };
            // All workers have exited, or the process is shutting down.
            let Some(UnusualQuestion { bytes, reply_to, share }) = question else { return Ok(()) };
            drop(share);
            let Some(peer) = reply_to.peer() else { continue };
            match slow.local(&bytes, peer, Transport::Udp) {
                LocalOutcome::Answer(answer) => reply_to.send(&answer),
                LocalOutcome::NotARequest => {}
                waiting => {
                    let slow = slow.clone();
                    helpers.start_short("dns recursion", async move {
                        if let Some(answer) = slow.finish(waiting, &bytes, peer, Transport::Udp).await {
                            reply_to.send(&answer);
                        }
                    });
                }
            }
        }
    });
}

impl SlowPath {
    pub(crate) fn new(responder: Arc<Responder>, forwarder: Forwarder, counters: Arc<Counters>) -> Self {
        let recursions = Arc::new(Semaphore::new(RECURSIONS_MAX));
        Self {
            responder,
            forwarder,
            recursions,
            recursions_of: Shares::default(),
            remote_queries: Arc::new(Semaphore::new(REMOTE_QUERIES_MAX)),
            counters,
        }
    }

    /// Answers a request. Returns `None` if the bytes are not a DNS request.
    pub(crate) async fn answer(
        &self,
        bytes: &[u8],
        peer: SocketAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        self.finish(self.local(bytes, peer, transport), bytes, peer, transport).await
    }

    /// Does the part of a query that needs the network.
    async fn finish(
        &self,
        mut outcome: LocalOutcome,
        bytes: &[u8],
        peer: SocketAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        if let LocalOutcome::Remote(name, _permit) = &outcome {
            name.loaded().await;
            outcome = self.look_up(bytes, peer, transport);
        }
        match outcome {
            LocalOutcome::Remote(..) => error_reply(bytes, Rcode::ServFail),
            LocalOutcome::Answer(answer) => Some(answer),
            LocalOutcome::NotARequest => None,
            LocalOutcome::Recursion(recursion) => self.recurse(recursion).await,
        }
    }

    /// Does the part of a query that needs no network, and records its duration.
    fn local(&self, bytes: &[u8], peer: SocketAddr, transport: Transport) -> LocalOutcome {
        let begin = Instant::now();
        let local = self.look_up(bytes, peer, transport);
        let is_reverse = parse_query(bytes).is_some_and(|query| query.kind == RecordType::PTR);
        let timer = if is_reverse { &DNS_PTR_QUERY } else { &DNS_DOMAIN_QUERY };
        if !matches!(local, LocalOutcome::NotARequest) {
            timer.record(begin.elapsed());
        }
        local
    }

    fn look_up(&self, bytes: &[u8], peer: SocketAddr, transport: Transport) -> LocalOutcome {
        let responder = &self.responder;
        let head = match parse_query(bytes) {
            Some(query) => query.head(responder.recursion),
            None => match read(bytes, peer, transport, responder.recursion) {
                DecodedRequest::Question(head) => head,
                DecodedRequest::Error(reply) => return LocalOutcome::Answer(reply),
                DecodedRequest::NotARequest => return LocalOutcome::NotARequest,
            },
        };
        let edns = head.edns.as_ref().map(|edns| edns.size);
        let question = responder.question(&head.name, head.kind);
        let response =
            responder.respond(&question, head, transport, Some(peer.ip().to_canonical()), rand::random());
        if let Dependency::Loading(name) = response.basis
            && let Ok(permit) = self.remote_queries.clone().try_acquire_owned()
        {
            return LocalOutcome::Remote(name, permit);
        }
        if response.outside == RecursorQuery::Nothing {
            return LocalOutcome::Answer(response.bytes);
        }
        let room = self.may_recurse(peer.ip()).then(|| {
            let share = self.recursions_of.take(peer.ip(), RECURSIONS_PER_CLIENT_MAX)?;
            Some((self.recursions.clone().try_acquire_owned().ok()?, share))
        });
        let error = |rcode| error_reply(bytes, rcode).map_or(LocalOutcome::NotARequest, LocalOutcome::Answer);
        match (response.outside, room) {
            (RecursorQuery::Question, Some(Some(room))) => LocalOutcome::Recursion(Recursion {
                room,
                part: RecursionTarget::Question(bytes.to_vec()),
                transport,
            }),
            (RecursorQuery::Name(name), Some(Some(room))) => {
                let part = RecursionTarget::Name { answer: response.bytes, name, kind: question.kind, edns };
                LocalOutcome::Recursion(Recursion { room, part, transport })
            }
            (RecursorQuery::Question, Some(None)) => {
                self.counters.overflow();
                error(Rcode::ServFail)
            }
            (RecursorQuery::Question, None) => error(Rcode::Refused),
            // Our own part of the answer is correct even without the recursor's part.
            (RecursorQuery::Nothing | RecursorQuery::Name(_), _) => LocalOutcome::Answer(response.bytes),
        }
    }

    async fn recurse(&self, recursion: Recursion) -> Option<Vec<u8>> {
        let transport = recursion.transport;
        let answer = match recursion.part {
            RecursionTarget::Question(bytes) => {
                let answer = self.forwarder.ask(&bytes, transport).await;
                answer.or_else(|| {
                    let mut reply = error_reply(&bytes, Rcode::ServFail)?;
                    // Set RA: recursion is offered even though it failed this time.
                    reply[3] |= 0x80;
                    Some(reply)
                })
            }
            RecursionTarget::Name { answer, name, kind, edns } => {
                let added = self.forwarder.ask(&encode_query(&name, kind), transport).await;
                let merged = added.and_then(|added| {
                    with_records_of(&answer, &added, edns.is_some(), bytes_max(transport, edns))
                });
                Some(merged.unwrap_or(answer))
            }
        };
        drop(recursion.room);
        answer
    }

    /// Whether `client` may use recursion. Only this machine, private networks and catalog nodes may, because
    /// an open resolver can be abused for attacks (RFC 5358).
    fn may_recurse(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        is_private(client)
            || self.responder.replica.snapshot().nodes().any(|row| row.node.address.parse() == Ok(client))
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            // 100.64.0.0/10 is shared address space (RFC 6598).
            let [first, second, ..] = address.octets();
            address.is_loopback()
                || address.is_private()
                || address.is_link_local()
                || (first == 100 && second & 0xc0 == 64)
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_private;

    #[test]
    fn only_loopback_link_local_and_private_ranges_are_private() {
        for near in
            ["127.0.0.1", "10.1.2.3", "172.17.0.2", "192.168.1.1", "100.64.1.1", "::1", "fd00::1", "fe80::1"]
        {
            assert!(is_private(near.parse().unwrap()), "{near}");
        }
        for far in ["8.8.8.8", "100.128.0.1", "2001:db8::1"] {
            assert!(!is_private(far.parse().unwrap()), "{far}");
        }
    }
}
