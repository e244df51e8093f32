//! The API's listeners: TCP with or without TLS, and Unix sockets.

use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::task::{Context, Poll};

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use corediscover_host::interfaces::not_bound;
use corediscover_host::{files, tls, unix_socket};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use corediscover_agent_core::acl::Peer;

/// An address to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// An IP address and port.
    Tcp(SocketAddr),
    /// The path of a unix socket.
    Unix(PathBuf),
}

/// The string is not a valid listen address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid listen address: use IP:PORT, [IPv6]:PORT or unix:///PATH")]
pub struct AddressError(String);

impl FromStr for Address {
    type Err = AddressError;
    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text.strip_prefix("unix://") {
            Some(path) if path.starts_with('/') => Ok(Self::Unix(PathBuf::from(path))),
            Some(_) => Err(AddressError(text.to_owned())),
            None => text.parse().map(Self::Tcp).map_err(|_| AddressError(text.to_owned())),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

enum Listener {
    /// With or without TLS.
    Tcp(TcpListener, Option<tls::SharedServerConfig>),
    Unix(UnixListener, PathBuf),
}

pub(super) enum Stream {
    Tcp {
        stream: TcpStream,
        peer: IpAddr,
        ends: Peer,
        tls: Option<tls::SharedServerConfig>,
        /// The listener's port, if it is bound to a loopback address.
        loopback_port: Option<u16>,
    },
    Unix(UnixStream),
}

/// Bound sockets.
pub struct Listeners(Vec<Listener>);

impl Listeners {
    /// The bound TCP addresses for plain HTTP, in the configured order.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.tcp_addresses(false)
    }

    /// The bound TCP addresses for HTTPS.
    pub fn https_addresses(&self) -> Vec<SocketAddr> {
        self.tcp_addresses(true)
    }

    fn tcp_addresses(&self, encrypted: bool) -> Vec<SocketAddr> {
        let address = |listener: &Listener| match listener {
            Listener::Tcp(listener, tls) if tls.is_some() == encrypted => listener.local_addr().ok(),
            _ => None,
        };
        self.0.iter().filter_map(address).collect()
    }

    /// Adds HTTPS listeners.
    ///
    /// # Errors
    /// If an address cannot be bound. The error names it.
    pub async fn add_https(
        &mut self,
        addresses: &[SocketAddr],
        tls: &tls::SharedServerConfig,
    ) -> anyhow::Result<()> {
        for address in addresses {
            let advice = "`ss -lntp` shows which program listens there; use another --https-port";
            let bound = TcpListener::bind(address)
                .await
                .map_err(|error| not_bound(address.ip(), error, advice))
                .with_context(|| format!("cannot listen for HTTPS on {address}"))?;
            self.0.push(Listener::Tcp(bound, Some(tls.clone())));
        }
        Ok(())
    }

    /// Sets the owner and permissions of the Unix socket files.
    ///
    /// # Errors
    /// If a file cannot be changed or the user does not exist. The error names the file or user.
    pub fn give(&self, rights: &unix_socket::Rights) -> anyhow::Result<()> {
        self.0.iter().try_for_each(|listener| match listener {
            Listener::Unix(_, path) => {
                rights.give(path).with_context(|| format!("unix_sockets: {}", path.display()))
            }
            Listener::Tcp(..) => Ok(()),
        })
    }

    pub(super) fn poll_accept(&self, context: &mut Context<'_>) -> Poll<std::io::Result<Stream>> {
        for listener in &self.0 {
            let accepted = match listener {
                Listener::Tcp(listener, tls) => listener.poll_accept(context).map_ok(|(stream, peer)| {
                    let bound = listener.local_addr().ok();
                    // A wildcard address would not identify the connection, and with it the client's user.
                    let local =
                        bound.filter(|own| !own.ip().is_unspecified()).or_else(|| stream.local_addr().ok());
                    let ends = Peer::Tcp { client: peer, listener: local };
                    let own = bound.filter(|own| own.ip().to_canonical().is_loopback());
                    let (peer, loopback_port) = (peer.ip().to_canonical(), own.map(|own| own.port()));
                    Stream::Tcp { stream, peer, ends, tls: tls.clone(), loopback_port }
                }),
                Listener::Unix(listener, _) => {
                    listener.poll_accept(context).map_ok(|(stream, _)| Stream::Unix(stream))
                }
            };
            if accepted.is_ready() {
                return accepted;
            }
        }
        Poll::Pending
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        for listener in &self.0 {
            if let Listener::Unix(_, path) = listener
                && let Err(error) = files::remove_if_there(path)
            {
                tracing::warn!(path = %path.display(), %error, "cannot remove the socket");
            }
        }
    }
}

/// Binds all addresses. A socket file without a listening process is replaced.
///
/// # Errors
/// If an address cannot be bound. The error names it.
pub async fn bind(addresses: &[Address]) -> anyhow::Result<Listeners> {
    let mut listeners = Listeners(Vec::new());
    for address in addresses {
        let advice =
            "`ss -lntp` shows which program listens there; use another --client address or --http-port";
        let bound = match address {
            Address::Tcp(address) => {
                let bound = TcpListener::bind(address).await.map(|listener| Listener::Tcp(listener, None));
                bound.map_err(|error| not_bound(address.ip(), error, advice))
            }
            Address::Unix(path) => bind_unix(path).await.hint(advice),
        };
        let bound = bound.with_context(|| format!("cannot listen for HTTP on {address}"))?;
        listeners.0.push(bound);
    }
    Ok(listeners)
}

async fn bind_unix(path: &Path) -> anyhow::Result<Listener> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket {
        let is_used = match UnixStream::connect(path).await {
            Ok(_) => true,
            // The listening process is alive, but its accept backlog is full.
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        anyhow::ensure!(!is_used, "another process listens on this socket");
        files::remove_if_there(path)?;
    }
    Ok(Listener::Unix(UnixListener::bind(path)?, path.to_owned()))
}
