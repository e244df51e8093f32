//! Per-client and total limits on the connections to a port. When the port is full, an idle connection is
//! closed to make room for a new one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The address of a client. Unix sockets have none; their connections count as one client's.
pub(crate) type Client = Option<IpAddr>;

/// The value to pass as the per-client limit when there is none.
pub const ALL: usize = usize::MAX;

/// All connections of one port.
#[derive(Clone, Default)]
pub struct Connections(Arc<Mutex<SlotTable>>);

#[derive(Default)]
struct SlotTable {
    /// Ordered, because the simulation needs deterministic iteration.
    of: BTreeMap<Client, ClientConnections>,
    count: usize,
    /// Sequence number, incremented whenever a connection becomes idle.
    turn: u64,
}

/// The connections of one client.
#[derive(Default)]
struct ClientConnections {
    count: usize,
    /// Idle connections, oldest first. Busy ones are not in it, so the oldest idle one is found at once.
    idle: BTreeMap<u64, Arc<CancellationToken>>,
}

/// A permit for one open connection. Dropping it frees the slot.
pub struct Slot {
    connections: Connections,
    client: Client,
    /// The `turn` at which the connection became idle, or [`BUSY`]. Changes only while `connections` is locked.
    idle_since: AtomicU64,
    requests: AtomicU64,
    /// Whether the whole response is buffered but not flushed yet.
    is_resolved: AtomicBool,
    /// In an `Arc`, because the token takes a lock whenever it is cloned or dropped, and each request does both.
    closed: Arc<CancellationToken>,
}

/// Never a valid `turn`, which starts at 1.
const BUSY: u64 = 0;

impl Connections {
    /// Admits a connection from `client`, subject to the per-client limit `share` and the overall limit
    /// `total`.
    ///
    /// When the port is full, an idle connection of the client with the most connections is closed, if that client has
    /// more than this one. So one client that hoards connections cannot lock out the others.
    pub fn admit(&self, client: Client, share: usize, total: usize) -> Option<Arc<Slot>> {
        let mut taken = self.0.lock();
        if taken.held_by(client) >= share {
            return None;
        }
        self.admit_locked(&mut taken, client, total)
    }

    /// Like [`Connections::admit`], but a client at its limit loses its oldest idle connection instead of
    /// being refused. The client may have forgotten that connection, for example after a power loss.
    pub fn admit_replacing_idle(&self, client: Client, share: usize, total: usize) -> Option<Arc<Slot>> {
        let mut taken = self.0.lock();
        if taken.held_by(client) >= share && !taken.close_idle_of(client) {
            return None;
        }
        self.admit_locked(&mut taken, client, total)
    }

    fn admit_locked(&self, taken: &mut SlotTable, client: Client, total: usize) -> Option<Arc<Slot>> {
        if taken.count >= total {
            let own = taken.held_by(client);
            // Only clients with more connections than this one lose any.
            if !taken.close_an_idle_one(|other, count| other == client || count > own) {
                return None;
            }
        }
        let closed = Arc::new(CancellationToken::new());
        let idle_since = AtomicU64::new(taken.next_turn());
        let held = taken.of.entry(client).or_default();
        held.count += 1;
        held.idle.insert(idle_since.load(Ordering::Relaxed), closed.clone());
        taken.count += 1;
        Some(Arc::new(Slot {
            connections: self.clone(),
            client,
            idle_since,
            requests: AtomicU64::new(0),
            is_resolved: AtomicBool::new(false),
            closed,
        }))
    }

    /// Closes an idle connection of the client that has the most connections. Returns `false` if all are busy.
    pub fn close_an_idle_one(&self) -> bool {
        self.0.lock().close_an_idle_one(|_, _| true)
    }
}

impl SlotTable {
    fn next_turn(&mut self) -> u64 {
        self.turn += 1;
        self.turn
    }

    fn held_by(&self, client: Client) -> usize {
        self.of.get(&client).map_or(0, |held| held.count)
    }

    /// Closes an idle connection of the client that has the most connections among those that match `should`.
    fn close_an_idle_one(&mut self, should: impl Fn(Client, usize) -> bool) -> bool {
        let idle =
            self.of.iter().filter(|(client, held)| !held.idle.is_empty() && should(**client, held.count));
        let most = idle.max_by_key(|(_, held)| held.count).map(|(client, _)| *client);
        most.is_some_and(|client| self.close_idle_of(client))
    }

    fn close_idle_of(&mut self, client: Client) -> bool {
        let first = self.of.get_mut(&client).and_then(|held| held.idle.pop_first());
        let Some((_, closed)) = first else { return false };
        closed.cancel();
        self.leave(client);
        true
    }

    fn leave(&mut self, client: Client) {
        let Some(held) = self.of.get_mut(&client) else { return };
        held.count -= 1;
        self.count -= 1;
        if held.count == 0 {
            self.of.remove(&client);
        }
    }
}

impl Slot {
    pub fn client(&self) -> Client {
        self.client
    }

    /// Marks the connection as busy when a request arrives.
    pub fn begin(&self) {
        let mut taken = self.connections.0.lock();
        let idle_since = self.idle_since.swap(BUSY, Ordering::AcqRel);
        if let Some(held) = taken.of.get_mut(&self.client) {
            held.idle.remove(&idle_since);
        }
        self.requests.fetch_add(1, Ordering::AcqRel);
        // A pipelined request can begin before the previous response is sent.
        self.is_resolved.store(false, Ordering::Release);
    }

    /// Marks the connection as idle once the response is sent.
    pub fn end(&self) {
        let mut taken = self.connections.0.lock();
        let turn = taken.next_turn();
        self.idle_since.store(turn, Ordering::Release);
        // A connection that is being closed is no longer counted.
        if !self.closed.is_cancelled()
            && let Some(held) = taken.of.get_mut(&self.client)
        {
            held.idle.insert(turn, self.closed.clone());
        }
    }

    /// Records that the whole response is buffered. The connection becomes idle at the next [`Slot::flushed`].
    pub fn answered(&self) {
        self.is_resolved.store(true, Ordering::Release);
    }

    /// Records that all buffered data has been sent.
    pub fn flushed(&self) {
        if self.is_resolved.swap(false, Ordering::AcqRel) {
            self.end();
        }
    }

    /// Whether a request is in progress. An idle connection may have received part of the next request.
    pub fn is_busy(&self) -> bool {
        self.idle_since.load(Ordering::Acquire) == BUSY
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Acquire)
    }

    /// Waits until this connection is evicted to make room for a new one.
    pub async fn closed_for_another(&self) {
        self.closed.cancelled().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.connections.0.lock();
        // An evicted connection is no longer counted.
        if self.closed.is_cancelled() {
            return;
        }
        let idle_since = self.idle_since.load(Ordering::Acquire);
        if let Some(held) = taken.of.get_mut(&self.client) {
            held.idle.remove(&idle_since);
        }
        taken.leave(self.client);
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;

    use super::{Client, Connections, Slot};

    #[allow(clippy::unnecessary_wraps, reason = "`admit` takes an `Option`")]
    fn at(number: u8) -> Client {
        Some(IpAddr::from([10, 0, 0, number]))
    }

    fn closed(connections: &[Arc<Slot>]) -> Vec<bool> {
        connections.iter().map(|slot| slot.closed.is_cancelled()).collect()
    }

    #[test]
    fn a_client_is_limited_and_closed_connections_free_their_slots() {
        let connections = Connections::default();
        let first = connections.admit(at(1), 2, 100);
        let second = connections.admit(at(1), 2, 100);
        assert!(first.is_some() && second.is_some());
        assert!(connections.admit(at(1), 2, 100).is_none());
        assert!(connections.admit(at(2), 2, 100).is_some());
        drop(first);
        assert!(connections.admit(at(1), 2, 100).is_some());
    }

    #[test]
    fn a_full_port_closes_the_oldest_idle_connection_of_the_largest_client() {
        let connections = Connections::default();
        let hoarded: Vec<_> = (0..4).map(|_| connections.admit(at(1), 9, 5).unwrap()).collect();
        let modest = connections.admit(at(2), 9, 5).unwrap();
        hoarded[0].begin();
        let late = connections.admit(at(3), 9, 5).unwrap();
        assert_eq!(closed(&hoarded), [false, true, false, false], "busy connections stay open");
        assert!(!modest.closed.is_cancelled());
        drop((hoarded, modest, late));
        assert_eq!(connections.0.lock().count, 0, "closed connections are not counted");
    }

    #[test]
    fn idle_connections_are_closed_even_if_older_ones_are_busy() {
        let connections = Connections::default();
        let busy: Vec<_> = (0..64).map(|_| connections.admit(at(1), 200, 100).unwrap()).collect();
        for slot in &busy {
            slot.begin();
        }
        let mut idle: Vec<_> = (64..100).map(|_| connections.admit(at(1), 200, 100).unwrap()).collect();
        idle.push(connections.admit(at(1), 200, 100).expect("one of its own idle connections is closed"));
        let other =
            connections.admit(at(2), 200, 100).expect("an idle connection is closed for another client");
        assert!(connections.close_an_idle_one(), "an idle connection is closed when descriptors run out");
        assert!(closed(&busy).iter().all(|closed| !closed));
        assert_eq!(closed(&idle).iter().filter(|closed| **closed).count(), 3);
        drop((busy, idle, other));
        assert_eq!(connections.0.lock().count, 0);
    }

    #[test]
    fn a_client_cannot_displace_clients_with_fewer_connections() {
        let connections = Connections::default();
        let busy: Vec<_> = (0..2).map(|_| connections.admit(at(1), 9, 3).unwrap()).collect();
        for slot in &busy {
            slot.begin();
        }
        let other = connections.admit(at(2), 9, 4).unwrap();
        let third = connections.admit(at(3), 9, 4).unwrap();
        third.begin();
        assert!(connections.admit(at(1), 9, 4).is_none(), "all connections of this client are busy");
        assert!(connections.admit(at(3), 9, 4).is_none(), "no larger client has an idle connection");
        assert!(!other.closed.is_cancelled());
    }

    #[test]
    fn a_new_client_is_admitted_while_any_connection_is_idle() {
        let connections = Connections::default();
        let busy: Vec<_> = (0..9).map(|_| connections.admit(at(1), 9, 15).unwrap()).collect();
        for slot in &busy {
            slot.begin();
        }
        let idle: Vec<_> =
            (2..8).map(|number| connections.admit(at(number / 2 + 1), 9, 15).unwrap()).collect();
        let late = connections.admit(at(9), 9, 15).expect("a client with two idle connections gives up one");
        assert!(closed(&busy).iter().all(|closed| !closed));
        assert_eq!(closed(&idle).iter().filter(|closed| **closed).count(), 1);
        drop((busy, idle, late));
        assert_eq!(connections.0.lock().count, 0);
    }

    #[test]
    fn at_its_limit_a_client_loses_its_own_least_recently_used_connection() {
        let connections = Connections::default();
        let other = connections.admit_replacing_idle(at(2), 3, 100).unwrap();
        let own: Vec<_> = (0..3).map(|_| connections.admit_replacing_idle(at(1), 3, 100).unwrap()).collect();
        own[0].begin();
        own[0].end();
        own[1].begin();
        let next = connections.admit_replacing_idle(at(1), 3, 100).unwrap();
        assert_eq!(closed(&own), [false, false, true], "the first was used since, the second is busy");
        next.begin();
        own[0].begin();
        assert!(connections.admit_replacing_idle(at(1), 3, 100).is_none(), "all are busy");
        assert!(!other.closed.is_cancelled());
    }

    #[test]
    fn pipelined_request_keeps_the_connection_busy() {
        let connections = Connections::default();
        let slot = connections.admit(at(1), 1, 1).unwrap();
        slot.begin();
        slot.answered();
        slot.begin();
        slot.flushed();
        assert!(slot.is_busy() && !connections.close_an_idle_one());
        slot.answered();
        slot.flushed();
        assert!(!slot.is_busy());
    }

    #[test]
    fn a_late_request_on_a_closing_connection_takes_no_slot() {
        let connections = Connections::default();
        let slot = connections.admit(at(1), 1, 1).unwrap();
        assert!(connections.close_an_idle_one());
        slot.begin();
        assert!(slot.is_busy(), "the request can be served before the connection closes");
        slot.end();
        assert!(!slot.is_busy() && !connections.close_an_idle_one(), "no connection is left");
        drop(slot);
        assert_eq!(connections.0.lock().count, 0);
        assert!(connections.0.lock().of.is_empty());
    }
}
