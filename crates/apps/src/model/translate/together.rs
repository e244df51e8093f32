//! Decides whether a whole application stays on one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use crate::model::compose::{Endpoint, Mount, MountKind, Project, Service};
use crate::model::unit::{Description, TOGETHER};

/// The prefixes of the labels that proxies read through Docker's socket.
const PROXY_LABELS: [&str; 2] = ["traefik.", "caddy"];
/// Services often meet at a socket in one of these directories, which pin nothing.
const RUNTIME_DIRECTORIES: [&str; 4] = ["/run", "/var/run", "/tmp", "/dev/shm"];

pub(super) struct Together {
    pub is_on: bool,
    pub note: Option<String>,
}

impl Together {
    /// `earlier` has the application's versions and anchors, beginning with those that run.
    pub(super) fn of(project: &Project, earlier: &[Description]) -> Self {
        let reasons = reasons(project);
        if reasons.is_empty() || project.together.is_some() {
            return Self { is_on: project.together == Some(true), note: None };
        }
        let reasons = reasons.join("; ");
        // An anchor has no image.
        let mut versions = earlier.iter().filter(|version| !version.image.source.is_empty()).peekable();
        let is_new = versions.peek().is_none();
        let is_on = !is_written_for_a_cluster(project)
            && (is_new || versions.any(|version| version.colocations.contains(TOGETHER)));
        let note = if is_on {
            format!(
                "x-together: all services stay on one machine, because {reasons}. `x-together: false` spreads them"
            )
        } else {
            format!(
                "x-together: the services may run on different machines, although {reasons}. `x-together: true` keeps them \
                 on one, and `false` omits this note"
            )
        };
        Self { is_on, note: Some(note) }
    }
}

/// Whether the file has placement rules that no single machine can meet.
fn is_written_for_a_cluster(project: &Project) -> bool {
    let services = || project.services.values().filter(|service| service.may_be_pinned());
    let constraints = services().map(|service| &service.deploy.placement.constraints);
    let needs_several = |service: &Service| {
        let has_host_port = service.ports.iter().any(|port| port.mode == "host" || !port.host_ip.is_empty());
        service.replicas() > 1
            && (service.deploy.placement.max_replicas_per_node > 0
                || has_host_port
                || service.uses_host_network())
    };
    constraints.filter(|constraints| !constraints.is_empty()).collect::<BTreeSet<_>>().len() > 1
        || services().any(needs_several)
}

/// The signs that the file assumes one machine, each with the first service that shows it.
fn reasons(project: &Project) -> Vec<String> {
    let first = |sign: &str, shows: &dyn Fn(&Service) -> bool| {
        let mut services = project.services.iter().filter(|(_, service)| service.may_be_pinned());
        services.find(|(_, service)| shows(service)).map(|(name, _)| format!("{name} {sign}"))
    };
    let is_loopback = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let has_several = project.services.len() > 1;
    let reasons = [
        first("uses Docker's socket", &|service| service.volumes.iter().any(Mount::is_docker_socket)),
        first("publishes a port on the loopback address", &|service| {
            service.ports.iter().any(|port| is_loopback(&port.host_ip))
        }),
        first("has a fixed address", &|service| {
            service.networks.values().flatten().any(Endpoint::has_fixed_address)
        }),
        first("uses its machine's network", &|service| has_several && service.uses_host_network()),
        first("has labels for a proxy that reads Docker's socket", &|service| {
            service.extensions.routes.is_empty()
                && service.networks.keys().any(|key| project.is_network_shared(key))
                && has_proxy_labels(service)
        }),
        common_runtime_path(project),
    ];
    reasons.into_iter().flatten().collect()
}

pub(super) fn has_proxy_labels(service: &Service) -> bool {
    service.labels.keys().any(|key| PROXY_LABELS.iter().any(|prefix| key.starts_with(prefix)))
}

fn common_runtime_path(project: &Project) -> Option<String> {
    let mut writers: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, service) in project.services.iter().filter(|(_, service)| service.may_be_pinned()) {
        let binds = service.volumes.iter().filter(|mount| mount.kind == MountKind::Bind && !mount.is_local);
        for mount in binds.filter(|mount| !mount.read_only && !mount.is_docker_socket()) {
            if RUNTIME_DIRECTORIES.iter().any(|directory| Path::new(&mount.source).starts_with(directory))
                && let Some(other) = writers.insert(&mount.source, name).filter(|other| other != name)
            {
                return Some(format!("{other} and {name} share {}", mount.source));
            }
        }
    }
    None
}
