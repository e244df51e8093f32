//! A TCP port on the workstation's loopback addresses, which refuses the workstation's other users.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use corediscover_host::socket_owner;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Further connections wait until one is closed.
const CONNECTIONS_MAX: usize = 256;
/// The delay after a failure to accept, such as a lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// Other users must not be able to flood the terminal.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How often a free port is chosen again, because it is taken on `::1`.
const ATTEMPTS_MAX: usize = 10;

/// Prints a line on the operator's terminal.
pub(crate) type Notify = Arc<dyn Fn(String) + Send + Sync>;

/// The local users who may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Users {
    /// The user who runs the command, and root, who could take over the process anyway.
    Own,
    All,
}

pub struct LocalPort {
    listeners: Vec<TcpListener>,
    pub address: SocketAddr,
    users: Users,
}

impl LocalPort {
    /// Listens on `port`, or on a free port if it is 0.
    pub fn bind(port: u16, users: Users) -> io::Result<Self> {
        let mut attempts = 1;
        loop {
            let ipv4 = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
            let address = ipv4.local_addr()?;
            // Clients try `::1` first for `localhost`, and must not reach another program there.
            let listeners = match TcpListener::bind(SocketAddr::from((Ipv6Addr::LOCALHOST, address.port()))) {
                Ok(ipv6) => vec![ipv4, ipv6],
                // The workstation has no IPv6.
                Err(error) if error.kind() != ErrorKind::AddrInUse => vec![ipv4],
                Err(error) if port != 0 || attempts == ATTEMPTS_MAX => return Err(error),
                Err(_) => {
                    attempts += 1;
                    continue;
                }
            };
            return Ok(Self { listeners, address, users });
        }
    }

    /// Runs `handle` for each permitted connection. Dropping the future closes all connections.
    pub(crate) async fn serve<F>(self, notify: &Notify, handle: impl Fn(TcpStream) -> F) -> anyhow::Result<!>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let register = |listener: TcpListener| {
            listener.set_nonblocking(true).and_then(|()| tokio::net::TcpListener::from_std(listener))
        };
        let listeners = self.listeners.into_iter().map(register).collect::<io::Result<Vec<_>>>()?;
        let (mut connections, mut warned_at) = (JoinSet::new(), None::<Instant>);
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let accepted = std::future::poll_fn(|context| {
                let mut polls = listeners.iter().map(|listener| listener.poll_accept(context));
                polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            let Ok((socket, client)) = accepted.await else {
                tokio::time::sleep(ACCEPT_DELAY).await;
                continue;
            };
            if self.users == Users::Own
                && let Err(reason) = check_user(client, socket.local_addr()?)
            {
                if warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
                    warned_at = Some(Instant::now());
                    notify(format!("warning: a connection was refused, because {reason}"));
                }
                continue;
            }
            // This fails only if the client has already reset the connection.
            socket.set_nodelay(true).ok();
            connections.spawn(handle(socket));
        }
    }
}

fn check_user(client: SocketAddr, server: SocketAddr) -> Result<(), String> {
    // The quick lookup misses a client that has already closed its sending side.
    match socket_owner::of_client(client, server).or_else(|| owner_in_tables(client, server)) {
        Some(uid) if uid == 0 || uid == rustix::process::geteuid().as_raw() => Ok(()),
        Some(uid) => Err(format!("it came from another user of this computer (UID {uid})")),
        None => {
            Err("its user is unknown: it was closed at once, or came from outside this system".to_owned())
        }
    }
}

fn owner_in_tables(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter();
    tables
        .filter_map(|path| std::fs::read_to_string(path).ok())
        .find_map(|table| owner(&table, client, server))
}

/// Searches a table whose rows are `number local remote state queues timer retransmits uid timeout inode`.
fn owner(table: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    table.lines().find_map(|row| {
        let [_, local, remote, _, _, _, _, uid, _, inode, ..] =
            row.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        // A socket that its process has closed has no inode, and appears to belong to root.
        let is_match = inode != "0" && parse_address(local)? == client && parse_address(remote)? == server;
        uid.parse().ok().filter(|_| is_match)
    })
}

/// The kernel prints an address as native-endian 32-bit words.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ipv4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = ipv4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _};
    use std::net::{Shutdown, TcpStream};

    use super::{LocalPort, Users, check_user};

    #[test]
    fn half_closed_client_has_a_user_and_closed_client_has_none() {
        let port = LocalPort::bind(0, Users::Own).unwrap();
        for listener in &port.listeners {
            let server = listener.local_addr().unwrap();
            let client = TcpStream::connect(server).unwrap();
            let (mut accepted, address) = listener.accept().unwrap();
            assert_eq!(check_user(address, server), Ok(()));
            client.shutdown(Shutdown::Write).unwrap();
            assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
            assert_eq!(check_user(address, server), Ok(()));
            drop(client);
            assert!(check_user(address, server).unwrap_err().contains("its user is unknown"));
        }
    }

    #[test]
    fn port_that_is_taken_on_one_loopback_address_is_refused() {
        let mut port = LocalPort::bind(0, Users::Own).unwrap();
        let _last = port.listeners.pop();
        port.listeners.clear();
        let error = LocalPort::bind(port.address.port(), Users::Own).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
    }
}
