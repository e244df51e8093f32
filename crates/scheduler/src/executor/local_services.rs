//! Reads the local agent's services, and withdraws those of units that are about to stop.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_catalog::schedule::services::LocalService;
use corediscover_client::{AgentService, Client};
use corediscover_registration::service::{META_CONTAINER, WITHDRAWAL_REASON};
use tokio::time::timeout;

/// A hanging agent must not delay the stopping of exclusive units.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn read(client: &Client) -> anyhow::Result<Vec<LocalService>> {
    // In the other order, a new service could appear without its checks.
    let both = async { anyhow::Ok((client.agent_services().await?, client.agent_checks().await?)) };
    let (services, mut checks) = timeout(TIMEOUT, both).await??;
    checks.retain(|_, check| check.status != "passing");
    let convert = |mut service: AgentService| {
        let failing = || checks.values().filter(|check| check.service_id == service.id);
        LocalService {
            // The output is left out, because each change of it would be written to the log.
            failing: failing().next().map(|check| format!("the check {} is {}", check.id, check.status)),
            withdrawn: failing().any(|check| check.notes == WITHDRAWAL_REASON),
            source: service.meta.remove(META_CONTAINER).unwrap_or_default(),
            id: service.id,
            name: service.name,
        }
    };
    Ok(services.into_values().map(convert).collect())
}

/// Puts exactly the services with these ids into the executor's maintenance mode.
pub(super) async fn withdraw(
    client: &Client,
    services: &[LocalService],
    ids: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let all = async {
        for service in services.iter().filter(|service| service.withdrawn != ids.contains(&service.id)) {
            match client.service_maintenance(&service.id, !service.withdrawn, WITHDRAWAL_REASON).await {
                // The registrator has removed the service meanwhile.
                Err(error) if error.code() == Some(404) => {}
                result => result?,
            }
        }
        Ok(())
    };
    timeout(TIMEOUT, all).await?
}
