//! Finds the user at the other end of a local TCP connection with `sock_diag(7)`. That is one hash lookup in the
//! kernel and needs no privileges, whereas reading `/proc/net/tcp` visits every connection of the machine.

use std::io::Read as _;
use std::net::{IpAddr, SocketAddr};

use nix::libc::{AF_NETLINK, NETLINK_SOCK_DIAG};
use socket2::{Socket, Type};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offsets of `nlmsg_type`, `idiag_state` and `idiag_uid` in the response.
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const UID_AT: usize = 80;

/// The UID of the socket that is connected from `client` to `server`. `None` if that socket is not in this
/// network namespace, or if the kernel lacks `tcp_diag`.
pub fn of_client(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mut socket =
        Socket::new(AF_NETLINK.into(), Type::DGRAM.nonblocking(), Some(NETLINK_SOCK_DIAG.into())).ok()?;
    // The kernel queues its response before `send` returns.
    socket.send(&request(client, server)).ok()?;
    let mut buffer = [0; 512];
    let length = socket.read(&mut buffer).ok()?;
    let uid = buffer[..length].get(UID_AT..)?.first_chunk()?;
    // The lookup also finds listening sockets, and closed ones whose UID is always 0.
    let is_found = buffer[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes())
        && buffer[STATE_AT] == TCP_ESTABLISHED;
    is_found.then_some(u32::from_ne_bytes(*uid))
}

fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let mut bytes = REQUEST_BYTES.to_ne_bytes().to_vec();
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    bytes.extend(NLM_F_REQUEST.to_ne_bytes());
    bytes.extend([0; 8]); // The sequence number and the port id.
    bytes.extend([if client.is_ipv4() { AF_INET } else { AF_INET6 }, IPPROTO_TCP, 0, 0]);
    bytes.extend([0xff; 4]); // Any state.
    bytes.extend(client.port().to_be_bytes());
    bytes.extend(server.port().to_be_bytes());
    for address in [client.ip(), server.ip()] {
        match address {
            IpAddr::V4(address) => bytes.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => bytes.extend(address.octets()),
        }
    }
    bytes.extend([0; 4]); // Any interface.
    bytes.extend([0xff; 8]); // INET_DIAG_NOCOOKIE.
    bytes
}
