//! Finds the names, routes, ports and networks that an application cannot have, because they are taken.

use std::collections::BTreeMap;

use corediscover_catalog::network::Topology;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_registration::application::is_marked;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::model::unit_data::Store;

use super::Problem;
use super::adoption::Adoption;
use super::exposure::{Exposure, MachinePort};
use super::image::repository;
use super::machine_facts::MachineFacts;
use super::plan::{PinnedGroup, Plan};
use super::snapshot::Snapshot;
use super::target::Target;
use super::unit::{Description, Sharing};

const DNS_PORT: u16 = 53;

/// The state of the cluster outside the scheduler's table.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// The tags of each service in the catalog.
    pub catalog: BTreeMap<String, Vec<String>>,
    pub topology: Topology,
    /// By node name.
    pub machines: BTreeMap<String, MachineFacts>,
}

impl Surroundings {
    /// Removes what ends with the containers that are being adopted.
    pub fn remove_adopted(&mut self, target: &Target, adoption: &Adoption) {
        for service in target.services.keys() {
            self.catalog.remove(&target.unit(service, "").catalog_name());
        }
        if let Some(facts) = self.machines.get_mut(&adoption.node) {
            let is_freed = |port: u16| adoption.running().any(|container| container.ports.contains(&port));
            facts.listeners.retain(|listener| !is_freed(listener.socket.port));
            facts.has_proxy |= adoption.has_enabled_proxy;
        }
    }
}

/// The clashes among the application's own services, and with other applications.
pub fn with_applications(target: &Target, snapshot: &Snapshot) -> Vec<Problem> {
    let mut problems = Vec::new();
    let foreign = snapshot
        .all_units()
        .filter(|(name, _)| name.application != target.application && name.replica().is_some());
    let mut others: Vec<_> =
        foreign.map(|(name, description)| (UnitName { instance: "", ..name }, description)).collect();
    others.dedup();
    for (service, description) in target.services.iter().map(|(name, service)| (name, &service.description)) {
        let own = target.unit(service, "");
        for (other, theirs) in &others {
            let owner = format!("the service {} of {}", other.service, other.application);
            if other.catalog_name() == own.catalog_name() {
                let reason = format!("{owner} already has the name {} in the catalog", own.catalog_name());
                problems.push(Problem::new(
                    format!("services.{service}"),
                    reason,
                    "rename the service, or the project with -p",
                ));
            }
            // Ports of single machines are a matter of placement.
            let is_taken = |own: &&Exposure| {
                theirs
                    .exposures
                    .iter()
                    .any(|other| own.collides_with(other) && !(own.is_host() && other.is_host()))
            };
            for exposure in description.exposures.iter().filter(is_taken) {
                let fix = "choose another port, or give each HTTP service its own host name with x-routes instead of `ports`";
                problems.push(Problem::in_service(
                    service,
                    exposure.key(),
                    format!("{owner} already has {exposure}"),
                    fix,
                ));
            }
            if other.application != own.application
                && let Some(store) = common_volume(description, theirs)
            {
                let reason = format!("{owner} already writes to {store}");
                problems.push(Problem::in_service(
                    service,
                    "volumes",
                    reason,
                    "use another name. To share a volume, declare it `external`",
                ));
            }
            for network in description.networks_that_are(Sharing::Private) {
                if other.application != own.application
                    && theirs.networks.get(network) == Some(&Sharing::Private)
                {
                    let reason = format!("{owner} already has a private network with the name {network}");
                    problems.push(Problem::in_service(
                        service,
                        "networks",
                        reason,
                        "rename the network, or the project with -p",
                    ));
                }
            }
        }
        others.push((own, description));
    }
    problems
}

/// A volume that two applications have in common by accident, as when one file is deployed under two names.
fn common_volume(own: &Description, theirs: &Description) -> Option<Store> {
    let is_accident = |store: &Store| match store {
        Store::Volume { name, .. } => !own.external.contains(name) && !theirs.external.contains(name),
        Store::Path(_) => false,
    };
    let mut written = own.written("1").filter(|store| theirs.written("1").any(|other| other == *store));
    written.find(is_accident).filter(|_| own.rules.pinned)
}

/// The paths for which the plan would start a second writer on one machine, besides a unit of another application.
pub fn with_other_writers(target: &Target, plan: &Plan, snapshot: &Snapshot) -> Vec<Problem> {
    let mut problems = Vec::new();
    let is_written = |store: &Store| {
        snapshot
            .replicas(&target.application)
            .any(|(name, running)| running.written(name.instance).any(|other| other == *store))
    };
    for (service, part) in plan.services.iter().filter(|_| !injected!(SecondWriterAdmitted)) {
        let Some(own) = target.services.get(service).map(|service| &service.description) else { continue };
        let starts_on = |node: &String| {
            let mut starting = part.replicas.iter().filter(|wanted| !wanted.is_stored);
            starting.any(|wanted| {
                wanted.node.as_ref() == Some(node)
                    || (own.rules.global && snapshot.meets_constraints(own, node))
            })
        };
        let paths =
            own.written("1").filter(|store| matches!(store, Store::Path(path) if !own.shared.contains(path)));
        for store in paths.filter(|store| !is_written(store)) {
            if let Some((unit, node)) =
                foreign_writers(&target.application, own, &store, snapshot).find(|(_, node)| starts_on(node))
            {
                let owner = UnitName::parse(unit).map_or_else(
                    || unit.clone(),
                    |name| format!("the service {} of {}", name.service, name.application),
                );
                let fix = format!(
                    "use another path. If both programs can share its files, which two databases cannot, add `x-shared: [{store}]` to the service"
                );
                problems.push(Problem::in_service(
                    service,
                    "volumes",
                    format!("{owner} already writes to {store} on {node}"),
                    fix,
                ));
            }
        }
    }
    problems
}

/// The launched units outside the application that write to a path without sharing it, each with one of its machines.
///
/// Different programs often use nested directories on purpose, but two copies of one program would use the same files.
fn foreign_writers<'a>(
    application: &'a str,
    own: &'a Description,
    store: &'a Store,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    let writes = move |unit: &String| match (snapshot.descriptions.get(unit), UnitName::parse(unit)) {
        (Some(theirs), Some(name)) => {
            let is_same_program = repository(&own.image.source) == repository(&theirs.image.source);
            name.application != application
                && theirs.written(name.instance).any(|other| {
                    !theirs.shared.contains(other.source())
                        && (other == *store || (is_same_program && other.overlaps(store)))
                })
        }
        _ => snapshot
            .files
            .get(unit)
            .is_some_and(|file| GuardedStores::of(unit, &file.text).owned.contains(store)),
    };
    let overview = &snapshot.overview;
    // A stopped replica keeps its claim, because `app start` makes no plan.
    let is_replica = |unit: &str| UnitName::parse(unit).is_some_and(|name| name.replica().is_some());
    let writers = overview.units.iter().filter(move |(unit, view)| {
        (view.desired == Phase::Launched || (view.desired == Phase::Loaded && is_replica(unit)))
            && writes(unit)
    });
    writers.flat_map(|(unit, view)| {
        view.copies.keys().chain(overview.pins.get(unit).map(|pin| &pin.node)).map(move |node| (unit, node))
    })
}

/// The clashes with everything else that runs in the cluster.
pub fn with_surroundings(
    target: &Target,
    plan: &Plan,
    snapshot: &Snapshot,
    found: &Surroundings,
) -> Vec<Problem> {
    let mut problems = Vec::from_iter(check_networks(target, found).err());
    problems.extend(check_blocks(plan, &found.topology).err());
    let running = || {
        snapshot
            .all_units()
            .filter(|(name, _)| name.replica().is_some())
            .flat_map(|(_, other)| &other.exposures)
    };
    for (service, part) in &plan.services {
        let Some(description) = target.services.get(service).map(|service| &service.description) else {
            continue;
        };
        let name = target.unit(service, "").catalog_name();
        if found.catalog.get(&name).is_some_and(|tags| !is_marked(tags)) {
            let reason = format!("the catalog already has a service {name}, which belongs to no application");
            let fix =
                "stop its containers, for example with `docker compose down`, or rename the project with -p";
            problems.push(Problem::new(format!("services.{service}"), reason, fix));
        }
        for exposure in
            description.exposures.iter().filter(|own| !running().any(|other| own.collides_with(other)))
        {
            let problem = |reason: String, fix| Problem::in_service(service, exposure.key(), reason, fix);
            if !exposure.is_host() && !found.machines.values().any(|machine| machine.has_proxy) {
                problems.push(problem(
                    "the proxy is not running on any machine".to_owned(),
                    "install it with `corediscover fleet up --apps`, or run `corediscover fleet doctor`",
                ));
            }
            let is_displaced =
                |tags: &[String]| !is_marked(tags) && tags.iter().any(|tag| exposure.displaces(tag));
            if let Some((other, _)) = found.catalog.iter().find(|(_, tags)| is_displaced(tags)) {
                problems.push(problem(
                    format!("{exposure} would disable a route of {other:?}, which belongs to no application"),
                    "use another host name in x-routes, or remove the urlprefix- tag of that service",
                ));
            }
            let may_run_on = |node: &String| {
                part.replicas.iter().any(|wanted| wanted.node.as_ref().is_none_or(|own| own == node))
            };
            let mut machines = found.machines.iter().filter(|(node, _)| {
                !exposure.is_host() || (may_run_on(node) && snapshot.meets_constraints(description, node))
            });
            if let Some(((node, _), MachinePort { port, protocol })) =
                machines.find(|(_, facts)| facts.occupies(exposure, &found.catalog)).zip(exposure.socket())
            {
                let fix = if port == DNS_PORT {
                    "containers need the machine's own resolver, so publish the port on one address, as in 192.0.2.1:53:53/udp"
                } else {
                    "publish another port, or stop that program; `ss -lntup` on the machine shows it"
                };
                problems.push(problem(format!("port {port}/{protocol} is already in use on {node}"), fix));
            }
        }
    }
    problems
}

/// Each machine has only one block of addresses in a network.
fn check_blocks(plan: &Plan, topology: &Topology) -> Result<(), Problem> {
    let Some(limit) = topology.settings.map(|settings| settings.max_containers()) else { return Ok(()) };
    let mut counts: BTreeMap<&String, BTreeMap<&String, u32>> = BTreeMap::new();
    for PinnedGroup { node, group } in &plan.pinned {
        for network in group.members.iter().flat_map(|member| member.description.networks.keys()) {
            let count = counts.entry(node).or_default().entry(network).or_default();
            *count += 1;
            if *count > limit {
                let reason =
                    format!("{node} would have more than {limit} containers in the network {network}");
                let fix = "use several networks, or fewer pinned services; a lower --network-block-prefix raises the limit";
                return Err(Problem::new("networks", reason, fix));
            }
        }
    }
    Ok(())
}

fn check_networks(
    target: &Target,
    Surroundings { topology, machines, .. }: &Surroundings,
) -> Result<(), Problem> {
    let missing: Vec<&str> =
        target.networks().into_iter().filter(|name| !topology.networks.contains_key(*name)).collect();
    let Some(settings) = topology.settings else {
        let fix = "run `corediscover fleet up --apps`";
        return if missing.is_empty() {
            Ok(())
        } else {
            Err(Problem::new("networks", "the cluster has no container network", fix))
        };
    };
    if (topology.networks.len() + missing.len()) as u64 > u64::from(settings.max_networks()) {
        let reason = format!(
            "the cluster is limited to {} networks, and has {}",
            settings.max_networks(),
            topology.networks.len()
        );
        return Err(Problem::new(
            "networks",
            reason,
            "use fewer networks, or run `corediscover network delete NAME`",
        ));
    }
    for (node, facts) in machines {
        if let Some(name) = missing.iter().find(|name| facts.local_networks.contains(**name)) {
            let reason = format!("{node} has a Docker network {name}, which does not span the cluster");
            return Err(Problem::new(
                "networks",
                reason,
                "remove it there, with `docker compose down` or `docker network rm`",
            ));
        }
    }
    Ok(())
}
