//! The part of the address test that runs on the machines, as `corediscover address --test`.
//!
//! The listener is a background process, so that all machines listen before any of them connects, however long their SSH
//! commands take to start.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use corediscover_host::console::Console;

use crate::model::addresses::{Check, Outcome, Port, Protocol, Request};
use crate::parallel::on_all_limited;

/// The arguments with which the binary reads a request from its standard input.
pub(crate) const COMMAND: [&str; 2] = ["address", "--test"];
/// A connection to this socket ends the listener. Only root can create or use it.
const CONTROL_SOCKET: &str = "/run/corediscover-address-test";
/// The listener ends by itself, in case `fleet up` was interrupted.
const LIFETIME: Duration = Duration::from_mins(10);
const TIMEOUT: Duration = Duration::from_secs(5);
const RESEND_INTERVAL: Duration = Duration::from_millis(500);
const CONNECTIONS_MAX: usize = 256;
const TOKEN_BYTES_MAX: usize = 128;
/// It is shorter than a token, so that the listener cannot amplify traffic.
const CONFIRMATION: &[u8] = b"ok";

/// Executes a request, and prints the response as one line.
pub fn respond(request: &str, output: &mut dyn Console) -> anyhow::Result<()> {
    let response = match serde_json::from_str(request).context("cannot parse the request")? {
        Request::Listen { token, ports, is_ipv6 } => start(&Request::Serve { token, ports, is_ipv6 })?,
        Request::Serve { token, ports, is_ipv6 } => return serve(&token, &ports, is_ipv6, output),
        Request::Connect { checks } => {
            serde_json::to_string(&on_all_limited(CONNECTIONS_MAX, &checks, connect, |_, _| {}))?
        }
        Request::Stop => serde_json::to_string(&stop()?)?,
    };
    output.data(&format!("{}\n", response.trim_end()))
}

/// Starts the listener, and returns its response.
fn start(request: &Request) -> anyhow::Result<String> {
    stop()?;
    let mut command = Command::new("/proc/self/exe");
    command.args(COMMAND).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().context("cannot start the listener")?;
    serde_json::to_writer(child.stdin.take().context("the listener has no input")?, request)?;
    let mut response = String::new();
    BufReader::new(child.stdout.take().context("the listener has no output")?).read_line(&mut response)?;
    ensure!(!response.is_empty(), "the listener has exited");
    Ok(response)
}

/// Ends the listener, if there is one, and waits until it has exited.
fn stop() -> anyhow::Result<()> {
    if let Ok(mut control) = UnixStream::connect(CONTROL_SOCKET) {
        control.set_read_timeout(Some(TIMEOUT))?;
        // The connection may end with a reset.
        drop(control.read(&mut [0]));
    }
    match std::fs::remove_file(CONTROL_SOCKET) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {CONTROL_SOCKET}"))
        }
        _ => Ok(()),
    }
}

/// Responds on the ports until a request stops the process, which also ends the threads.
fn serve(token: &str, ports: &[Port], is_ipv6: bool, output: &mut dyn Console) -> anyhow::Result<()> {
    let control = UnixListener::bind(CONTROL_SOCKET)?;
    let mut taken = Vec::new();
    for port in ports {
        let (address, token) = (SocketAddr::new(unspecified(is_ipv6), port.number), token.to_owned());
        let started = match port.protocol {
            Protocol::Tcp => {
                TcpListener::bind(address).map(|socket| thread::spawn(move || serve_tcp(&socket, &token)))
            }
            Protocol::Udp => {
                UdpSocket::bind(address).map(|socket| thread::spawn(move || serve_udp(&socket, &token)))
            }
        };
        match started {
            Err(error) if error.kind() == ErrorKind::AddrInUse => taken.push(port),
            started => drop(started?),
        }
    }
    output.data(&format!("{}\n", serde_json::to_string(&taken)?))?;
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || sender.send(control.accept()));
    // The connection must stay open until the process exits, because its end shows that the ports are free.
    std::mem::forget(receiver.recv_timeout(LIFETIME));
    Ok(())
}

fn serve_tcp(listener: &TcpListener, token: &str) {
    let confirm = |mut stream: TcpStream| -> io::Result<()> {
        // Connections are served in turn, so one from a port scanner must not delay the others for long.
        stream.set_read_timeout(Some(RESEND_INTERVAL))?;
        let mut received = vec![0; token.len()];
        stream.read_exact(&mut received)?;
        if received == token.as_bytes() { stream.write_all(CONFIRMATION) } else { Ok(()) }
    };
    for stream in listener.incoming().flatten() {
        // The peer reports a failure.
        drop(confirm(stream));
    }
}

fn serve_udp(socket: &UdpSocket, token: &str) {
    let mut received = [0; TOKEN_BYTES_MAX];
    while let Ok((length, sender)) = socket.recv_from(&mut received) {
        if received[..length] == *token.as_bytes() {
            drop(socket.send_to(CONFIRMATION, sender));
        }
    }
}

fn connect(check: &Check) -> Outcome {
    let (address, token) = (SocketAddr::new(check.address, check.port.number), check.token.as_deref());
    let result = match check.port.protocol {
        Protocol::Tcp => connect_tcp(address, token),
        Protocol::Udp => connect_udp(address, token.unwrap_or_default()),
    };
    let reason = match result.as_ref().map_err(io::Error::kind) {
        Ok(local) => return Outcome::Reached { source: local.ip() },
        Err(ErrorKind::TimedOut | ErrorKind::WouldBlock) => "no response".to_owned(),
        Err(ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable) => "no route".to_owned(),
        Err(ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => "another machine responds".to_owned(),
        Err(kind) => kind.to_string(),
    };
    Outcome::Failed { reason }
}

/// Returns the local address.
fn connect_tcp(address: SocketAddr, token: Option<&str>) -> io::Result<SocketAddr> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    if let Some(token) = token {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(token.as_bytes())?;
        let mut response = [0; CONFIRMATION.len()];
        stream.read_exact(&mut response)?;
        if response != CONFIRMATION {
            return Err(ErrorKind::InvalidData.into());
        }
    }
    stream.local_addr()
}

/// Returns the local address.
fn connect_udp(address: SocketAddr, token: &str) -> io::Result<SocketAddr> {
    // The socket is not connected yet, because a machine with several addresses may respond from another one.
    let socket = UdpSocket::bind((unspecified(address.is_ipv6()), 0))?;
    socket.set_read_timeout(Some(RESEND_INTERVAL))?;
    let (deadline, mut response) = (Instant::now() + TIMEOUT, [0; TOKEN_BYTES_MAX]);
    loop {
        socket.send_to(token.as_bytes(), address)?;
        match socket.recv(&mut response) {
            Ok(length) if response[..length] == *CONFIRMATION => {
                return socket.connect(address).and_then(|()| socket.local_addr());
            }
            Ok(_) => return Err(ErrorKind::InvalidData.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {}
            Err(error) => return Err(error),
        }
    }
}

fn unspecified(is_ipv6: bool) -> IpAddr {
    if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}
