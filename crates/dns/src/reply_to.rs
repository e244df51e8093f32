//! Addresses a UDP answer: it goes to the client, from the address at which the query arrived.

use std::io::IoSlice;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, sendmsg};

/// The address that a datagram was sent to. The answer must come from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LocalAddress {
    /// The address that the socket is bound to.
    Bound,
    /// An IPv4 address, on a wildcard socket.
    V4(Ipv4Addr),
    /// An IPv6 address on a wildcard socket, and its interface index, which link-local addresses need.
    V6(Ipv6Addr, u32),
}

/// [`LocalAddress`] as a control message for the kernel.
pub(crate) enum Control {
    None,
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl LocalAddress {
    pub(crate) fn of(message: &ControlMessageOwned) -> Option<Self> {
        match message {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Self::V4(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())))
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(Self::V6(Ipv6Addr::from(info.ipi6_addr.s6_addr), info.ipi6_ifindex))
            }
            _ => None,
        }
    }

    pub(crate) fn control(self) -> Control {
        match self {
            Self::Bound => Control::None,
            Self::V4(address) => {
                let address = in_addr { s_addr: u32::from_ne_bytes(address.octets()) };
                // The kernel's routing chooses the interface.
                Control::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: address, ipi_addr: address })
            }
            Self::V6(address, interface) => {
                let ipi6_ifindex = if address.is_unicast_link_local() { interface } else { 0 };
                Control::V6(in6_pktinfo { ipi6_addr: in6_addr { s6_addr: address.octets() }, ipi6_ifindex })
            }
        }
    }
}

impl Control {
    pub(crate) fn messages(&self) -> Vec<ControlMessage<'_>> {
        match self {
            Self::None => Vec::new(),
            Self::V4(info) => vec![ControlMessage::Ipv4PacketInfo(info)],
            Self::V6(info) => vec![ControlMessage::Ipv6PacketInfo(info)],
        }
    }
}

/// The destination of a UDP answer.
#[derive(Clone)]
pub(crate) struct ReplyTo {
    pub(crate) socket: Arc<UdpSocket>,
    pub(crate) peer: SockaddrStorage,
    pub(crate) local_address: LocalAddress,
}

impl ReplyTo {
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        socket_address(&self.peer)
    }

    /// Sends without waiting. Errors are ignored, since datagrams may be lost anyway.
    pub(crate) fn send(&self, bytes: &[u8]) {
        let control = self.local_address.control();
        let slices = [IoSlice::new(bytes)];
        let fd = self.socket.as_raw_fd();
        if let Err(error) =
            sendmsg(fd, &slices, &control.messages(), MsgFlags::MSG_DONTWAIT, Some(&self.peer))
        {
            tracing::debug!(%error, "a DNS answer could not be sent");
        }
    }
}

pub(crate) fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from((v6.ip(), v6.port()))))
}
