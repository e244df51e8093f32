//! The leader's ACL maintenance task. `model::sync` decides what to write.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, Topic};
use corediscover_base::secret::Secret;
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::acl::AclTokens;
use corediscover_catalog::sync::{next_expiry, plan_acl};
use corediscover_host::platform::Platform;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Retry delay after a failed write. Older servers may have to be upgraded first.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Bounds on the delay until token expiry is checked again, since the wall clock can jump.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// One server's ACL maintenance task.
pub struct AclDuty {
    /// The secret of the initial management token in this server's configuration.
    pub management: Option<Secret>,
    /// The server's catalog.
    pub replica: Arc<Replica>,
    pub consensus: Arc<dyn Consensus>,
    /// The source of random numbers and wall-clock time.
    pub platform: Arc<dyn Platform>,
}

impl AclDuty {
    /// Runs until `stop` is cancelled, and writes only while `leading` is true.
    ///
    /// # Errors
    /// Never.
    pub async fn run(
        self,
        mut leading: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut table = self.replica.watch(Topic::Table(AclTokens::NAME));
        loop {
            let leads = *leading.borrow_and_update();
            let round = async {
                let wait = if leads { self.check().await } else { None };
                match wait {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => table.changed().await,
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
                () = round => {}
            }
        }
    }

    /// Writes pending ACL changes and returns the delay until the next check, or `None` if no token expires.
    async fn check(&self) -> Option<Duration> {
        match self.write().await {
            Ok(()) => {
                let left = next_expiry(&self.replica.load(), self.platform.wall_nanoseconds())?;
                Some(left.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX))
            }
            Err(error) => {
                tracing::warn!("cannot write the built-in ACL tokens and policies, retrying: {error:#}");
                Some(RETRY_PAUSE)
            }
        }
    }

    async fn write(&self) -> anyhow::Result<()> {
        // The replica must include what earlier leaders wrote.
        self.consensus.barrier(ReadMode::Default).await?;
        let (random, now) = (self.platform.random_bits(), self.platform.wall_nanoseconds());
        let catalog = self.replica.snapshot();
        let tokens = catalog.table::<AclTokens>();
        if tokens.bootstrapped() > 0
            && self.management.as_ref().is_some_and(|secret| tokens.with_secret(&secret.hash()).is_none())
        {
            tracing::warn!(
                "creating a management token, because no token has the secret in `acl.tokens.initial_management`. To \
                 revoke that secret, remove the setting from every agent, restart them, and delete the token"
            );
        }
        let commands = plan_acl(&catalog, self.management.as_ref(), random, now);
        for command in commands {
            self.consensus.propose(command).await?;
        }
        Ok(())
    }
}
