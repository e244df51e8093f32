//! Docker queries for commands other than the registrator.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::Context as _;
use bollard::query_parameters::InspectNetworkOptions;
use corediscover_base::container::facts::NetworkMode;

use super::facts::facts_of;
use super::{DockerEngine, inspect_container, lenient, open};

/// Version information of a container engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineVersion {
    /// The engine's release, such as `20.10.24`.
    pub version: String,
    /// The newest API version that it supports.
    pub api: String,
}

/// Queries the version of the engine at `host`.
///
/// # Errors
/// If no engine responds.
pub async fn version(host: &str) -> anyhow::Result<EngineVersion> {
    let found = open(host).await?.version().await.context("cannot query Docker's version")?;
    Ok(EngineVersion {
        version: found.version.unwrap_or_default(),
        api: found.api_version.unwrap_or_default(),
    })
}

/// Returns the name and process id of a running container that has its own network and uses Docker's default
/// DNS server.
///
/// # Errors
/// If no engine responds.
pub async fn a_container(host: &str) -> anyhow::Result<Option<(String, u32)>> {
    let docker = open(host).await?;
    let listed = lenient::list(docker.list_containers(None).await).context("cannot list the containers")?;
    for id in listed.into_iter().filter_map(|container| container.id) {
        let Ok(found) = inspect_container(&docker, &id).await else { continue };
        // Skip containers with explicitly configured DNS servers.
        let given = found
            .host_config
            .as_ref()
            .is_some_and(|host| host.dns.as_ref().is_some_and(|dns| !dns.is_empty()));
        let pid = found.state.as_ref().and_then(|state| u32::try_from(state.pid?).ok());
        let facts = facts_of(found);
        let has_network = !given && matches!(facts.network, NetworkMode::Bridge | NetworkMode::Named(_));
        if let Some(pid) = pid.filter(|pid| *pid > 0 && has_network) {
            return Ok(Some((facts.name, pid)));
        }
    }
    Ok(None)
}

/// Returns the gateway of the default bridge network, which is the address at which containers reach this
/// machine, or `None` if there is none. Queries the engine at `DOCKER_HOST` or at the default socket.
///
/// # Errors
/// If no engine responds.
pub async fn bridge_address() -> anyhow::Result<Option<IpAddr>> {
    let engine = DockerEngine::connect(std::env::var("DOCKER_HOST").ok().as_deref()).await?;
    let network = engine
        .docker
        .inspect_network("bridge", None::<InspectNetworkOptions>)
        .await
        .context("cannot inspect Docker's default bridge network")?;
    let configurations = network.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    Ok(configurations.into_iter().find_map(|configuration| {
        let first = || first_address(configuration.subnet.as_deref()?);
        configuration.gateway.and_then(|gateway| gateway.parse().ok()).or_else(first)
    }))
}

/// The first address of a network, such as `172.17.0.1` in `172.17.0.0/16`. It is Docker's default gateway, which
/// engines before 23 do not report.
fn first_address(subnet: &str) -> Option<IpAddr> {
    match subnet.split_once('/')?.0.parse().ok()? {
        IpAddr::V4(network) => Some(Ipv4Addr::from_bits(network.to_bits().checked_add(1)?).into()),
        IpAddr::V6(network) => Some(Ipv6Addr::from_bits(network.to_bits().checked_add(1)?).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::first_address;

    #[test]
    fn a_bridge_without_a_gateway_uses_the_first_address() {
        assert_eq!(first_address("172.17.0.0/16").unwrap().to_string(), "172.17.0.1");
        assert_eq!(first_address("fd00:1::/64").unwrap().to_string(), "fd00:1::1");
        assert_eq!(first_address("172.17.0.0"), None);
    }
}
