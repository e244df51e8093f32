//! Expires sessions and lock delays, and renews sessions, while this server is the leader.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{NoLeader, ProposeError, Replica, Topic};
use corediscover_catalog::state::tables::sessions::{Session, SessionCommand, Sessions};
use corediscover_catalog::state::{Command, Listed as _, TableCommand};
use corediscover_catalog::sync::Timekeeper;
use corediscover_host::platform::Platform;
use corediscover_raft::consensus::Server;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Debounce delay after a change to the session table.
const SETTLE: Duration = Duration::from_millis(50);
/// Retry delay while no majority confirms this leader. A new leader is confirmed within milliseconds.
const LEASE_PAUSE: Duration = Duration::from_millis(100);
/// Retry delay after a failed write.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// One server's session timers. They are used only while that server is the leader.
pub(crate) struct SessionClock {
    server: Server,
    replica: Arc<Replica>,
    platform: Arc<dyn Platform>,
    began: Instant,
    timekeeper: Mutex<Timekeeper>,
}

impl SessionClock {
    pub(crate) fn new(server: Server, replica: Arc<Replica>, platform: Arc<dyn Platform>) -> Arc<Self> {
        Arc::new(Self { server, replica, platform, began: Instant::now(), timekeeper: Mutex::default() })
    }

    /// Expires sessions and lock delays while `leading` is true, until `stop` is cancelled.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut leading: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut table = self.replica.watch(Topic::Table(Sessions::NAME));
        loop {
            let leads = *leading.borrow_and_update();
            let wait = if leads {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return Ok(()),
                    wait = self.check() => wait,
                }
            } else {
                None
            };
            let next = async {
                match wait {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = leading.changed() => if changed.is_err() {
                    // Consensus only stops when the server does.
                    stop.cancelled().await;
                    return Ok(());
                },
                () = next => {}
                () = table.changed(), if leads => tokio::time::sleep(SETTLE).await,
            }
        }
    }

    /// Expires sessions and lock delays that are due. Returns the delay until the next check, or `None` if
    /// nothing can expire.
    async fn check(&self) -> Option<Duration> {
        if !Timekeeper::is_needed(self.replica.snapshot().table::<Sessions>()) {
            return None;
        }
        let has_lease = self.server.has_lease().await;
        let (command, wait) = {
            let catalog = self.replica.snapshot();
            let table = catalog.table::<Sessions>();
            let mut timekeeper = self.timekeeper.lock();
            if !has_lease {
                timekeeper.skip(self.began.elapsed());
                return Some(LEASE_PAUSE);
            }
            if timekeeper.counts(table) {
                timekeeper.look(self.began.elapsed(), table)
            } else {
                let number = u64::try_from(self.platform.random_bits() >> 64).unwrap_or_default().max(1);
                (Some(SessionCommand::Count { timekeeper: number }), Duration::ZERO)
            }
        };
        let Some(command) = command else { return Some(wait) };
        match self.write(command).await {
            Ok(()) => Some(wait),
            Err(error) => {
                tracing::debug!(%error, "cannot write the expiry of sessions or lock delays");
                Some(RETRY_PAUSE)
            }
        }
    }

    /// Writes as the leader. Never forwards to another leader, which has its own timers.
    async fn write(&self, command: SessionCommand) -> Result<(), ProposeError> {
        let begins = if let SessionCommand::Count { timekeeper } = command { Some(timekeeper) } else { None };
        if let SessionCommand::TimeOver { sessions, .. } = &command {
            for id in sessions {
                tracing::info!(id, "invalidating a session that was not renewed within its TTL");
            }
        }
        self.server.write_as_leader(Command::Table(TableCommand::Sessions(command))).await?;
        if let Some(number) = begins {
            *self.timekeeper.lock() = Timekeeper::new(number, self.began.elapsed());
        }
        Ok(())
    }

    /// Renews a session and returns it; `None` if it does not exist any more.
    ///
    /// # Errors
    /// If this server is not tracking session TTLs, or not yet.
    pub(crate) fn renew(&self, id: &str) -> Result<Option<Arc<Session>>, NoLeader> {
        let catalog = self.replica.load();
        let renewed = self.timekeeper.lock().renew(self.began.elapsed(), catalog.table::<Sessions>(), id);
        renewed.map_err(|_| NoLeader)
    }
}
