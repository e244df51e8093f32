//! Decides which networks span the cluster, and which are plain Docker networks on one machine.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::network::{INTERNAL_PREFIX, check_name};
use corediscover_catalog::schedule::application::shortened;

use crate::model::Problem;
use crate::model::compose::{Endpoint, Network, Project};
use crate::model::unit::{Description, Sharing, is_literal};

/// A DNS label has 63 bytes, and the catalog appends `-names`.
const NAME_BYTES_MAX: usize = 57;
/// Docker takes the default route from the first network by name, and the proxy's connections need that route.
const INGRESS_PREFIX: &str = "00-ingress_";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Cluster,
    Machine,
}

#[derive(Debug, Clone)]
pub(super) struct PlacedNetwork {
    /// The name that Docker gets.
    pub name: String,
    pub scope: Scope,
    pub definition: Network,
    /// Whether the files of its containers need format 2.
    pub needs_format_2: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Scopes {
    /// The networks that a service uses, by their keys in the project.
    pub networks: BTreeMap<String, PlacedNetwork>,
    pub notes: Vec<String>,
    pub problems: Vec<Problem>,
}

impl Scopes {
    /// `adopted` has the names of the networks that Compose has created on the application's server. `others` has
    /// the versions of the other applications.
    pub(super) fn of(
        project: &Project,
        adopted: &BTreeSet<String>,
        others: &[Description],
        is_together: bool,
    ) -> Self {
        let mut scopes = Self::default();
        let keys: BTreeSet<&String> =
            project.services.values().flat_map(|service| service.networks.keys()).collect();
        for key in keys {
            let (written, place) = (project.network_name(key), format!("networks.{key}"));
            let mut definition = project.networks.get(key).cloned().unwrap_or_default();
            let is_in_use = |is_internal| {
                others.iter().any(|other| {
                    other.networks.get(&cluster_name(&written, is_internal)) == Some(&Sharing::Shared)
                })
            };
            definition.internal |= definition.external.0 && is_in_use(true);
            if project.is_network_shared(key) && is_in_use(!definition.internal) {
                let reason = format!(
                    "another application has the network {written} with the opposite value of `internal`"
                );
                scopes.problems.push(Problem::new(&place, reason, "write the same value in both projects"));
            }
            let is_on_one_machine =
                others.iter().any(|other| other.colocations.contains(&colocation(&written)));
            let is_adopted = adopted.contains(&written);
            let reason = reason_for_one_machine(project, key, &definition).or_else(|| {
                let is_kept = is_adopted && (is_together || project.is_network_shared(key));
                let is_joined = is_on_one_machine && definition.external.0;
                let reason =
                    if is_kept { "Compose has created it there" } else { "another application has it there" };
                (is_kept || is_joined).then(|| reason.to_owned())
            });
            let (scope, name) = match &reason {
                Some(_) => (Scope::Machine, written),
                // Compose's own network stays, so that its containers can start again.
                None if is_adopted => {
                    (Scope::Cluster, cluster_name(&format!("{written}-cluster"), definition.internal))
                }
                None => (Scope::Cluster, cluster_name(&written, definition.internal)),
            };
            let checked = match scope {
                Scope::Cluster => check_name(&name),
                Scope::Machine if is_literal(&name) && !name.contains(' ') => Ok(()),
                Scope::Machine => Err(format!("{name:?} cannot be the name of a network")),
            };
            if let Err(reason) = checked {
                scopes.problems.push(Problem::new(&place, reason, "give the network another `name:`"));
            }
            scopes.notes.extend(reason.map(|reason| {
                format!("{place}: it is a plain Docker network, and keeps its services on one machine, because {reason}")
            }));
            let needs_format_2 = scope == Scope::Machine || definition.internal;
            scopes.networks.insert(key.clone(), PlacedNetwork { name, scope, definition, needs_format_2 });
        }
        scopes
    }

    /// Whether a path in the project belongs to a network that gets all of its settings.
    pub(super) fn is_applied(&self, place: &str) -> bool {
        let mut plain = self.networks.iter().filter(|(_, network)| network.scope == Scope::Machine);
        plain.any(|(key, _)| place.starts_with(&format!("networks.{key}.")))
    }
}

fn reason_for_one_machine(project: &Project, key: &str, definition: &Network) -> Option<String> {
    if let Some(driver) =
        definition.driver.as_deref().filter(|driver| !["bridge", "overlay"].contains(driver))
    {
        return Some(format!("it has the driver {driver}"));
    }
    let mut services = project.services.iter();
    let fixed = services.find(|(_, service)| {
        service.networks.get(key).into_iter().flatten().any(Endpoint::has_fixed_address)
    });
    fixed.map(|(name, _)| format!("{name} has a fixed address in it"))
}

/// The colocation of the services in a plain Docker network.
pub(super) fn colocation(network: &str) -> String {
    format!("network {network}")
}

fn cluster_name(written: &str, is_internal: bool) -> String {
    let prefix = if is_internal { INTERNAL_PREFIX } else { "" };
    shortened(&format!("{prefix}{}", written.to_ascii_lowercase().replace('.', "-")), NAME_BYTES_MAX)
}

/// The cluster's network through which the proxy reaches the services in plain Docker networks.
pub(super) fn ingress_network(application: &str, is_internal: bool) -> String {
    cluster_name(&format!("{INGRESS_PREFIX}{application}"), is_internal)
}
