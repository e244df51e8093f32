//! Transports for an SSH connection: TCP, a jump host (`ProxyJump`) or a command (`ProxyCommand`).

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::names;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockRef, TcpKeepalive};
use ssh2::{Channel, Session};

use super::channel::{NonBlockingGuard, directions, ready};
use super::refusal;
use crate::model::route::Route;

/// Idle time after which the kernel sends keep-alive probes.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(15);
/// Time without a reply after which the connection is closed.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes transferred at once through a jump host; an SSH packet holds 32 KiB.
const CHUNK_BYTES: usize = 32 << 10;
/// Maximum time to wait for data before the state of both sides is checked again.
const POLL_WAIT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// An open stream to sshd.
pub(super) struct Transport {
    pub(super) socket: OwnedFd,
    /// The machine's address, if the stream goes straight to it.
    pub(super) address: Option<IpAddr>,
    /// The other end, for messages.
    pub(super) peer: String,
    _command: Option<ProxyProcess>,
}

/// An authenticated session with a jump host.
pub(super) struct JumpHost {
    pub(super) session: Session,
    pub(super) transport: Transport,
}

/// A route to a machine in which every hop except the last is connected.
pub(super) enum LastHop<'a> {
    Direct,
    Through(JumpHost, &'a str),
    Command(&'a str),
}

/// The `ProxyCommand` process, which is killed on drop.
struct ProxyProcess(Child);

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        // The process may already have exited.
        let _gone = self.0.kill().and_then(|()| self.0.wait()).is_err();
    }
}

impl LastHop<'_> {
    /// Connects the last hop.
    pub(super) fn connect(self, route: &Route, timeout: Duration) -> anyhow::Result<Transport> {
        let (host, port) = (route.host.as_str(), route.port);
        match self {
            Self::Direct => {
                let (stream, address) = connect(host, port, timeout)?;
                let (peer, address) = (address.to_string(), Some(address.ip()));
                Ok(Transport { socket: stream.into(), address, peer, _command: None })
            }
            Self::Through(jump, name) => {
                let channel = jump
                    .session
                    .channel_direct_tcpip(host, port, None)
                    .with_context(|| format!("the jump host {name} cannot forward a connection to {host}:{port}"))
                    .hint(format!(
                        "check that the machine is on, and that {name} reaches it and allows `AllowTcpForwarding`. If the previous \
                         command has worked, a rate limit such as `ufw limit` on the machine may be the cause: wait 30 seconds"
                    ))?;
                let (ours, theirs) = UnixStream::pair().context("cannot create a socket pair")?;
                theirs.set_nonblocking(true).context("cannot create a socket pair")?;
                let work = move || drop(relay(&jump, channel, theirs));
                thread::Builder::new()
                    .name("jump".to_owned())
                    .spawn(work)
                    .context("cannot start a thread")?;
                let peer = format!("{host}:{port} behind {name}");
                Ok(Transport { socket: ours.into(), address: None, peer, _command: None })
            }
            Self::Command(line) => {
                let (ours, theirs) = UnixStream::pair().context("cannot create a socket pair")?;
                let input: OwnedFd = theirs.into();
                let output = input.try_clone().context("cannot duplicate a socket")?;
                let command = Command::new("sh")
                    .args(["-c", &format!("exec {line}")])
                    .stdin(input)
                    .stdout(output)
                    .spawn()
                    .with_context(|| format!("cannot run `{line}`"))?;
                let peer = format!("{host}:{port} behind `{line}`");
                Ok(Transport {
                    socket: ours.into(),
                    address: None,
                    peer,
                    _command: Some(ProxyProcess(command)),
                })
            }
        }
    }
}

/// Copies bytes in both directions between the jump host's channel and the local stream until either closes.
fn relay(jump: &JumpHost, mut channel: Channel, mut stream: UnixStream) -> anyhow::Result<()> {
    let _unblocked = NonBlockingGuard::new(&jump.session);
    let mut buffer = vec![0; CHUNK_BYTES];
    let (mut there, mut back): (Vec<u8>, Vec<u8>) = (Vec::new(), Vec::new());
    loop {
        let mut moved = false;
        if back.is_empty()
            && let Some(count) = ready(channel.read(&mut buffer))?
        {
            back.extend_from_slice(&buffer[..count]);
        }
        if !back.is_empty()
            && let Some(count) = ready(stream.write(&back))?
        {
            moved |= count > 0;
            back.drain(..count);
        }
        if there.is_empty()
            && let Some(count) = ready(stream.read(&mut buffer))?
        {
            if count == 0 {
                return Ok(());
            }
            there.extend_from_slice(&buffer[..count]);
        }
        if !there.is_empty()
            && let Some(count) = ready(channel.write(&there))?
        {
            moved |= count > 0;
            there.drain(..count);
        }
        if moved {
            continue;
        }
        if back.is_empty() && channel.eof() {
            return Ok(());
        }
        let mut wanted = if there.is_empty() { PollFlags::IN } else { PollFlags::empty() };
        let mut expected = directions(&jump.session);
        if !back.is_empty() {
            // Stop reading from the jump host until the buffer has been written.
            wanted |= PollFlags::OUT;
            expected.remove(PollFlags::IN);
        }
        let mut both = [PollFd::new(&jump.transport.socket, expected), PollFd::new(&stream, wanted)];
        match poll(&mut both, Some(&POLL_WAIT)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("cannot wait for the machine"),
        }
    }
}

fn connect(host: &str, port: u16, timeout: Duration) -> anyhow::Result<(TcpStream, SocketAddr)> {
    let addresses = names::resolve_blocking(host, port)
        .with_context(|| format!("cannot resolve `{host}`"))
        .hint("check the name, or use an IP address")?;
    let mut last = None;
    for address in addresses {
        match refusal::connect(address, timeout) {
            Ok(stream) => {
                keep_alive(&stream).context("cannot set keep-alive on the connection")?;
                return Ok((stream, address));
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last
        .unwrap_or_else(|| fault(format!("cannot resolve `{host}`"), "check the name, or use an IP address")))
}

/// Enables keep-alive, without which we would wait forever for a machine that has lost power.
fn keep_alive(stream: &TcpStream) -> std::io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_AFTER))?;
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))
}
