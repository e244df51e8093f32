//! A simulated network. Datagrams can be lost, delayed, duplicated and reordered. Connections can be slow, stall or
//! fail. Each direction between two machines can be cut. A machine can disappear with or without closing its
//! connections.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use histories::chance::Chance;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::running;
use super::streams::{End, Pipe};
pub use super::streams::{Reading, Stream, Writing};

/// The first port assigned for port 0.
const PORT_FIRST: u16 = 40_000;
/// Delay before an unanswered connection attempt is retried, as in TCP.
const CONNECT_RETRY: Duration = Duration::from_secs(1);

/// The quality of the network.
#[derive(Debug, Clone, Copy)]
pub struct NetworkConditions {
    /// Longest delay.
    pub delay_max: Duration,
    /// Percentage of lost datagrams.
    pub lost: usize,
    /// Percentage of duplicated datagrams.
    pub doubled: usize,
}

impl Default for NetworkConditions {
    fn default() -> Self {
        Self { delay_max: Duration::from_millis(3), lost: 0, doubled: 0 }
    }
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Machine {
    /// Incremented whenever the machine's process starts or stops, to recognise sockets of earlier processes.
    pub(super) life: u64,
    pub(super) up: bool,
}

#[derive(Debug)]
struct State {
    rng: Chance,
    weather: NetworkConditions,
    machines: BTreeMap<IpAddr, Machine>,
    /// Directions that are cut: from the first address to the second.
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// TCP ports at which a firewall drops new connections.
    blocked: BTreeSet<SocketAddr>,
    datagrams: BTreeMap<SocketAddr, Arc<Mailbox<(Bytes, SocketAddr)>>>,
    listeners: BTreeMap<SocketAddr, Arc<Mailbox<(Stream, SocketAddr)>>>,
    pipes: Vec<Weak<Pipe>>,
    next_port: u16,
    order: u64,
}

/// The network; clones share it.
#[derive(Debug, Clone)]
pub struct Net(Arc<Mutex<State>>);

impl Net {
    /// Creates a network whose delays and losses are determined by `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: Chance::new(seed),
            weather: NetworkConditions::default(),
            machines: BTreeMap::new(),
            cuts: BTreeSet::new(),
            blocked: BTreeSet::new(),
            datagrams: BTreeMap::new(),
            listeners: BTreeMap::new(),
            pipes: Vec::new(),
            next_port: PORT_FIRST,
            order: 0,
        })))
    }

    /// Starts a process at this address; returns its access to the network.
    pub fn start(&self, ip: IpAddr) -> Host {
        let mut state = self.0.lock();
        let machine = state.machines.entry(ip).or_default();
        machine.life += 1;
        machine.up = true;
        let life = machine.life;
        Host { net: self.clone(), ip, life }
    }

    /// Stops a process. If its machine is still running, its peers are notified. Must be called before the
    /// process is dropped.
    pub fn stop(&self, ip: IpAddr, machine_lives: bool) {
        let mut state = self.0.lock();
        let delay = state.delay();
        let machine = state.machines.entry(ip).or_default();
        machine.life += 1;
        machine.up = machine_lives;
        state.datagrams.retain(|at, _| at.ip() != ip);
        // Drop unaccepted connections only after the lock is released, because their `drop` uses the network too.
        let closed: Vec<_> = state.listeners.extract_if(.., |at, _| at.ip() == ip).collect();
        let pipes: Vec<Arc<Pipe>> = state.pipes.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        drop(closed);
        if machine_lives {
            for pipe in pipes.iter().filter(|pipe| pipe.from.0 == ip) {
                pipe.end(Instant::now() + delay, End::Reset);
            }
            for pipe in pipes.iter().filter(|pipe| pipe.to.0 == ip) {
                pipe.refuse();
            }
        }
    }

    /// Sets the quality of the network.
    pub fn weather(&self, weather: NetworkConditions) {
        self.0.lock().weather = weather;
    }

    /// Drops everything that `from` sends to `to`.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.0.lock().cuts.insert((from, to));
    }

    /// Drops or allows new TCP connections to a port, as a firewall does.
    pub fn set_blocked(&self, port: SocketAddr, is_blocked: bool) {
        let blocked = &mut self.0.lock().blocked;
        if is_blocked {
            blocked.insert(port);
        } else {
            blocked.remove(&port);
        }
    }

    /// Repairs all cuts.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.cuts.clear();
        state.pipes.retain(|pipe| pipe.strong_count() > 0);
        let pipes: Vec<Arc<Pipe>> = state.pipes.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        for pipe in pipes {
            pipe.wake();
        }
    }

    /// Whether packets from `from` to `to` are dropped.
    pub fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        self.0.lock().cuts.contains(&(from, to))
    }

    pub(super) fn life(&self, ip: IpAddr) -> Machine {
        self.0.lock().machines.get(&ip).copied().unwrap_or_default()
    }

    pub(super) fn delay(&self) -> Duration {
        self.0.lock().delay()
    }
}

impl State {
    fn delay(&mut self) -> Duration {
        let micros = usize::try_from(self.weather.delay_max.as_micros()).unwrap().max(1);
        Duration::from_micros(200 + self.rng.below(micros) as u64)
    }

    fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }

    fn port(&mut self, at: SocketAddr) -> SocketAddr {
        if at.port() != 0 {
            return at;
        }
        self.next_port += 1;
        SocketAddr::new(at.ip(), self.next_port)
    }
}

/// A process's access to the network.
#[derive(Debug, Clone)]
pub struct Host {
    net: Net,
    ip: IpAddr,
    life: u64,
}

impl Host {
    fn is_alive(&self) -> bool {
        self.net.life(self.ip).life == self.life
    }

    /// Listens for connections at `at`.
    pub fn listen(&self, at: SocketAddr) -> io::Result<Listener> {
        let mut state = self.net.0.lock();
        let at = state.port(at);
        if state.listeners.contains_key(&at) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let mailbox = Arc::new(Mailbox::default());
        state.listeners.insert(at, Arc::clone(&mailbox));
        Ok(Listener { net: self.net.clone(), mailbox, at })
    }

    /// Binds a datagram socket to `at`.
    pub fn datagrams(&self, at: SocketAddr) -> io::Result<Datagrams> {
        let mut state = self.net.0.lock();
        let at = state.port(at);
        if state.datagrams.contains_key(&at) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let mailbox = Arc::new(Mailbox::default());
        state.datagrams.insert(at, Arc::clone(&mailbox));
        Ok(Datagrams { host: self.clone(), mailbox, at })
    }

    /// Connects to the listener at `to`.
    pub async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        loop {
            let (reached, delay) = {
                let mut state = self.net.0.lock();
                let cut =
                    state.cuts.contains(&(self.ip, to.ip())) || state.cuts.contains(&(to.ip(), self.ip));
                let up = state.machines.get(&to.ip()).is_some_and(|machine| machine.up);
                let lost = state.weather.lost;
                let lucky = state.rng.below(100) >= lost;
                (!cut && !state.blocked.contains(&to) && up && lucky, state.delay() + state.delay())
            };
            if !reached || !self.is_alive() {
                tokio::time::sleep(CONNECT_RETRY).await;
                continue;
            }
            tokio::time::sleep(delay).await;
            let mut state = self.net.0.lock();
            let Some(mailbox) = state.listeners.get(&to).cloned() else {
                return Err(ErrorKind::ConnectionRefused.into());
            };
            let from = state.port(SocketAddr::new(self.ip, 0));
            let theirs = state.machines.get(&to.ip()).copied().unwrap_or_default();
            let (here, there) = ((self.ip, self.life), (to.ip(), theirs.life));
            let (outward, inward) = (Pipe::new(here, there), Pipe::new(there, here));
            state.pipes.push(Arc::downgrade(&outward));
            state.pipes.push(Arc::downgrade(&inward));
            if state.pipes.len() > 256 {
                state.pipes.retain(|pipe| pipe.strong_count() > 0);
            }
            let order = state.next_order();
            drop(state);
            running::note((1, from, to));
            let net = &self.net;
            mailbox.put(Instant::now(), order, (Stream::new(net, &inward, &outward), from));
            return Ok(Stream::new(net, &outward, &inward));
        }
    }
}

/// Items on their way to a receiver.
#[derive(Debug)]
struct Mailbox<T> {
    letters: Mutex<BTreeMap<(Instant, u64), T>>,
    changed: Notify,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self { letters: Mutex::default(), changed: Notify::new() }
    }
}

impl<T> Mailbox<T> {
    fn put(&self, at: Instant, order: u64, letter: T) {
        self.letters.lock().insert((at, order), letter);
        self.changed.notify_one();
    }

    fn take(&self) -> Option<T> {
        let mut letters = self.letters.lock();
        let first = letters.first_entry()?;
        (first.key().0 <= Instant::now()).then(|| first.remove())
    }

    async fn ready(&self) {
        loop {
            let first = self.letters.lock().first_key_value().map(|(key, _)| key.0);
            match first {
                Some(at) if at <= Instant::now() => return,
                Some(at) => {
                    tokio::select! {
                        biased;
                        () = tokio::time::sleep_until(at) => {}
                        () = self.changed.notified() => {}
                    }
                }
                None => self.changed.notified().await,
            }
        }
    }
}

/// Accepts connections.
#[derive(Debug)]
pub struct Listener {
    net: Net,
    mailbox: Arc<Mailbox<(Stream, SocketAddr)>>,
    at: SocketAddr,
}

impl Listener {
    /// Waits for the next connection.
    pub async fn accept(&self) -> (Stream, SocketAddr) {
        loop {
            self.mailbox.ready().await;
            if let Some(taken) = self.mailbox.take() {
                return taken;
            }
        }
    }

    /// The listener's address.
    pub fn address(&self) -> SocketAddr {
        self.at
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut state = self.net.0.lock();
        // The next process may already listen there.
        let ours = state.listeners.get(&self.at).is_some_and(|found| Arc::ptr_eq(found, &self.mailbox));
        let closed = if ours { state.listeners.remove(&self.at) } else { None };
        drop(state);
        // Drop unaccepted connections only after the lock is released, because their `drop` uses the network too.
        drop(closed);
    }
}

/// A UDP socket.
#[derive(Debug)]
pub struct Datagrams {
    host: Host,
    mailbox: Arc<Mailbox<(Bytes, SocketAddr)>>,
    at: SocketAddr,
}

impl Datagrams {
    /// Waits until a datagram has arrived.
    pub async fn readable(&self) {
        self.mailbox.ready().await;
    }

    /// Takes the next datagram without waiting.
    pub fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (bytes, from) = self.mailbox.take().ok_or(ErrorKind::WouldBlock)?;
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        Ok((length, from))
    }

    /// Sends a datagram, which may be lost.
    pub fn send(&self, bytes: &[u8], to: SocketAddr) {
        if !self.host.is_alive() {
            return;
        }
        let mut state = self.host.net.0.lock();
        let NetworkConditions { lost, doubled, .. } = state.weather;
        let copies = 1 + usize::from(state.rng.below(100) < doubled);
        let cut = state.cuts.contains(&(self.at.ip(), to.ip()));
        for _ in 0..copies {
            let (delay, order) = (state.delay(), state.next_order());
            if cut || state.rng.below(100) < lost {
                continue;
            }
            if let Some(mailbox) = state.datagrams.get(&to) {
                mailbox.put(Instant::now() + delay, order, (Bytes::copy_from_slice(bytes), self.at));
            }
        }
        drop(state);
        running::note((2, self.at, to, bytes.len()));
    }
}
