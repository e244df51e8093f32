//! The leader's task that creates the cluster CA and renews its root certificate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, ReadMode, Replica};
use corediscover_base::names::uuid_text;
use corediscover_catalog::state::tables::cluster_ca::{CaRoot, ClusterCa, SetClusterCa};
use corediscover_catalog::state::{Command, TableCommand};
use corediscover_host::tls::cluster_ca::{new_key, new_root};
use tokio::sync::watch;
use tokio::time::sleep;

use super::while_leading;

/// Consul's default for `leaf_cert_ttl`.
const LEAF_TTL: Duration = Duration::from_hours(72);
const CHECK_INTERVAL: Duration = Duration::from_hours(1);
/// A new leader may refuse the first write, so the first retries come early and are not logged.
const RETRY_FIRST: Duration = Duration::from_millis(20);
/// The maximum backoff. Older servers may have to be upgraded first.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// This server's configuration of the CA.
#[derive(Default)]
pub(crate) struct CaSettings {
    /// Whether to create a missing CA. An existing one is maintained by every leader.
    pub(crate) enabled: bool,
    /// Whether `connect.enabled` is not set. An upgrade then creates no CA, because that could prevent a downgrade.
    pub(crate) is_default: bool,
    pub(crate) leaf_ttl: Option<Duration>,
    pub(crate) cluster_id: Option<String>,
}

pub(crate) struct CaTask {
    pub(crate) settings: CaSettings,
    /// Set when this process takes part in the bootstrap of its cluster.
    pub(crate) has_formed_cluster: Arc<AtomicBool>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
}

impl CaTask {
    pub(crate) async fn run(self, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
        while_leading(leading, || self.lead()).await
    }

    async fn lead(&self) -> ! {
        self.write_with_retries().await;
        if self.settings.is_default && self.replica.load().table::<ClusterCa>().root.is_none() {
            tracing::info!(
                "this cluster has no CA; Connect-native services need `connect {{ enabled = true }}` on the servers"
            );
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            self.write_with_retries().await;
        }
    }

    async fn write_with_retries(&self) {
        let (mut backoff, mut has_warned) = (RETRY_FIRST, false);
        while let Err(error) = self.write().await {
            if backoff == RETRY_MAX && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("cannot write the cluster CA, retrying: {error:#}");
            }
            sleep(backoff).await;
            backoff = RETRY_MAX.min(backoff * 2);
        }
    }

    async fn write(&self) -> anyhow::Result<()> {
        // The replica must include what earlier leaders wrote.
        self.consensus.barrier(ReadMode::Default).await?;
        let catalog = self.replica.snapshot();
        let is_new = self.has_formed_cluster.load(Ordering::Relaxed);
        let may_create = self.settings.enabled || (self.settings.is_default && is_new);
        if !may_create && catalog.table::<ClusterCa>().root.is_none() {
            return Ok(());
        }
        let ca = self.settings.wanted(catalog.table(), jiff::Timestamp::now().as_second())?;
        if ca != *catalog.table() {
            let command = SetClusterCa { ca: Box::new(ca), if_index: catalog.table_index::<ClusterCa>() };
            self.consensus.propose(Command::Table(TableCommand::ClusterCa(command))).await?;
            tracing::info!("wrote the cluster CA");
        }
        Ok(())
    }
}

impl CaSettings {
    /// The root is renewed with the same key halfway through its lifetime, so it outlasts every certificate it signs.
    fn wanted(&self, current: &ClusterCa, now: i64) -> anyhow::Result<ClusterCa> {
        let Some(root) = &current.root else {
            let key = new_key()?.private;
            let id = self.cluster_id.clone().unwrap_or_else(|| uuid_text(rand::random()));
            let root = new_root(&key, format!("{id}.consul"), self.leaf_ttl.unwrap_or(LEAF_TTL))?;
            return Ok(ClusterCa { root: Some(root.into()), key });
        };
        let leaf_ttl = self.leaf_ttl.unwrap_or(root.leaf_ttl);
        let root = if root.certificate.is_half_expired(now) {
            let renewed = new_root(&current.key, root.trust_domain.clone(), leaf_ttl)?;
            CaRoot { intermediate: root.intermediate.clone(), ..renewed }
        } else {
            CaRoot { leaf_ttl, ..CaRoot::clone(root) }
        };
        Ok(ClusterCa { root: Some(root.into()), key: current.key.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_renewed_with_the_same_key_after_five_years() {
        let settings = CaSettings::default();
        let after = |years: i64| jiff::Timestamp::now().as_second() + years * 365 * 86_400;
        let first = settings.wanted(&ClusterCa::default(), after(0)).unwrap();
        assert_eq!(settings.wanted(&first, after(4)).unwrap(), first);
        let renewed = settings.wanted(&first, after(6)).unwrap();
        assert_eq!(renewed.key, first.key);
        assert_ne!(renewed.root, first.root);
    }
}
