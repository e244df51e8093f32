//! A service's networks and namespaces, and the names under which the others reach it.

use corediscover_catalog::schedule::application::UnitName;

use super::Builder;
use super::scopes::{PlacedNetwork, Scope, colocation, ingress_network};
use crate::model::Problem;
use crate::model::compose::Endpoint;
use crate::model::container::{
    EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, MachineNetwork, Membership, NetworkCreateRequest,
};
use crate::model::resources::Resource;
use crate::model::unit::Sharing;

const LABEL_BYTES_MAX: usize = 63;
/// The label that selects the network through which Traefik connects to a container.
const TRAEFIK_NETWORK: &str = "traefik.docker.network";

pub(super) fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.len() <= 128 && name.split('.').all(is_label)
}

impl<'a> Builder<'a> {
    pub(super) fn add_networks(&mut self) -> Result<(), Problem> {
        let (service, mode) = (self.service, &self.service.network_mode);
        if mode.contains(':') || ["host", "none", "bridge"].contains(&mode.as_str()) {
            self.container.host().network_mode = Some(self.namespace("network_mode", mode)?);
        } else if !mode.is_empty() {
            let reason = format!("`{mode}` exists only on one machine");
            return Err(self.problem("network_mode", reason, "use `networks:`, or `service:NAME`"));
        }
        if service.uses_host_network() {
            self.note("network_mode", "all its ports are open on its machine, and on no other");
        }
        for (key, endpoint) in &service.networks {
            let (network, endpoint) = (&self.scopes.networks[key], endpoint.clone().unwrap_or_default());
            let aliases = self.names(&endpoint.aliases)?;
            self.needs_format_2 |= network.needs_format_2;
            if service.labels.get(TRAEFIK_NETWORK) == Some(&self.project.network_name(key)) {
                self.container.set_label(TRAEFIK_NETWORK, &network.name);
            }
            match network.scope {
                Scope::Cluster => self.join_cluster_network(key, &network.name, aliases),
                Scope::Machine => self.join_machine_network(network, endpoint, aliases)?,
            }
        }
        self.description.has_stable_addresses = self.wants_stable_addresses()?;
        self.add_resolver()
    }

    /// Returns Docker's mode for a namespace. Another service's namespace keeps both on one machine.
    pub(super) fn namespace(&mut self, key: &str, mode: &str) -> Result<String, Problem> {
        let Some((kind, other)) = mode.split_once(':') else { return Ok(mode.to_owned()) };
        let found = self.project.services.iter().find(|(name, service)| match kind {
            "service" => *name == other,
            _ => service.container_name.as_deref() == Some(other),
        });
        let Some((owner, _)) = found else {
            let reason = format!("{other} does not belong to this project, so it may be on another machine");
            return Err(self.problem(key, reason, "move both services into one project"));
        };
        if self.description.follows.replace(owner.clone()).is_some_and(|earlier| earlier != *owner) {
            return Err(self.problem(
                key,
                "a service can join the namespaces of only one other",
                "name the same service",
            ));
        }
        self.needs_format_2 |= key != "network_mode";
        let name = UnitName { application: &self.project.name, service: owner, instance: "1" };
        Ok(format!("container:{}", name.container()))
    }

    fn wants_stable_addresses(&self) -> Result<bool, Problem> {
        match self.service.deploy.endpoint_mode.as_deref() {
            None | Some("vip") => {
                Ok(!self.description.names.is_empty() && !self.description.runs_to_completion())
            }
            Some("dnsrr") => Ok(false),
            Some(mode) => Err(self.problem(
                "deploy.endpoint_mode",
                format!("`{mode}` is not a mode"),
                "write vip or dnsrr",
            )),
        }
    }

    fn join_cluster_network(&mut self, key: &str, name: &str, aliases: Vec<String>) {
        self.registration.names.insert(name.to_owned(), aliases.clone());
        self.description.names.insert(name.to_owned(), aliases.iter().cloned().collect());
        let sharing = if self.project.is_network_shared(key) { Sharing::Shared } else { Sharing::Private };
        self.add_membership(Membership { network: name.to_owned(), aliases }, sharing);
    }

    fn add_membership(&mut self, membership: Membership, sharing: Sharing) {
        self.description.networks.insert(membership.network.clone(), sharing);
        self.container.networks.push(membership);
        // Docker takes the default route from the first network by name, and the proxy connects through the first one.
        self.container.networks.sort_by(|one, other| one.network.cmp(&other.network));
    }

    fn join_machine_network(
        &mut self,
        PlacedNetwork { name, definition, .. }: &'a PlacedNetwork,
        endpoint: Endpoint,
        aliases: Vec<String>,
    ) -> Result<(), Problem> {
        if endpoint.has_fixed_address() && self.service.replicas() > 1 {
            return Err(self.problem(
                "networks",
                "several replicas cannot have one fixed address",
                "use one replica",
            ));
        }
        if !self.service.is_global() {
            self.description.colocations.insert(colocation(name));
        }
        self.description.resources.extend(definition.external.0.then(|| Resource::Network(name.clone())));
        let subnets = definition.ipam.config.iter().cloned().map(|pool| IpamConfig {
            subnet: pool.subnet,
            ip_range: pool.ip_range,
            gateway: pool.gateway,
            auxiliary_addresses: pool.aux_addresses,
        });
        let Endpoint { ipv4_address, ipv6_address, link_local_ips, mac_address, .. } = endpoint;
        if mac_address.is_some() {
            self.note("networks", "a `mac_address` needs Docker 25 or later on the machine");
        }
        let addresses = EndpointIpamConfig { ipv4_address, ipv6_address, link_local_ips };
        self.container.machine_networks.push(MachineNetwork {
            definition: NetworkCreateRequest {
                name: name.clone(),
                driver: definition.driver.clone().filter(|driver| driver != "overlay"),
                internal: Some(definition.internal),
                enable_ipv6: definition.enable_ipv6,
                ipam: Some(Ipam {
                    driver: definition.ipam.driver.clone(),
                    config: Some(subnets.collect()),
                    options: None,
                }),
                options: definition.driver_opts.clone(),
                labels: Some(definition.labels.clone()),
                ..NetworkCreateRequest::default()
            },
            is_external: definition.external.0,
            endpoint: EndpointSettings {
                ipam_config: Some(addresses).filter(|addresses| *addresses != EndpointIpamConfig::default()),
                mac_address,
                aliases: Some(aliases),
                ..EndpointSettings::default()
            },
        });
        Ok(())
    }

    /// Whether the service has networks, and none of them leads to the outside.
    pub(super) fn is_internal(&self) -> bool {
        let networks = &self.service.networks;
        !networks.is_empty() && networks.keys().all(|key| self.scopes.networks[key].definition.internal)
    }

    /// Lets the proxies of all machines reach a service that is in a plain Docker network.
    pub(super) fn join_ingress_network(&mut self) {
        if !self.container.machine_networks.is_empty() {
            let network = ingress_network(&self.project.name, self.is_internal());
            self.add_membership(Membership { network, aliases: Vec::new() }, Sharing::Private);
        }
    }

    fn names(&self, aliases: &[String]) -> Result<Vec<String>, Problem> {
        let links = self.project.services.values().flat_map(|other| &other.links);
        let linked = links.filter_map(|link| link.strip_prefix(self.name)?.strip_prefix(':'));
        let mut names = vec![self.name.to_owned()];
        for name in aliases.iter().chain(self.service.container_names()).map(String::as_str).chain(linked) {
            // Docker accepts a longer label, but no program can send a query for it.
            if name.split('.').any(|label| label.len() > LABEL_BYTES_MAX) {
                continue;
            }
            if !is_dns_name(name) || name.starts_with("urlprefix-") {
                let reason = format!("{name:?} cannot be a DNS name");
                return Err(self.problem(
                    "networks",
                    reason,
                    "change that alias, hostname or container_name",
                ));
            }
            if names.iter().all(|known| known != name) {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }
}
