//! Creates and removes the plain Docker networks of applications, which exist only on this machine.

use std::collections::HashMap;
use std::fs::File;

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::{Ipam, NetworkCreateRequest, NetworkInspect};
use bollard::query_parameters::{ListContainersOptions, ListNetworksOptions};
use corediscover_host::hint::fault;

use super::{NOT_FOUND, has_status};
use crate::model::container::MachineNetwork;

/// Marks the networks that we have created.
const LABEL: &str = "corediscover.machine-network";
/// Docker before 25 creates two networks with one name if it gets both requests at once.
const LOCK: &str = "/run/corediscover-machine-networks.lock";

fn lock() -> anyhow::Result<File> {
    let file = File::create(LOCK).with_context(|| format!("cannot create {LOCK}"))?;
    file.lock().with_context(|| format!("cannot lock {LOCK}"))?;
    Ok(file)
}

pub(super) async fn provide(docker: &Docker, networks: &[MachineNetwork]) -> anyhow::Result<()> {
    for MachineNetwork { definition, is_external, .. } in networks {
        let (name, _lock) = (&definition.name, lock()?);
        let found = docker.inspect_network(name, None).await;
        if has_status(&found, NOT_FOUND) && *is_external {
            return Err(fault(
                format!("this machine has no network {name}"),
                "create it with `docker network create`",
            ));
        }
        if !has_status(&found, NOT_FOUND) {
            let found = found.with_context(|| format!("cannot inspect the network {name}"))?;
            if *is_external || implements(&found, definition) {
                continue;
            }
            let is_own = found.labels.is_some_and(|labels| labels.contains_key(LABEL));
            if !is_own || docker.remove_network(name).await.is_err() {
                return Err(fault(
                    format!("this machine has a network {name} with another driver, subnet or `internal`"),
                    "remove the application, remove the network on this machine with `docker network rm`, and deploy again",
                ));
            }
        }
        let mut request = definition.clone();
        request.labels.get_or_insert_default().insert(LABEL.to_owned(), name.clone());
        docker.create_network(request).await.with_context(|| format!("cannot create the network {name}"))?;
    }
    Ok(())
}

fn implements(found: &NetworkInspect, wanted: &NetworkCreateRequest) -> bool {
    let subnets = |ipam: &Option<Ipam>| -> Vec<String> {
        ipam.iter()
            .flat_map(|ipam| &ipam.config)
            .flatten()
            .filter_map(|config| config.subnet.clone())
            .collect()
    };
    // Docker ignores an IPv6 subnet unless IPv6 is on.
    let is_needed = |subnet: &&String| !subnet.contains(':') || wanted.enable_ipv6 == Some(true);
    found.driver.as_deref() == Some(wanted.driver.as_deref().unwrap_or("bridge"))
        && found.internal.unwrap_or_default() == wanted.internal.unwrap_or_default()
        && subnets(&wanted.ipam).iter().filter(is_needed).all(|subnet| subnets(&found.ipam).contains(subnet))
}

/// Removes the networks that we have created, and that not even a stopped container has.
pub(super) async fn remove_unused(docker: &Docker) -> anyhow::Result<()> {
    let (filters, _lock) = (HashMap::from([("label".to_owned(), vec![LABEL.to_owned()])]), lock()?);
    let networks = docker.list_networks(Some(ListNetworksOptions { filters: Some(filters) })).await?;
    for name in networks.into_iter().filter_map(|network| network.name) {
        let filters = Some(HashMap::from([("network".to_owned(), vec![name.clone()])]));
        let options = ListContainersOptions { all: true, filters, ..ListContainersOptions::default() };
        if docker.list_containers(Some(options)).await?.is_empty() {
            docker
                .remove_network(&name)
                .await
                .with_context(|| format!("cannot remove the network {name}"))?;
        }
    }
    Ok(())
}
