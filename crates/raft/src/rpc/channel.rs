//! A connection to one address that opens on demand and reconnects after a failure.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_base::protocol::OLDEST_SUPPORTED;
use corediscover_host::tasks::Spawner;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Connection, Identity, Method, RpcError};

/// Backoff after the first failed attempt. It doubles up to [`RETRY_WAIT_MAX`]. Short enough to reach a
/// restarted server well within one election timeout.
const RETRY_WAIT_FIRST: Duration = Duration::from_millis(20);
/// Maximum backoff between attempts: less than a quarter of the time that finding a new leader takes.
const RETRY_WAIT_MAX: Duration = Duration::from_millis(250);

struct State {
    connection: Option<Connection>,
    failures: u32,
    retry_at: Option<(Instant, RpcError)>,
}

/// Sends requests to one address and reconnects if necessary.
pub struct Channel {
    address: SocketAddr,
    /// The Raft id that the server at this address must have.
    expected: Option<u64>,
    identity: Arc<Identity>,
    spawner: Spawner,
    state: Mutex<State>,
    abandoned: CancellationToken,
}

impl Channel {
    /// Creates a channel without connecting. With `expected`, a server with another Raft id is rejected.
    pub fn new(
        address: SocketAddr,
        expected: Option<u64>,
        identity: Arc<Identity>,
        spawner: Spawner,
    ) -> Self {
        let state = Mutex::new(State { connection: None, failures: 0, retry_at: None });
        Self { address, expected, identity, spawner, state, abandoned: CancellationToken::new() }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a request and waits for the response. `wait` includes the time to connect.
    ///
    /// # Errors
    /// See [`RpcError`]. After a failure to connect, requests fail at once for a short time.
    pub async fn call(&self, method: Method, body: Bytes, wait: Duration) -> Result<Bytes, RpcError> {
        self.call_speaking(OLDEST_SUPPORTED, method, body, wait).await
    }

    /// Like [`Self::call`], for a request that needs at least this protocol version. It is not sent to an
    /// older agent.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn call_speaking(
        &self,
        protocol: u32,
        method: Method,
        body: Bytes,
        wait: Duration,
    ) -> Result<Bytes, RpcError> {
        let begin = Instant::now();
        let connection = tokio::time::timeout(wait, self.connection()).await.map_err(|_| {
            RpcError::Unreachable(format!("{}: no connection within {wait:?}", self.address))
        })??;
        if connection.peer().protocol < protocol {
            return Err(RpcError::TooOld(connection.peer().name.clone()));
        }
        tokio::select! {
            biased;
            response = connection.call(method, body, wait.saturating_sub(begin.elapsed())) => response,
            () = self.abandoned.cancelled() => {
                Err(RpcError::Lost(format!("the server at {} has moved to another address", self.address)))
            }
        }
    }

    /// Closes the channel permanently because the server has moved. Pending requests fail now instead of at
    /// their timeout.
    pub fn abandon(&self) {
        self.abandoned.cancel();
    }

    /// Whether the channel was closed permanently.
    pub fn is_abandoned(&self) -> bool {
        self.abandoned.is_cancelled()
    }

    /// Drops the connection, so that the next request opens a new one. Use it when a server does not respond:
    /// the connection may be dead without TCP having noticed yet.
    pub async fn reset(&self) {
        if let Some(connection) = self.state.lock().await.connection.take() {
            connection.close();
        }
    }

    /// Returns the open connection, or opens one.
    ///
    /// # Errors
    /// If the server is unreachable or refuses the connection.
    pub async fn connection(&self) -> Result<Connection, RpcError> {
        tokio::select! {
            biased;
            () = self.abandoned.cancelled() => {
                Err(RpcError::Unreachable(format!("the server at {} has moved to another address", self.address)))
            }
            connection = self.open_connection() => connection,
        }
    }

    async fn open_connection(&self) -> Result<Connection, RpcError> {
        let mut state = self.state.lock().await;
        if let Some(connection) = &state.connection
            && !connection.is_closed()
        {
            return Ok(connection.clone());
        }
        state.connection = None;
        if let Some((at, error)) = &state.retry_at
            && Instant::now() < *at
        {
            return Err(error.clone());
        }
        let opened =
            Connection::open(self.address, &self.identity, &self.spawner).await.and_then(|connection| {
                match self.expected {
                    Some(expected) if connection.peer().node != expected => Err(RpcError::Refused(format!(
                        "{} is now node {:016x} ({}), not {expected:016x}",
                        self.address,
                        connection.peer().node,
                        connection.peer().name
                    ))),
                    _ => Ok(connection),
                }
            });
        match opened {
            Ok(connection) => {
                state.failures = 0;
                state.retry_at = None;
                state.connection = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                let wait = RETRY_WAIT_FIRST.saturating_mul(1 << state.failures.min(8)).min(RETRY_WAIT_MAX);
                state.failures += 1;
                state.retry_at = Some((Instant::now() + wait, error.clone()));
                Err(error)
            }
        }
    }
}
