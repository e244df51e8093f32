//! The network that agents use: this machine's, or in tests a simulated one with faults.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::RcvBufForce;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

#[cfg(any(test, feature = "simulation"))]
use crate::simulation::network as simulated;

/// The listen backlog. With the usual 128, a server that hundreds of agents join at once would appear to be
/// down.
const BACKLOG: u32 = 4096;
/// Receive buffer of a UDP socket in bytes. When hundreds of agents start at once, more gossip arrives before it can be read
/// than fits into the usual 208 KiB.
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// Idle time after which the kernel sends keep-alive probes. A machine that lost power sends nothing, and an idle
/// connection to it would otherwise stay open forever.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Interval between keep-alive probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Time without any reply after which the kernel closes the connection; long enough to plug a cable back in.
const UNANSWERED_MAX: Duration = Duration::from_secs(30);
/// The TLS exporter label for the channel binding (RFC 8446, 7.5).
const BINDING_LABEL: &[u8] = b"EXPORTER-corediscover-rpc";
/// Length of the channel binding in bytes.
pub const BINDING_BYTES: usize = 32;

/// A machine's access to a network.
#[derive(Debug, Clone, Default)]
pub enum Network {
    /// This machine's network.
    #[default]
    Host,
    /// A simulated machine's network.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Host),
}

impl Network {
    /// Listens for connections.
    ///
    /// # Errors
    /// For this and all other methods: the operating system's errors.
    #[allow(
        clippy::unused_async,
        reason = "consistent with the other socket constructors; it also needs the runtime"
    )]
    pub async fn listen(&self, at: SocketAddr) -> io::Result<Listener> {
        match self {
            Self::Host => {
                let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
                socket.set_reuseaddr(true)?;
                socket.bind(at)?;
                socket.listen(BACKLOG).map(Listener::Host)
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(host) => host.listen(at).map(Listener::Simulated),
        }
    }

    /// Connects, optionally from the address `from`. Small writes are sent at once, and the connection closes when
    /// the other side has not replied for half a minute.
    ///
    /// # Errors
    /// The operating system's error, possibly only after minutes.
    pub async fn connect(&self, from: Option<IpAddr>, to: SocketAddr) -> io::Result<Stream> {
        match self {
            Self::Host => {
                let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
                if let Some(from) =
                    from.filter(|from| !from.is_unspecified() && from.is_ipv4() == to.is_ipv4())
                {
                    socket.bind(SocketAddr::new(from, 0))?;
                }
                let stream = socket.connect(to).await?;
                prepare(&stream)?;
                Ok(Stream::Host(stream))
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(host) => host.connect(to).await.map(Stream::Simulated),
        }
    }

    /// Opens a UDP socket.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn datagrams(&self, at: SocketAddr) -> io::Result<Datagrams> {
        match self {
            Self::Host => {
                let socket = UdpSocket::bind(at).await?;
                enlarge_buffer(&socket);
                Ok(Datagrams::Host { socket, is_v6: at.is_ipv6() })
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(host) => host.datagrams(at).map(Datagrams::Simulated),
        }
    }
}

/// Converts an IPv4-mapped address, as an IPv6 socket reports it, to plain IPv4.
fn canonical(from: SocketAddr) -> SocketAddr {
    if from.ip().to_canonical().is_ipv4() {
        SocketAddr::new(from.ip().to_canonical(), from.port())
    } else {
        from
    }
}

/// Sets the options of all connections between agents: `TCP_NODELAY`, and timeouts that detect a dead peer.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(SILENCE_MAX).with_interval(PROBE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(UNANSWERED_MAX))
}

/// Grows a UDP socket's receive buffer to [`RECEIVE_BUFFER_BYTES`], or as far as the kernel allows: only a
/// privileged process can exceed `net.core.rmem_max`. Gossip tolerates dropped datagrams, so a failure is not
/// an error.
fn enlarge_buffer(socket: &UdpSocket) {
    let options = SockRef::from(socket);
    // The system's default may be larger.
    if options.recv_buffer_size().is_ok_and(|bytes| bytes < RECEIVE_BUFFER_BYTES)
        && setsockopt(socket, RcvBufForce, &RECEIVE_BUFFER_BYTES).is_err()
        && let Err(error) = options.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)
    {
        tracing::debug!(%error, "cannot enlarge the gossip receive buffer");
    }
}

/// Accepts connections.
#[derive(Debug)]
pub enum Listener {
    /// On this machine.
    Host(TcpListener),
    /// In a simulation.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Listener),
}

impl Listener {
    /// The next connection and its remote address, with the same options as in [`Network::connect`].
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Host(listener) => {
                let (stream, from) = listener.accept().await?;
                prepare(&stream)?;
                Ok((Stream::Host(stream), canonical(from)))
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(listener) => {
                let (stream, from) = listener.accept().await;
                Ok((Stream::Simulated(stream), from))
            }
        }
    }

    /// The bound address, with the actual port if port 0 was requested.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Host(listener) => listener.local_addr(),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(listener) => Ok(listener.address()),
        }
    }
}

/// A UDP socket.
#[derive(Debug)]
pub enum Datagrams {
    /// On this machine.
    Host {
        socket: UdpSocket,
        /// Whether this is an IPv6 socket, which represents IPv4 addresses as `::ffff:10.0.0.1`.
        is_v6: bool,
    },
    /// In a simulation.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Datagrams),
}

impl Datagrams {
    /// Waits until a datagram can be received.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Host { socket, .. } => socket.readable().await,
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(socket) => {
                socket.readable().await;
                Ok(())
            }
        }
    }

    /// Receives a datagram without waiting.
    ///
    /// # Errors
    /// `WouldBlock` if there is none, else the operating system's error.
    pub fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            Self::Host { socket, .. } => {
                let (length, from) = socket.try_recv_from(buffer)?;
                Ok((length, canonical(from)))
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(socket) => socket.try_receive(buffer),
        }
    }

    /// Sends a datagram, which may be lost.
    ///
    /// # Errors
    /// `WouldBlock` if the send buffer is full, else the operating system's error.
    pub fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        match self {
            Self::Host { socket, is_v6 } => {
                let to = match to.ip() {
                    IpAddr::V4(v4) if *is_v6 => SocketAddr::new(v4.to_ipv6_mapped().into(), to.port()),
                    _ => to,
                };
                socket.try_send_to(bytes, to).map(drop)
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(socket) => {
                socket.send(bytes, to);
                Ok(())
            }
        }
    }
}

/// A connection.
#[derive(Debug)]
pub enum Stream {
    /// On this machine.
    Host(TcpStream),
    /// On this machine, with TLS.
    Encrypted(Box<TlsStream<TcpStream>>),
    /// In a simulation.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Stream),
}

/// A TLS connection and its channel binding, a value that only the two endpoints know. A proof over that
/// value is valid only for this connection, so a man in the middle cannot relay it.
pub type Encrypted = (Stream, [u8; BINDING_BYTES]);

impl Stream {
    /// Splits the connection into its two directions, for two tasks.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Host(stream) => {
                let (reading, writing) = stream.into_split();
                (ReadHalf::Host(reading), WriteHalf::Host(writing))
            }
            Self::Encrypted(stream) => {
                let (reading, writing) = tokio::io::split(*stream);
                (ReadHalf::Encrypted(reading), WriteHalf::Encrypted(writing))
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => {
                (ReadHalf::Simulated(stream.reading), WriteHalf::Simulated(stream.writing))
            }
        }
    }

    /// Borrows the receiving direction.
    pub fn reader(&mut self) -> &mut (dyn AsyncRead + Send + Unpin) {
        match self {
            Self::Host(stream) => stream,
            Self::Encrypted(stream) => stream,
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => &mut stream.reading,
        }
    }

    /// Borrows the sending direction.
    pub fn writer(&mut self) -> &mut (dyn AsyncWrite + Send + Unpin) {
        match self {
            Self::Host(stream) => stream,
            Self::Encrypted(stream) => stream,
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => &mut stream.writing,
        }
    }

    /// Waits for the first byte from the peer, without consuming it.
    ///
    /// # Errors
    /// The operating system's error, or `UnexpectedEof` if the peer has closed the connection.
    pub async fn first_byte(&mut self) -> io::Result<u8> {
        match self {
            Self::Host(stream) => {
                let mut first = [0];
                match stream.peek(&mut first).await? {
                    0 => Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => Ok(first[0]),
                }
            }
            Self::Encrypted(_) => Err(io::ErrorKind::Unsupported.into()),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => stream.reading.first_byte().await,
        }
    }

    /// Performs the client side of a TLS handshake. `name` must be in the peer's certificate.
    ///
    /// # Errors
    /// If the peer does not speak TLS, or either side rejects the other's certificate.
    pub async fn encrypt(
        self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Encrypted> {
        match self {
            Self::Host(stream) => {
                let stream = TlsConnector::from(config).connect(name, stream).await?;
                let binding =
                    stream.get_ref().1.export_keying_material([0; BINDING_BYTES], BINDING_LABEL, None);
                Ok((Self::Encrypted(Box::new(stream.into())), binding.map_err(io::Error::other)?))
            }
            Self::Encrypted(_) => Err(io::ErrorKind::Unsupported.into()),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => {
                stream.pretend_to_encrypt().await.map(|stream| (Self::Simulated(stream), [0; BINDING_BYTES]))
            }
        }
    }

    /// Performs the server side of a TLS handshake.
    ///
    /// # Errors
    /// As [`Stream::encrypt`].
    pub async fn accept_encrypted(self, config: Arc<ServerConfig>) -> io::Result<Encrypted> {
        match self {
            Self::Host(stream) => {
                let stream = TlsAcceptor::from(config).accept(stream).await?;
                let binding =
                    stream.get_ref().1.export_keying_material([0; BINDING_BYTES], BINDING_LABEL, None);
                Ok((Self::Encrypted(Box::new(stream.into())), binding.map_err(io::Error::other)?))
            }
            Self::Encrypted(_) => Err(io::ErrorKind::Unsupported.into()),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => {
                stream.pretend_to_decrypt().await.map(|stream| (Self::Simulated(stream), [0; BINDING_BYTES]))
            }
        }
    }
}

/// The receiving half of a connection.
#[derive(Debug)]
pub enum ReadHalf {
    /// On this machine.
    Host(OwnedReadHalf),
    /// On this machine, with TLS.
    Encrypted(tokio::io::ReadHalf<TlsStream<TcpStream>>),
    /// In a simulation.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Reading),
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Host(half) => Pin::new(half).poll_read(cx, buffer),
            Self::Encrypted(half) => Pin::new(half).poll_read(cx, buffer),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(half) => Pin::new(half).poll_read(cx, buffer),
        }
    }
}

/// The sending half of a connection.
#[derive(Debug)]
pub enum WriteHalf {
    /// On this machine.
    Host(OwnedWriteHalf),
    /// On this machine, with TLS. Written data may be buffered until it is flushed.
    Encrypted(tokio::io::WriteHalf<TlsStream<TcpStream>>),
    /// In a simulation.
    #[cfg(any(test, feature = "simulation"))]
    Simulated(simulated::Writing),
}

impl AsyncWrite for WriteHalf {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Host(half) => Pin::new(half).poll_write(cx, bytes),
            Self::Encrypted(half) => Pin::new(half).poll_write(cx, bytes),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(half) => Pin::new(half).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Host(half) => Pin::new(half).poll_flush(cx),
            Self::Encrypted(half) => Pin::new(half).poll_flush(cx),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Host(half) => Pin::new(half).poll_shutdown(cx),
            Self::Encrypted(half) => Pin::new(half).poll_shutdown(cx),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(half) => Pin::new(half).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Datagrams, Network};

    #[tokio::test]
    async fn burst_of_datagrams_is_buffered_until_read() {
        // More than fit into a buffer of the usual size.
        const COUNT: usize = 400;
        let socket = Network::Host.datagrams("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let Datagrams::Host { socket: bound, .. } = &socket else { panic!("not a socket of this machine") };
        let address = bound.local_addr().unwrap();
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..COUNT {
            sender.send_to(b"news", address).unwrap();
        }
        let reading = async {
            let mut count = 0;
            while count < COUNT {
                match socket.try_receive(&mut [0; 16]) {
                    Ok(_) => count += 1,
                    Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                        socket.readable().await.unwrap();
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        };
        tokio::time::timeout(Duration::from_mins(1), reading).await.expect("no datagram is lost");
    }

    #[tokio::test]
    async fn ipv6_socket_exchanges_datagrams_with_an_ipv4_peer() {
        let socket = Network::Host.datagrams("[::]:0".parse().unwrap()).await.unwrap();
        let peer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = peer.local_addr().unwrap();
        // The runtime learns with a delay that a socket is ready.
        let is_early = |error: &std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
        loop {
            match socket.try_send(b"ping", address) {
                Err(error) if is_early(&error) => tokio::task::yield_now().await,
                sent => break sent.unwrap(),
            }
        }
        let mut buffer = [0; 16];
        let (_, from) = peer.recv_from(&mut buffer).await.unwrap();
        peer.send_to(b"pong", from).await.unwrap();
        let received = loop {
            match socket.try_receive(&mut buffer) {
                Err(error) if is_early(&error) => socket.readable().await.unwrap(),
                received => break received.unwrap(),
            }
        };
        assert_eq!(received, (4, address));
    }
}
