//! Checks whether the clusters have formed and are federated.

use std::net::Ipv4Addr;

use anyhow::{Context as _, bail};
use corediscover_doctor::status::{self, Status};
use serde_json::Value;

use crate::datacenters::Datacenter;
use crate::{dns_probe, machine};

/// Reads the cluster's state from the first machine that responds.
pub(crate) async fn read_status(addresses: &[Ipv4Addr]) -> Option<Status> {
    for address in addresses {
        let client = machine::client(*address).ok()?;
        if let Ok(status) = status::read(&client).await {
            return Some(status);
        }
    }
    None
}

pub(crate) fn is_ready(status: &Status, machines: usize) -> bool {
    !status.leader.is_empty()
        && status.members.iter().filter(|member| member.status == "alive").count() >= machines
}

/// Checks that every machine responds, reports the same leader, and sees all nodes passing. Fails with the
/// first unmet condition.
pub(crate) async fn check_cluster(addresses: &[Ipv4Addr]) -> anyhow::Result<()> {
    let mut leaders = std::collections::BTreeSet::new();
    for address in addresses {
        let client = machine::client(*address)?;
        let leader =
            client.status_leader().await.with_context(|| format!("machine {address} does not respond"))?;
        leaders.insert(
            leader.filter(|leader| !leader.is_empty()).with_context(|| format!("{address} has no leader"))?,
        );
        let passing: Vec<Value> = client
            .get_json("/v1/health/state/passing", &[("stale", "")])
            .await
            .with_context(|| format!("machine {address} does not list its checks"))?;
        let nodes = passing.iter().filter(|check| check["CheckID"] == "serfHealth").count();
        if nodes < addresses.len() {
            bail!("machine {address} sees {nodes} of {} nodes passing", addresses.len());
        }
        dns_probe::has_address(*address, "consul.service.consul").await?;
    }
    if leaders.len() > 1 {
        bail!(
            "the machines report different leaders: {}",
            leaders.into_iter().collect::<Vec<_>>().join(", ")
        );
    }
    Ok(())
}

/// Checks that the datacenters after the first are ready, and that every machine can read from every other
/// datacenter. Fails with the first unmet condition.
pub(crate) async fn check_federation(datacenters: &[Datacenter]) -> anyhow::Result<()> {
    for datacenter in datacenters.iter().skip(1) {
        check_cluster(&datacenter.addresses).await?;
    }
    for target in datacenters {
        let name = target.name();
        let others = datacenters.iter().filter(|other| other.number != target.number);
        for address in others.flat_map(|other| &other.addresses) {
            machine::client(*address)?
                .health_service("consul", &[("dc", name.as_str())])
                .await
                .with_context(|| format!("machine {address} cannot read from {name}"))?;
        }
    }
    Ok(())
}
