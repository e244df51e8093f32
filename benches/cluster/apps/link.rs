//! A slow link between the workstation and the machines, which also counts the bytes that the workstation sends.
//!
//! It is a TCP proxy in this process, because many kernels of virtual machines lack `netem`.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::machine::{Machine, TIMEOUT};

const SSH_PORT: u16 = 22;
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT: usize = 256;

pub(super) struct Link {
    sent: Arc<AtomicU64>,
    _proxies: JoinSet<Result<()>>,
}

struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Link {
    /// Makes the workstation's SSH connections to `machines` pass through a new link.
    pub(super) async fn install(
        workstation: &Machine,
        machines: &[Machine],
        round_trip: Duration,
    ) -> Result<Self> {
        let (sent, mut proxies, mut config) = (Arc::default(), JoinSet::new(), String::new());
        for Machine { address, gateway, .. } in machines {
            let listener = TcpListener::bind((gateway.as_str(), 0)).await?;
            let port = listener.local_addr()?.port();
            writeln!(config, "Host {address}\n  ProxyCommand /tools/busybox nc {gateway} {port}")?;
            proxies.spawn(serve(listener, address.clone(), round_trip / 2, Arc::clone(&sent)));
        }
        workstation.run_with(r#"echo "$1" >~/.ssh/config"#, &[&config], TIMEOUT).await?;
        Ok(Self { sent, _proxies: proxies })
    }

    /// The bytes that the workstation has sent since the last call.
    pub(super) fn take_sent(&self) -> u64 {
        self.sent.swap(0, Ordering::Relaxed)
    }
}

async fn serve(listener: TcpListener, machine: String, delay: Duration, sent: Arc<AtomicU64>) -> Result<()> {
    let mut streams = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        let server = TcpStream::connect((machine.as_str(), SSH_PORT)).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        streams.spawn(forward(from_client, to_server, delay, Arc::clone(&sent)));
        streams.spawn(forward(from_server, to_client, delay, Arc::default()));
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration, count: Arc<AtomicU64>) {
    let (queue, mut queued) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let receive = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            count.fetch_add(length as u64, Ordering::Relaxed);
            let chunk = Chunk { due: Instant::now() + delay, bytes: buffer[..length].to_vec() };
            if queue.send(chunk).await.is_err() {
                break;
            }
        }
    };
    let deliver = async move {
        while let Some(Chunk { due, bytes }) = queued.recv().await {
            if !delay.is_zero() {
                sleep_until(due).await;
            }
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(receive, deliver);
}
