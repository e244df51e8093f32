//! UDP workers: threads that receive questions in batches, answer them from their cache, and send the answers in
//! batches.

use std::io::{IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context as _, bail};
use corediscover_agent_core::telemetry::DNS_DOMAIN_QUERY;
use corediscover_base::dns::Rcode;
use corediscover_base::dns::wire::parse_query;
use corediscover_host::tasks::Spawner;
use futures_util::future::{join_all, select_all};
use nix::errno::Errno;
use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};
use socket2::SockRef;
use tokio::sync::{mpsc, oneshot};

use crate::Counters;
use crate::backlog::Backlog;
use crate::cache::{Cache, CacheOutcome};
use crate::reply_to::{LocalAddress, ReplyTo, socket_address};
use crate::responder::Responder;
use crate::shares::Shares;
use crate::slow::{UNUSUAL_WAITING_PER_CLIENT_MAX, UnusualQuestion};
use crate::unusual::error_reply;

/// Maximum number of queries received with one system call.
const BATCH_MAX: usize = 32;
/// Maximum number of consecutive batches that are queued without answering any. Draining the kernel's buffer
/// has priority, because a full buffer drops the queries of all clients, not only those of the flooding one.
const RECEIVES_MAX: usize = 64;
/// Maximum query size. The kernel truncates longer queries, which then get FORMERR.
const QUESTION_BYTES_MAX: usize = 1536;
/// Size up to which a send buffer is reused; a larger one, after a huge answer, is freed.
const KEPT_BUFFER_BYTES: usize = 16 << 10;

/// Stops the workers when dropped. Workers block without a timeout, so that an idle agent does not wake up.
#[derive(Default)]
struct StopGuard {
    stop: Arc<AtomicBool>,
    sockets: Vec<Arc<UdpSocket>>,
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for socket in &self.sockets {
            // Shutting down the read side makes receive calls return immediately, including blocked ones;
            // sending still works. On an unconnected socket the kernel does this too, but returns ENOTCONN.
            if let Err(error) = SockRef::from(&**socket).shutdown(Shutdown::Read)
                && error.kind() != std::io::ErrorKind::NotConnected
            {
                tracing::warn!(%error, "cannot stop a DNS worker");
            }
        }
    }
}

/// Starts one worker per socket, and a task that finishes when all workers have exited.
pub(crate) fn start(
    sockets: Vec<UdpSocket>,
    responder: &Arc<Responder>,
    unusual: &mpsc::Sender<UnusualQuestion>,
    counters: &Arc<Counters>,
    spawner: &Spawner,
) -> anyhow::Result<()> {
    let mut ending = StopGuard::default();
    let mut ends = Vec::new();
    let unusual_of = Shares::default();
    for (number, socket) in sockets.into_iter().enumerate() {
        let (end, ended) = oneshot::channel::<()>();
        let socket = Arc::new(socket);
        ending.sockets.push(socket.clone());
        let (responder, stop) = (responder.clone(), ending.stop.clone());
        let (unusual, unusual_of, counters) = (unusual.clone(), unusual_of.clone(), counters.clone());
        let family = match socket.local_addr().context("cannot get a socket's local address")?.ip() {
            address if !address.is_unspecified() => Family::OneAddress,
            IpAddr::V4(_) => Family::AllV4,
            IpAddr::V6(_) => Family::AllV6,
        };
        std::thread::Builder::new()
            .name(format!("dns-{number}"))
            .spawn(move || {
                let cache = Cache::new(responder);
                let backlog = Backlog::default();
                Worker { socket, cache, unusual, unusual_of, counters, backlog, served: 0 }
                    .run(family, &stop);
                drop(end);
            })
            .context("cannot start a thread")?;
        ends.push(ended);
    }
    let token = spawner.stop_token();
    spawner.start("dns udp", async move {
        let stopped = {
            let early = select_all(&mut ends);
            tokio::select! {
                _ = early => false,
                () = token.cancelled() => true,
            }
        };
        drop(ending);
        if !stopped {
            bail!("a DNS worker exited unexpectedly");
        }
        // Each worker drops its sender when it exits, so the expected result is an error.
        drop(join_all(ends).await);
        Ok(())
    });
    Ok(())
}

struct Worker {
    socket: Arc<UdpSocket>,
    cache: Cache,
    unusual: mpsc::Sender<UnusualQuestion>,
    unusual_of: Shares,
    counters: Arc<Counters>,
    backlog: Backlog<QueuedQuery>,
    /// Number of queries in the current batch that the cache answered.
    served: u32,
}

/// A query in the backlog.
struct QueuedQuery {
    bytes: Vec<u8>,
    peer: SockaddrStorage,
    local_address: LocalAddress,
}

/// Answers to be sent with one system call.
struct Outgoing {
    headers: MultiHeaders<SockaddrStorage>,
    answers: Vec<Vec<u8>>,
    peers: Vec<Option<SockaddrStorage>>,
    local_addresses: Vec<LocalAddress>,
}

/// The kind of address that a socket is bound to.
#[derive(Debug, Clone, Copy)]
enum Family {
    OneAddress,
    AllV4,
    AllV6,
}

impl Family {
    /// Allocates headers for a batch, with room for the packet info control message. Sending requires the
    /// exact size.
    fn headers(self) -> MultiHeaders<SockaddrStorage> {
        let space = match self {
            Self::OneAddress => None,
            Self::AllV4 => Some(nix::cmsg_space!(in_pktinfo)),
            Self::AllV6 => Some(nix::cmsg_space!(in6_pktinfo)),
        };
        MultiHeaders::preallocate(BATCH_MAX, space)
    }
}

/// A received datagram, still in its buffer.
struct Datagram {
    length: usize,
    peer: SockaddrStorage,
    local_address: LocalAddress,
}

impl Worker {
    /// Serves the socket until the process stops.
    fn run(&mut self, family: Family, stop: &AtomicBool) {
        let socket = self.socket.clone();
        let mut receive_headers = family.headers();
        let mut buffers = vec![[0; QUESTION_BYTES_MAX]; BATCH_MAX];
        let mut arrived = Vec::with_capacity(BATCH_MAX);
        let mut outgoing = Outgoing {
            headers: family.headers(),
            answers: vec![Vec::new(); BATCH_MAX],
            peers: Vec::with_capacity(BATCH_MAX),
            local_addresses: Vec::with_capacity(BATCH_MAX),
        };
        let mut receives = 0;
        while !stop.load(Ordering::Relaxed) {
            arrived.clear();
            // While questions are queued, receiving must not block.
            let wait =
                if self.backlog.is_empty() { MsgFlags::MSG_WAITFORONE } else { MsgFlags::MSG_DONTWAIT };
            let received = receive(&socket, &mut receive_headers, &mut buffers, &mut arrived, wait);
            match received {
                Err(Errno::EAGAIN) if !self.backlog.is_empty() => {}
                Err(error) => {
                    note_receive_error(error);
                    continue;
                }
                Ok(()) => {}
            }
            let begin = Instant::now();
            let has_address = |question: &Datagram| {
                question.local_address != LocalAddress::Bound || matches!(family, Family::OneAddress)
            };
            if !arrived.iter().all(has_address) {
                // When the kernel omits the packet info, it also shrinks the header's control length, so the
                // headers must be reset.
                receive_headers = family.headers();
            }
            let questions = buffers.iter().zip(&arrived).filter(|(_, question)| has_address(question));
            let questions = questions.map(|(buffer, question)| (&buffer[..question.length], question));
            if self.backlog.is_empty() && arrived.len() < BATCH_MAX {
                for (bytes, question) in questions {
                    self.answer_to(bytes, &question.peer, question.local_address, &mut outgoing);
                }
            } else {
                self.let_wait(questions);
                receives += 1;
                if arrived.len() == BATCH_MAX && receives < RECEIVES_MAX {
                    continue;
                }
                for _ in 0..BATCH_MAX {
                    let Some(waiting) = self.backlog.pop() else { break };
                    self.answer_to(&waiting.bytes, &waiting.peer, waiting.local_address, &mut outgoing);
                }
            }
            receives = 0;
            outgoing.send(&socket);
            // Time the whole batch once, and record an equal share for each query.
            let served = std::mem::take(&mut self.served);
            if let Some(each) = begin.elapsed().checked_div(served) {
                DNS_DOMAIN_QUERY.record_many(each, served.into());
            }
        }
    }

    fn let_wait<'a>(&mut self, questions: impl Iterator<Item = (&'a [u8], &'a Datagram)>) {
        let mut lost = 0;
        for (bytes, Datagram { peer, local_address, .. }) in questions {
            let client = socket_address(peer).map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
            let waiting = QueuedQuery { bytes: bytes.to_vec(), peer: *peer, local_address: *local_address };
            lost += u64::from(!self.backlog.push(client, waiting));
        }
        if lost > 0 {
            self.counters.lose(lost);
        }
    }

    fn answer_to(
        &mut self,
        question: &[u8],
        peer: &SockaddrStorage,
        local_address: LocalAddress,
        outgoing: &mut Outgoing,
    ) {
        let answer = &mut outgoing.answers[outgoing.peers.len()];
        if answer.capacity() > KEPT_BUFFER_BYTES {
            *answer = Vec::new();
        }
        answer.clear();
        self.answer(question, peer, local_address, answer);
        if !answer.is_empty() {
            outgoing.peers.push(Some(*peer));
            outgoing.local_addresses.push(local_address);
        }
    }

    /// Appends the answer from the cache, or else hands the query to the slow path.
    fn answer(
        &mut self,
        question: &[u8],
        peer: &SockaddrStorage,
        local_address: LocalAddress,
        answer: &mut Vec<u8>,
    ) {
        if let Some(query) = parse_query(question)
            && let CacheOutcome::Answered = self.cache.serve(&query, answer)
        {
            self.served += 1;
            return;
        }
        let reply_to = ReplyTo { socket: self.socket.clone(), peer: *peer, local_address };
        let client = reply_to.peer().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
        let share = self.unusual_of.take(client, UNUSUAL_WAITING_PER_CLIENT_MAX);
        let fits = share.is_some();
        let unusual = UnusualQuestion { bytes: question.to_vec(), reply_to, share };
        if !fits || matches!(self.unusual.try_send(unusual), Err(mpsc::error::TrySendError::Full(_))) {
            self.counters.overflow();
            answer.extend(error_reply(question, Rcode::ServFail).into_iter().flatten());
        }
    }
}

impl Outgoing {
    fn send(&mut self, socket: &UdpSocket) {
        let mut done = 0;
        for same in self.local_addresses.chunk_by(|one, next| one == next) {
            let end = done + same.len();
            send(socket, &mut self.headers, &self.answers[done..end], &self.peers[done..end], same[0]);
            done = end;
        }
        self.peers.clear();
        self.local_addresses.clear();
    }
}

fn receive(
    socket: &UdpSocket,
    headers: &mut MultiHeaders<SockaddrStorage>,
    buffers: &mut [[u8; QUESTION_BYTES_MAX]],
    arrived: &mut Vec<Datagram>,
    wait: MsgFlags,
) -> nix::Result<()> {
    let mut slices: Vec<[IoSliceMut<'_>; 1]> =
        buffers.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
    let messages = recvmmsg(socket.as_raw_fd(), headers, slices.iter_mut(), wait, None)?;
    for message in messages {
        let control =
            message.cmsgs().ok().and_then(|mut found| found.find_map(|message| LocalAddress::of(&message)));
        // A socket that was shut down yields entries without a sender. They cannot be answered, but must keep
        // their position in the batch.
        let (length, peer) = match message.address {
            Some(peer) => (message.bytes, peer),
            None => (0, SockaddrStorage::from(SocketAddr::from(([0, 0, 0, 0], 0)))),
        };
        arrived.push(Datagram { length, peer, local_address: control.unwrap_or(LocalAddress::Bound) });
    }
    Ok(())
}

fn note_receive_error(error: Errno) {
    // Harmless: nothing has arrived, a signal, or an ICMP reply to an earlier answer.
    if !matches!(error, Errno::EAGAIN | Errno::EINTR | Errno::ECONNREFUSED) {
        tracing::warn!(%error, "cannot receive DNS queries");
        // Prevents a busy loop.
        std::thread::park_timeout(std::time::Duration::from_millis(100));
    }
}

/// Sends answers that all have the same source address.
fn send(
    socket: &UdpSocket,
    headers: &mut MultiHeaders<SockaddrStorage>,
    answers: &[Vec<u8>],
    peers: &[Option<SockaddrStorage>],
    local_address: LocalAddress,
) {
    let control = local_address.control();
    let mut done = 0;
    while done < peers.len() {
        let slices: Vec<[IoSlice<'_>; 1]> =
            answers[done..].iter().map(|answer| [IoSlice::new(answer)]).collect();
        let messages = control.messages();
        match sendmmsg(socket.as_raw_fd(), headers, &slices, &peers[done..], &messages, MsgFlags::empty()) {
            Ok(sent) => done += sent.count().max(1),
            Err(Errno::EINTR) => {}
            Err(error) => {
                // The first answer cannot be sent, because of its address or size; the others may still be.
                tracing::debug!(%error, "a DNS answer could not be sent");
                done += 1;
            }
        }
    }
}
