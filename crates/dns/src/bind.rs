//! Binds the sockets for DNS. Each address gets one UDP socket per worker and one TCP socket, all on the same port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use anyhow::Context as _;
use corediscover_host::interfaces::not_bound;
use socket2::{Domain, Protocol, Socket, Type};

/// Maximum number of workers per address. Beyond this, the network card is the bottleneck.
const WORKERS_MAX: usize = 8;
/// Receive buffer of a UDP socket in bytes: room for about 4,000 questions while the worker is busy. The kernel may
/// grant less.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// The `listen` backlog of a TCP socket.
const TCP_BACKLOG: i32 = 128;
/// When binding port 0, the number of attempts to find a port that is free for both TCP and UDP.
const FREE_PORT_ATTEMPTS_MAX: usize = 16;
/// Hint for a port that cannot be bound.
const IN_USE: &str =
    "another DNS server may be using the port (see `ss -lnptu`); ports below 1024 need CAP_NET_BIND_SERVICE";

/// Sockets that are bound but not yet serving queries.
#[derive(Debug)]
pub struct Bound {
    sockets: Vec<(SocketAddr, Vec<UdpSocket>, TcpListener)>,
}

impl Bound {
    /// The bound addresses, each for UDP and TCP.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.sockets.iter().map(|(address, ..)| *address).collect()
    }

    /// Combines the sockets of two ports.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.sockets.extend(other.sockets);
        self
    }

    pub(crate) fn into_sockets(self) -> (Vec<UdpSocket>, Vec<TcpListener>) {
        let (udp, tcp): (Vec<_>, Vec<_>) = self.sockets.into_iter().map(|(_, udp, tcp)| (udp, tcp)).unzip();
        (udp.into_iter().flatten().collect(), tcp)
    }
}

/// Binds UDP and TCP on `port` of each address. With port 0, all sockets share one free port. As with the
/// HTTP listener, `::` also covers IPv4 unless an IPv4 address is listed.
///
/// # Errors
/// Fails if an address is not local or is in use, or if the process may not bind the port.
pub fn bind(addresses: &[IpAddr], port: u16) -> anyhow::Result<Bound> {
    if addresses.contains(&Ipv6Addr::UNSPECIFIED.into()) && !addresses.iter().any(IpAddr::is_ipv4) {
        let both = bind_port(&[addresses, &[IpAddr::V4(Ipv4Addr::UNSPECIFIED)]].concat(), port);
        // The IPv4 wildcard may be unavailable, for example if systemd-resolved holds 127.0.0.53:53.
        return both.or_else(|error| {
            let bound = bind_port(addresses, port)?;
            tracing::warn!("DNS is served over IPv6 only: {error:#}");
            Ok(bound)
        });
    }
    bind_port(addresses, port)
}

fn bind_port(addresses: &[IpAddr], port: u16) -> anyhow::Result<Bound> {
    let attempts = if port == 0 { FREE_PORT_ATTEMPTS_MAX } else { 1 };
    let mut attempt = 1;
    loop {
        match bind_all(addresses, port) {
            Err(error) if attempt < attempts && is_in_use(&error) => attempt += 1,
            result => return result,
        }
    }
}

fn is_in_use(error: &anyhow::Error) -> bool {
    let causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    causes.into_iter().any(|cause| cause.kind() == std::io::ErrorKind::AddrInUse)
}

fn bind_all(addresses: &[IpAddr], mut port: u16) -> anyhow::Result<Bound> {
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    let mut sockets = Vec::new();
    for address in addresses {
        let advised = |address: SocketAddr, result: std::io::Result<Socket>| {
            result
                .map_err(|error| not_bound(address.ip(), error, IN_USE))
                .with_context(|| format!("cannot listen for DNS on {address}"))
        };
        // Bind TCP first to detect a port that is in use: UDP sockets of the same user can share a port.
        let tcp_address = SocketAddr::new(*address, port);
        let tcp: TcpListener = advised(tcp_address, tcp_socket(tcp_address))?.into();
        let address = tcp.local_addr().context("cannot get the local address of the DNS listener")?;
        port = address.port();
        let udp = (0..workers).map(|_| advised(address, udp_socket(address)).map(UdpSocket::from));
        sockets.push((address, udp.collect::<anyhow::Result<Vec<_>>>()?, tcp));
    }
    Ok(Bound { sockets })
}

fn tcp_socket(address: SocketAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(TCP_BACKLOG)?;
    Ok(socket)
}

fn udp_socket(address: SocketAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_port(true)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    if address.ip().is_unspecified() {
        // A reply must come from the query's destination address, so the kernel has to report it with each
        // datagram.
        if address.is_ipv6() {
            socket.set_recv_pktinfo_v6()?;
        } else {
            socket.set_pktinfo_v4()?;
        }
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Socket options that socket2 lacks.
trait PacketInfo {
    fn set_pktinfo_v4(&self) -> std::io::Result<()>;
    fn set_recv_pktinfo_v6(&self) -> std::io::Result<()>;
}

impl PacketInfo for Socket {
    fn set_pktinfo_v4(&self) -> std::io::Result<()> {
        nix::sys::socket::setsockopt(self, nix::sys::socket::sockopt::Ipv4PacketInfo, &true)
            .map_err(Into::into)
    }

    fn set_recv_pktinfo_v6(&self) -> std::io::Result<()> {
        nix::sys::socket::setsockopt(self, nix::sys::socket::sockopt::Ipv6RecvPacketInfo, &true)
            .map_err(Into::into)
    }
}
