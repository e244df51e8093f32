//! Podman's pods. An infra container holds a pod's network, and Podman reports all of the pod's published
//! ports for the infra container and for every member.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectNetworkOptions;
use corediscover_base::container::facts::{Facts, Port};
use corediscover_registration::metadata::Metadata;

/// The name of Podman's default network.
const DEFAULT_NETWORK: &str = "podman";

/// The part that a container plays in a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Role {
    /// The container is not in a pod.
    Standalone,
    /// The container only holds a pod's network, and offers no service.
    Infra,
    /// The container shares the published ports of the container with this ID, usually an infra container.
    Member(String),
}

/// An inspected container.
#[derive(Debug, Clone)]
pub(super) struct Inspected {
    pub(super) facts: Facts,
    pub(super) role: Role,
    /// The labels of the container's pod, which Podman puts on the infra container.
    pub(super) pod_labels: BTreeMap<String, String>,
}

impl Inspected {
    pub(super) fn new(facts: Facts, role: Role) -> Self {
        Self { facts, role, pod_labels: BTreeMap::new() }
    }
}

/// Whether this is a pod's infra container. Podman's Docker-compatible API has no field for that, so it is
/// recognised by its default command or, in a pod's cgroup, by its default name.
pub(super) fn is_infra(container: &ContainerInspectResponse) -> bool {
    let path = container.path.as_deref().unwrap_or_default();
    let pauses = path.ends_with("/catatonit") && container.args.as_ref().is_some_and(|args| *args == ["-P"]);
    let cgroup = container.host_config.as_ref().and_then(|host| host.cgroup_parent.as_deref());
    let is_in_pod = cgroup.is_some_and(|cgroup| cgroup.contains("libpod_pod_"));
    let has_default_name = container.name.as_deref().is_some_and(|name| name.ends_with("-infra"));
    pauses || (is_in_pod && (has_default_name || path == "/pause"))
}

/// Whether this version of Podman reports the ports that a member itself exposes (Podman pull request 24110).
pub(super) fn reports_exposed_ports(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(5), Some(3))
}

/// Whether other machines reach a pod at its own address, which they do not in a bridge network.
pub(super) async fn has_routable_address(docker: &Docker, infra: &Facts) -> Result<bool, Error> {
    let Some(name) = infra.addresses.keys().next().filter(|name| *name != DEFAULT_NETWORK) else {
        return Ok(false);
    };
    let network = docker.inspect_network(name, None::<InspectNetworkOptions>).await?;
    Ok(network.driver.is_some_and(|driver| driver != "bridge"))
}

/// Decides which members of a pod serve its published ports.
#[derive(Default)]
pub(super) struct PortAssignment {
    /// For each container ID, the ports that a member of its pod has ever claimed. Quadlet removes a container
    /// when it exits, and a sidecar must not take over the port of a server that has crashed.
    claimed: HashMap<String, BTreeSet<Port>>,
}

impl PortAssignment {
    /// Drops infra containers, and gives each member the pod's labels and only the ports that it serves.
    pub(super) fn assign(&mut self, mut containers: Vec<Inspected>) -> Vec<Facts> {
        containers.retain(|container| container.role != Role::Infra);
        let mut earlier = std::mem::take(&mut self.claimed);
        let own_ports = |container: &Inspected| {
            let mut facts = container.facts.clone();
            inherit_labels(&mut facts, &container.pod_labels);
            let Role::Member(owner) = &container.role else { return facts };
            let mut taken = earlier.remove(&facts.id).unwrap_or_default();
            for other in
                containers.iter().filter(|other| other.role == container.role || other.facts.id == *owner)
            {
                taken.extend(facts.published.keys().filter(|port| claims(other, **port)));
            }
            let mut published = std::mem::take(&mut facts.published);
            published.retain(|port, _| {
                let is_candidate = may_serve_unclaimed(&container.facts, *port) || names_port(&facts, *port);
                claims(container, *port) || (is_candidate && !taken.contains(port))
            });
            self.claimed.insert(facts.id.clone(), taken);
            Facts { published, ..facts }
        };
        containers.iter().map(own_ports).collect()
    }
}

/// Adds the pod's labels, unless the member sets the same key.
fn inherit_labels(member: &mut Facts, pod_labels: &BTreeMap<String, String>) {
    for (key, value) in pod_labels {
        let assignment = format!("{key}=");
        if !member.environment.iter().any(|entry| entry.starts_with(&assignment)) {
            member.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Whether the container itself published the port, exposes it, or names a service for it.
fn claims(container: &Inspected, port: Port) -> bool {
    container.role == Role::Standalone
        || container.facts.exposed.contains(&port)
        || names_port(&container.facts, port)
}

fn names_port(facts: &Facts, port: Port) -> bool {
    Metadata::of(facts, port).is_port_specific("name")
}

/// Whether a member may listen on a port that it does not expose: it exposes none, or it has a service name
/// although none of its exposed ports is published.
fn may_serve_unclaimed(member: &Facts, port: Port) -> bool {
    let is_published = |port| member.published.get(port).is_some_and(|bindings| !bindings.is_empty());
    member.exposed.is_empty()
        || (Metadata::of(member, port).get("name").is_some() && !member.exposed.iter().any(is_published))
}
