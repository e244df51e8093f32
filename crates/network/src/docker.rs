//! Lists, creates and removes Docker's networks, and finds the containers in them.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Context as _;
use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest, NetworkDisconnectRequest};
use bollard::query_parameters::{EventsOptions, ListContainersOptionsBuilder};
use corediscover_catalog::network::DOCKER_LABEL;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_host::docker_client;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_registration::application::{LABEL, Registration};
use corediscover_registration::directory::Asker;
use futures_util::StreamExt as _;

use crate::model::docker::DockerNetwork;
use crate::model::plan::{Network, is_own_bridge};

const TIMEOUT_SECONDS: u64 = 30;
const BRIDGE_OPTION: &str = "com.docker.network.bridge.name";
const PODMAN_COMPONENT: &str = "Podman Engine";
const PODMAN_ADVICE: &str = "install Docker 20.10 or later, or turn the network off on this machine";

#[derive(Clone)]
pub(crate) struct Docker(bollard::Docker);

impl Docker {
    pub(crate) async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let connect = async {
            let client = docker_client::new(&format!("unix://{}", socket.display()), TIMEOUT_SECONDS)?;
            let version = client.version().await?;
            Ok::<_, bollard::errors::Error>((client, version))
        };
        let (client, version) = connect
            .await
            .with_context(|| format!("cannot reach Docker at {}", socket.display()))
            .hint("install Docker, or start it with `systemctl start docker`; Podman is not supported")?;
        if version.components.iter().flatten().any(|component| component.name == PODMAN_COMPONENT) {
            return Err(fault("the container network does not support Podman", PODMAN_ADVICE));
        }
        Ok(Self(client))
    }

    pub(crate) async fn networks(&self) -> anyhow::Result<Vec<DockerNetwork>> {
        let listed = self.0.list_networks(None).await.context("cannot list Docker's networks")?;
        let networks = listed.into_iter().map(|network| {
            let has_label = network.labels.is_some_and(|labels| labels.contains_key(DOCKER_LABEL));
            let bridge = network.options.and_then(|mut options| options.remove(BRIDGE_OPTION));
            DockerNetwork {
                id: network.id.unwrap_or_default(),
                name: network.name.unwrap_or_default(),
                own_bridge: bridge.filter(|bridge| has_label && is_own_bridge(bridge)),
            }
        });
        Ok(networks.collect())
    }

    pub(crate) async fn create(&self, network: &Network, mtu: u32) -> anyhow::Result<()> {
        let mut options = vec![
            (BRIDGE_OPTION, network.bridge.clone()),
            ("com.docker.network.bridge.enable_ip_masquerade", "false".to_owned()),
            ("com.docker.network.driver.mtu", mtu.to_string()),
        ];
        // Our rules cannot override those in Docker's own nftables table, so they must protect the containers alone.
        if self.uses_nftables().await? {
            options.push(("com.docker.network.bridge.gateway_mode_ipv4", "nat-unprotected".to_owned()));
        }
        let addresses = IpamConfig {
            subnet: Some(network.subnet.to_string()),
            ip_range: Some(network.block.to_string()),
            gateway: Some(network.gateway().to_string()),
            auxiliary_addresses: Some(
                network
                    .reserved_addresses()
                    .map(|(name, address)| (name.to_owned(), address.to_string()))
                    .collect(),
            ),
        };
        let request = NetworkCreateRequest {
            name: network.name.clone(),
            driver: Some("bridge".to_owned()),
            enable_ipv6: Some(false),
            ipam: Some(Ipam {
                driver: Some("default".to_owned()),
                config: Some(vec![addresses]),
                options: None,
            }),
            options: Some(options.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()),
            labels: Some(HashMap::from([(DOCKER_LABEL.to_owned(), network.name.clone())])),
            ..NetworkCreateRequest::default()
        };
        self.0
            .create_network(request)
            .await
            .with_context(|| format!("Docker cannot create the network {} with {}", network.name, network.subnet))
            .hint(
                "remove any other Docker network with these addresses; if a firewall has removed Docker's own rules, \
                 run `systemctl restart docker`",
            )?;
        tracing::info!(name = network.name, block = %network.block, "created a Docker network");
        Ok(())
    }

    async fn uses_nftables(&self) -> anyhow::Result<bool> {
        let info = self.0.info().await.context("cannot read Docker's settings")?;
        let driver = info.firewall_backend.and_then(|backend| backend.driver);
        Ok(driver.is_some_and(|driver| driver.starts_with("nftables")))
    }

    pub(crate) async fn remove(&self, network: &DockerNetwork) -> anyhow::Result<()> {
        let removed = self.0.remove_network(&network.id).await;
        removed.with_context(|| format!("Docker cannot remove the network {}", network.name))?;
        tracing::info!(name = network.name, "removed a Docker network");
        Ok(())
    }

    /// The number of containers that hold an address in the network.
    pub(crate) async fn addresses_in_use(&self, network: &DockerNetwork) -> anyhow::Result<usize> {
        let details = self.0.inspect_network(&network.id, None).await;
        let details =
            details.with_context(|| format!("cannot inspect the Docker network {}", network.name))?;
        Ok(details.containers.map_or(0, |containers| containers.len()))
    }

    /// The names of the network's containers. Stopped ones are included, because they cannot start without the network.
    pub(crate) async fn containers(&self, network: &DockerNetwork) -> anyhow::Result<Vec<String>> {
        let options = ListContainersOptionsBuilder::default().all(true).build();
        let listed =
            self.0.list_containers(Some(options)).await.context("cannot list Docker's containers")?;
        // Docker's own filter also matches a name such as `db` against the beginning of other networks' ids.
        let attached = listed.into_iter().filter(|container| {
            let networks =
                container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
            networks.is_some_and(|networks| networks.contains_key(&network.name))
        });
        // A container has a further name of the form `/PARENT/ALIAS` for each link to it.
        let names = attached.flat_map(|container| container.names.unwrap_or_default());
        let mut names: Vec<String> = names
            .map(|name| name.trim_start_matches('/').to_owned())
            .filter(|name| !name.contains('/'))
            .collect();
        names.sort();
        Ok(names)
    }

    /// Describes the container with this address. A container that is still starting is not in Docker's list of
    /// containers, but its network already has it.
    pub(crate) async fn asker(&self, network: &str, address: Ipv4Addr) -> anyhow::Result<Asker> {
        let endpoints = self.0.inspect_network(network, None).await?.containers.unwrap_or_default();
        let prefix = format!("{address}/");
        let mut endpoints = endpoints.into_iter();
        let found = endpoints
            .find(|(_, endpoint)| endpoint.ipv4_address.as_ref().is_some_and(|own| own.starts_with(&prefix)));
        let (id, _) = found.with_context(|| format!("no container has the address {address}"))?;
        let container = self.0.inspect_container(&id, None).await?;
        let name = container.name.as_deref().unwrap_or_default().trim_start_matches('/');
        let label = container.config.as_ref().and_then(|config| config.labels.as_ref()?.get(LABEL));
        let networks = container.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        let addresses = networks
            .into_iter()
            .filter_map(|(name, endpoint)| Some((name, endpoint.ip_address?.parse().ok()?)));
        Ok(Asker {
            addresses: addresses.collect(),
            registration: label.and_then(|label| Registration::of_label(name, label)),
            number: UnitName::of_container(name).and_then(|name| name.replica()).map(|(_, number)| number),
        })
    }

    /// Calls `on_change` whenever a container joins or leaves a network, until the connection is lost.
    pub(crate) async fn follow_networks(&self, on_change: impl Fn()) {
        let filters = HashMap::from([("type".to_owned(), vec!["network".to_owned()])]);
        let mut events =
            self.0.events(Some(EventsOptions { filters: Some(filters), ..EventsOptions::default() }));
        while let Some(Ok(_)) = events.next().await {
            on_change();
        }
    }

    pub(crate) async fn disconnect(&self, network: &DockerNetwork, container: &str) -> anyhow::Result<()> {
        let request = NetworkDisconnectRequest { container: container.to_owned(), force: Some(true) };
        let disconnected = self.0.disconnect_network(&network.name, request).await;
        disconnected
            .with_context(|| format!("cannot disconnect {container} from the network {}", network.name))
    }
}
