//! Opens the resolver's sockets, and passes them through systemd's file descriptor store.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;

use corediscover_catalog::network::RESOLVER;
use listenfd::ListenFd;
use sd_notify::NotifyState;
use socket2::{Domain, SockRef, Socket, Type};

pub(super) const PORT: u16 = 53;
const STORED_NAME: NotifyState<'static> = NotifyState::FdName("resolver");

/// By bridge.
pub(crate) type Sockets = BTreeMap<String, UdpSocket>;

pub(super) fn bind(bridge: &str) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(bridge.as_bytes()))?;
    socket.bind(&SocketAddr::from((RESOLVER, PORT)).into())?;
    Ok(socket.into())
}

/// Returns `None` if the bridge has been deleted.
pub(super) fn bridge_of(socket: &impl AsFd) -> Option<String> {
    String::from_utf8(SockRef::from(socket).device().ok()??).ok()
}

/// Takes the sockets of the previous process. systemd's copies are closed, because a socket that nobody reads would
/// keep the queries from systemd-resolved after a crash.
pub(crate) fn inherited() -> Sockets {
    let mut passed = ListenFd::from_env();
    let sockets: Vec<_> =
        (0..passed.len()).filter_map(|position| passed.take_udp_socket(position).ok()?).collect();
    if !sockets.is_empty()
        && let Err(error) = sd_notify::notify(&[NotifyState::FdStoreRemove, STORED_NAME])
    {
        tracing::warn!(%error, "cannot notify systemd");
    }
    sockets.into_iter().filter_map(|socket| Some((bridge_of(&socket)?, socket))).collect()
}

pub(super) fn store(socket: &impl AsFd) {
    if let Err(error) = sd_notify::notify_with_fds(&[NotifyState::FdStore, STORED_NAME], &[socket.as_fd()]) {
        tracing::warn!(%error, "cannot leave the resolver's socket with systemd");
    }
}
