//! A simulated wire between network namespaces. Each machine's interface is a tunnel to this process, which can cut,
//! delay, drop, duplicate and reorder packets in each direction, on any kernel.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::libc;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::random::Rng;

/// The name of a machine's interface.
pub(crate) const INTERFACE: &str = "eth0";
/// Longest packet; the interfaces have the default MTU of 1,500.
const PACKET_BYTES_MAX: usize = 2048;
/// Maximum number of packets read from one machine before moving on to the next.
const PACKETS_PER_TURN: usize = 64;
/// Interval for checking whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The faults applied to packets from one machine to another.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Link {
    /// Whether all packets are dropped.
    pub(crate) cut: bool,
    /// Fraction of packets that are dropped, 0 to 1.
    pub(crate) loss: f64,
    /// Fraction of packets that are duplicated, 0 to 1.
    pub(crate) double: f64,
    /// Delay of all packets.
    pub(crate) delay: Duration,
    /// Additional random delay of each packet, which can reorder them.
    pub(crate) jitter: Duration,
}

/// The links between all pairs of machines.
#[derive(Clone)]
pub(crate) struct Links {
    rules: Arc<Mutex<Vec<Vec<Link>>>>,
    passed: Arc<AtomicU64>,
}

impl Links {
    /// Sets the link from one machine to another.
    pub(crate) fn set(&self, from: usize, to: usize, link: Link) {
        self.rules.lock().unwrap()[from][to] = link;
    }

    /// Sets both directions between two machines.
    pub(crate) fn set_both(&self, one: usize, other: usize, link: Link) {
        self.set(one, other, link);
        self.set(other, one, link);
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        self.rules.lock().unwrap().iter_mut().flatten().for_each(|link| *link = Link::default());
    }

    /// Number of packets delivered so far.
    pub(crate) fn passed(&self) -> u64 {
        self.passed.load(Ordering::Relaxed)
    }
}

/// The thread that forwards packets. It stops on drop.
pub(crate) struct Wire {
    links: Links,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Wire {
    /// Connects machines, each given by its address and the file of its TUN device.
    pub(crate) fn new(ports: Vec<(IpAddr, File)>, seed: u64) -> Self {
        let rules = vec![vec![Link::default(); ports.len()]; ports.len()];
        let links = Links { rules: Arc::new(Mutex::new(rules)), passed: Arc::default() };
        let stop = Arc::new(AtomicBool::new(false));
        let carrier = Carrier {
            ports,
            links: links.clone(),
            rng: Rng::new(seed),
            order: 0,
            waiting: BinaryHeap::new(),
        };
        let ending = Arc::clone(&stop);
        let thread = std::thread::Builder::new()
            .name("wire".to_owned())
            .spawn(move || carrier.run(&ending))
            .expect("a thread for the wire");
        Self { links, stop, thread: Some(thread) }
    }

    /// The links, which can be changed at any time.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic was already reported.
            drop(thread.join());
        }
    }
}

/// Creates a TUN interface in this thread's network namespace.
pub(crate) fn tunnel() -> File {
    let device = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open("/dev/net/tun")
        .expect("cannot open /dev/net/tun (requires root and TUN support in the kernel)");
    let mut name = [0; libc::IFNAMSIZ];
    for (place, byte) in name.iter_mut().zip(INTERFACE.bytes()) {
        *place = libc::c_char::try_from(byte).expect("ASCII");
    }
    let flags = libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI).expect("the flags fit in a short");
    let request =
        libc::ifreq { ifr_name: name, ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_flags: flags } };
    attach(&device, &request).expect("cannot create a TUN interface");
    device
}

#[allow(unsafe_code, reason = "this ioctl has no safe wrapper; it reads `request` and does not retain it")]
fn attach(device: &File, request: &libc::ifreq) -> nix::Result<()> {
    nix::ioctl_write_ptr_bad!(set_interface, libc::TUNSETIFF, libc::ifreq);
    // SAFETY: the descriptor is open, and the struct is fully initialised and outlives the call.
    unsafe { set_interface(device.as_raw_fd(), request) }.map(drop)
}

/// A packet in transit: time of arrival, sequence number, destination, and content.
type Waiting = Reverse<(Instant, u64, usize, Vec<u8>)>;

struct Carrier {
    ports: Vec<(IpAddr, File)>,
    links: Links,
    rng: Rng,
    order: u64,
    waiting: BinaryHeap<Waiting>,
}

impl Carrier {
    fn run(mut self, stop: &AtomicBool) {
        let mut buffer = [0; PACKET_BYTES_MAX];
        while !stop.load(Ordering::Relaxed) {
            for port in self.ready() {
                for _ in 0..PACKETS_PER_TURN {
                    match (&self.ports[port].1).read(&mut buffer) {
                        Ok(length) => self.route(port, &buffer[..length]),
                        Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                        Err(error) => panic!("the wire cannot read from machine {port}: {error}"),
                    }
                }
            }
            let now = Instant::now();
            while self.waiting.peek().is_some_and(|Reverse((at, ..))| *at <= now) {
                if let Some(Reverse((_, _, to, packet))) = self.waiting.pop() {
                    self.deliver(to, &packet);
                }
            }
        }
    }

    /// Waits until a machine has sent something or a packet is due; returns the machines with packets.
    fn ready(&self) -> Vec<usize> {
        let due = self.waiting.peek().map(|Reverse((at, ..))| at.saturating_duration_since(Instant::now()));
        let wait = Timespec::try_from(due.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL))
            .expect("the timeout fits in a timespec");
        let mut polled: Vec<PollFd<'_>> =
            self.ports.iter().map(|(_, device)| PollFd::new(device, PollFlags::IN)).collect();
        // An interrupted wait just ends early.
        let _interrupted = poll(&mut polled, Some(&wait)).is_err();
        let sent = |port: &PollFd<'_>| port.revents().contains(PollFlags::IN);
        polled.iter().enumerate().filter(|(_, port)| sent(port)).map(|(number, _)| number).collect()
    }

    fn route(&mut self, from: usize, packet: &[u8]) {
        // Drop packets that are not addressed to a machine, such as the kernel's router solicitations.
        let Some(to) = destination(packet) else { return };
        let Some(to) = self.ports.iter().position(|(address, _)| *address == to) else { return };
        let link = self.links.rules.lock().unwrap()[from][to];
        if link.cut || (link.loss > 0.0 && self.rng.fraction() < link.loss) {
            return;
        }
        let copies = if link.double > 0.0 && self.rng.fraction() < link.double { 2 } else { 1 };
        for _ in 0..copies {
            let time = link.delay + link.jitter.mul_f64(self.rng.fraction());
            if time.is_zero() {
                self.deliver(to, packet);
            } else {
                self.order += 1;
                self.waiting.push(Reverse((Instant::now() + time, self.order, to, packet.to_vec())));
            }
        }
    }

    fn deliver(&self, to: usize, packet: &[u8]) {
        // A full or closed interface drops packets, like a real one.
        if (&self.ports[to].1).write(packet).is_ok() {
            self.links.passed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The destination address of an IPv4 or IPv6 packet.
fn destination(packet: &[u8]) -> Option<IpAddr> {
    match packet.first()? >> 4 {
        4 => Some(Ipv4Addr::from(*packet.get(16..)?.first_chunk::<4>()?).into()),
        6 => Some(Ipv6Addr::from(*packet.get(24..)?.first_chunk::<16>()?).into()),
        _ => None,
    }
}
