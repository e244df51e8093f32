//! Finds out which of a container's Docker networks belong to the cluster's container network.
//!
//! Each network is inspected by its ID when a container is found in it. A list of networks that was read earlier
//! could lack one that was created a moment ago.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Once;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectNetworkOptions;
use corediscover_base::container::facts::{Facts, NetworkMode};
use corediscover_catalog::network::DOCKER_LABEL;
use parking_lot::Mutex;

use super::facts::facts_of;
use super::lenient;

/// Docker's default network, which cannot have labels.
const DEFAULT_BRIDGE: &str = "bridge";

/// A cache of the inspected networks. Docker cannot change the labels of an existing network.
#[derive(Default)]
pub(super) struct Networks {
    /// The name in the cluster, or `None` for an ordinary Docker network, by network ID.
    names: Mutex<HashMap<String, Option<String>>>,
}

impl Networks {
    /// Empties the cache, so that deleted networks do not accumulate and denied requests are repeated.
    pub(super) fn clear(&self) {
        self.names.lock().clear();
    }

    /// Like [`facts_of`], with the container's memberships in the cluster's networks.
    ///
    /// # Errors
    /// If a network cannot be inspected. Treating it as an ordinary network could make a private service public.
    pub(super) async fn facts_of(
        &self,
        docker: &Docker,
        container: ContainerInspectResponse,
    ) -> Result<Facts, Error> {
        let ids = network_ids(&container);
        let mut facts = facts_of(container);
        if !facts.state.offers_services() {
            return Ok(facts);
        }
        for (key, id) in ids {
            if let Some(address) = facts.addresses.get(&key).cloned()
                && let Some(name) = self.name(docker, &id).await?
            {
                facts.cluster_networks.insert(name, address);
            }
        }
        // Either `docker run` was given the network's ID, or the container has been disconnected from the network.
        if let NetworkMode::Named(initial) = &facts.network
            && !facts.addresses.contains_key(initial)
        {
            match inspect(docker, initial).await {
                Ok(Some(name)) if facts.cluster_networks.contains_key(&name) => {
                    facts.network = NetworkMode::Named(name);
                }
                // In a named network, the unpublished ports would count as directly reachable.
                Ok(Some(_)) => facts.network = NetworkMode::None,
                Ok(None) | Err(Error::DockerResponseServerError { status_code: 404, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(facts)
    }

    async fn name(&self, docker: &Docker, id: &str) -> Result<Option<String>, Error> {
        if let Some(name) = self.names.lock().get(id) {
            return Ok(name.clone());
        }
        let name = inspect(docker, id).await?;
        self.names.lock().insert(id.to_owned(), name.clone());
        Ok(name)
    }
}

/// The names and IDs of the container's networks, without the default bridge.
fn network_ids(container: &ContainerInspectResponse) -> Vec<(String, String)> {
    let endpoints = container.network_settings.iter().flat_map(|settings| settings.networks.iter().flatten());
    endpoints
        .filter_map(|(name, endpoint)| Some((name.clone(), endpoint.network_id.clone()?)))
        .filter(|(name, id)| name != DEFAULT_BRIDGE && !id.is_empty())
        .collect()
}

/// Returns the name of a network, which is given by name or ID, if it is one of the cluster's.
async fn inspect(docker: &Docker, network: &str) -> Result<Option<String>, Error> {
    static DENIAL_LOGGED: Once = Once::new();
    match lenient::network(docker.inspect_network(network, None::<InspectNetworkOptions>).await) {
        Ok(found) => {
            let label = found.labels.unwrap_or_default().remove(DOCKER_LABEL);
            Ok(label.filter(|label| found.name.as_ref() == Some(label)))
        }
        Err(error) if is_denial(&error, network) => {
            DENIAL_LOGGED.call_once(|| {
                tracing::info!(
                    "Docker's socket denies access to networks, so all of them are treated as ordinary Docker \
                     networks; to use `corediscover network`, allow `GET /networks/ID` in the socket's proxy"
                );
            });
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Whether a socket proxy or an authorization plugin has refused the request.
fn is_denial(error: &Error, network: &str) -> bool {
    let Error::DockerResponseServerError { status_code, message } = error else { return false };
    match status_code {
        401 | 403 | 405 | 501 => true,
        // Docker's own message means that the network was deleted after the container was inspected.
        404 => *message != format!("network {network} not found"),
        _ => false,
    }
}
