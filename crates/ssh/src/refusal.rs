//! Opens a TCP connection, and distinguishes a firewall's rejection from a port on which nothing listens.
//!
//! Both fail with `ECONNREFUSED`. However, a closed port responds with a TCP reset, and the `REJECT` rule that ufw uses
//! responds with an ICMP error. With `IP_RECVERR`, Linux keeps that ICMP error in the socket's error queue.

use std::io::{Error, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::advise;
use nix::sys::socket::{setsockopt, sockopt};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Socket, Type};

/// Connects to sshd. The error has a hint that fits the kind of failure.
pub(super) fn connect(address: SocketAddr, timeout: Duration) -> anyhow::Result<TcpStream> {
    let socket =
        Socket::new(Domain::for_address(address), Type::STREAM, None).context("cannot create a socket")?;
    // The option only improves a message, and some sandboxes lack it.
    let has_queue = queue_errors(&socket, address, true).is_ok();
    let Err(error) = socket.connect_timeout(&address.into(), timeout) else {
        if has_queue {
            // With this option, a passing ICMP error would end the connection.
            queue_errors(&socket, address, false).context("cannot configure the connection")?;
        }
        return Ok(socket.into());
    };
    let is_rejected = error.kind() == ErrorKind::ConnectionRefused && has_queued_error(&socket);
    Err(explain(error, address, is_rejected))
}

fn queue_errors(socket: &Socket, address: SocketAddr, is_on: bool) -> nix::Result<()> {
    match address {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4RecvErr, &is_on),
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvErr, &is_on),
    }
}

/// `connect_timeout` has taken the socket's pending error, so only the error queue can still raise `POLLERR`.
fn has_queued_error(socket: &Socket) -> bool {
    let mut polled = [PollFd::new(socket, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().contains(PollFlags::ERR)
}

fn explain(error: Error, address: SocketAddr, is_rejected: bool) -> anyhow::Error {
    let port = address.port();
    let mut message = format!("cannot connect to {address}");
    let advice = if is_rejected {
        message += ": a firewall has rejected the connection";
        format!(
            "allow port {port} for this computer in that firewall. If the previous command has worked, the rule `ufw limit` may \
             be the cause: it rejects the sixth connection within 30 seconds. Wait that long, log in from this computer, and \
             exempt it with `sudo ufw prepend allow from \"${{SSH_CLIENT%% *}}\" to any port {port} proto tcp`"
        )
    } else if error.kind() == ErrorKind::ConnectionRefused {
        // A virtual machine's NAT, or a kernel before 5.8, hides the ICMP error.
        "check that sshd listens on that port. If the previous command has worked, a rate limit such as `ufw limit` may \
         be the cause: wait 30 seconds"
            .to_owned()
    } else {
        "check that the machine is on, sshd listens on that port and no firewall blocks it; use --timeout to wait longer"
            .to_owned()
    };
    advise(anyhow::Error::from(error).context(message), advice)
}
