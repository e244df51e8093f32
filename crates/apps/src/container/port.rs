//! Connects to a port of a container from inside its network namespace, for `app forward`.
//!
//! That also works on an internal network, and for a port that listens only on the container's loopback address.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bollard::Docker;
use corediscover_host::hint::WithHint as _;
use corediscover_tunnel::relay::{self, ConnectError};
use nix::sched::{CloneFlags, setns};
use tokio::sync::oneshot;

use super::{NOT_FOUND, connect, has_status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running container.
#[derive(PartialEq, Eq)]
struct Running {
    pid: i64,
    addresses: Vec<IpAddr>,
}

/// Runs the relay for a port of a container.
pub async fn relay_port(container: &str, port: u16) -> anyhow::Result<()> {
    let docker = connect().await?;
    relay::serve_port(|| open(docker.clone(), container.to_owned(), port)).await
}

async fn open(docker: Docker, container: String, port: u16) -> Result<tokio::net::TcpStream, ConnectError> {
    let running = inspect(&docker, &container).await?;
    let namespace = File::open(format!("/proc/{}/ns/net", running.pid));
    // If the container has just exited, another process may have its id.
    if inspect(&docker, &container).await? != running {
        return Err(ConnectError::Gone(anyhow!("the container {container} has restarted")));
    }
    let connection = async {
        let namespace = namespace.context("cannot open the container's network namespace")?;
        let (sender, receiver) = oneshot::channel();
        // A thread of the pool would stay in the namespace.
        std::thread::Builder::new()
            .spawn(move || drop(sender.send(connect_inside(&namespace, &running, port))))?;
        let socket = receiver.await??;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        anyhow::Ok(tokio::net::TcpStream::from_std(socket)?)
    };
    connection.await.map_err(ConnectError::Failed)
}

async fn inspect(docker: &Docker, container: &str) -> Result<Running, ConnectError> {
    let gone = || ConnectError::Gone(anyhow!("the container {container} is not running"));
    let result = docker.inspect_container(container, None).await;
    if has_status(&result, NOT_FOUND) {
        return Err(gone());
    }
    let description = result.context("cannot query Docker").map_err(ConnectError::Failed)?;
    let pid = description.state.and_then(|state| state.pid).filter(|pid| *pid > 0).ok_or_else(gone)?;
    let networks = description.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    let mut addresses: Vec<IpAddr> =
        networks.into_values().filter_map(|network| network.ip_address?.parse().ok()).collect();
    addresses.sort_unstable();
    Ok(Running { pid, addresses })
}

fn connect_inside(namespace: &File, running: &Running, port: u16) -> anyhow::Result<TcpStream> {
    setns(namespace, CloneFlags::CLONE_NEWNET).context("cannot enter the container's network namespace")?;
    // Loopback comes last, because PostgreSQL and others skip the password for local clients.
    let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    let mut first_error = None;
    for address in running.addresses.iter().chain(&loopback) {
        match TcpStream::connect_timeout(&SocketAddr::new(*address, port), CONNECT_TIMEOUT) {
            Ok(socket) => return Ok(socket),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.context("the container has no address")?)
        .with_context(|| format!("cannot connect to port {port} of the container"))
        .hint("use the port on which the service listens in its container; it may also be still starting")
}
