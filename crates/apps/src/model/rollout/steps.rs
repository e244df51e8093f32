//! Orders the changes of one service.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_scheduler::model::progress::{Progress, progress};

use crate::model::local::DATA_DIRECTORY;
use crate::model::plan::{Action, Plan, ServicePlan, Wanted};
use crate::model::record::{Condition, ServiceState};
use crate::model::snapshot::Snapshot;
use crate::model::target::{Service, Target};
use crate::model::unit::{Description, TOGETHER};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Launches the units that the table lacks, and waits until all are ready.
    Start(Vec<String>),
    Wait(Vec<String>),
    /// Stores a new version of a global unit, which no machine installs yet.
    Hold(String),
    Advance {
        unit: String,
        node: String,
    },
    Restart(String),
    /// Starts the units that are stopped, have finished or have failed, and waits until all are ready.
    Resume(Vec<String>),
    /// Stops units, and keeps them on their machines.
    Suspend(Vec<String>),
    /// Destroys units.
    Stop(Vec<String>),
    /// Waits until units that are not in the table any more have stopped.
    AwaitRemoval(Vec<String>),
    /// Waits until all new replicas have run for the time in `update_config.monitor`.
    Monitor,
}

fn names<'a>(replicas: impl IntoIterator<Item = &'a Wanted>) -> Vec<String> {
    replicas.into_iter().map(|wanted| wanted.unit.name.clone()).collect()
}

/// The clients of a replica without a stable address may keep its own address until they are replaced too.
fn stays_until_the_end(service: &str, old: &Description, target: &Target) -> bool {
    let new = &target.services[service].description;
    // A front end would keep getting the proxy's requests after it has lost the address of its own backend.
    let is_front_end = !new.tags.is_empty()
        && target.services.values().all(|other| !other.state.depends_on.contains_key(service));
    // The plan has not checked that there is room for both versions.
    let reserves_memory = old.rules.memory.is_some() || new.rules.memory.is_some();
    new.has_stable_addresses
        && !old.has_stable_addresses
        && !(is_front_end || reserves_memory || new.is_in_place)
}

/// Stops the old replicas that `steps` leave running. Those behind the proxy go first, because their last requests
/// may need the others.
pub(super) fn stop_remaining<'a>(
    plan: &Plan,
    target: &Target,
    steps: impl Iterator<Item = &'a Step>,
) -> VecDeque<Step> {
    let mut units: BTreeSet<&String> = plan.services.values().flat_map(|part| &part.obsolete).collect();
    for step in steps {
        if let Step::Stop(stopped) = step {
            units.retain(|unit| !stopped.contains(unit));
        }
    }
    let (published, private): (Vec<String>, Vec<String>) = units.into_iter().cloned().partition(|unit| {
        let service = UnitName::parse(unit).and_then(|name| target.services.get(name.service));
        service.is_some_and(|service| !service.description.tags.is_empty())
    });
    [published, private].into_iter().filter(|units| !units.is_empty()).map(Step::Stop).collect()
}

pub(super) fn of_service(
    name: &str,
    part: &ServicePlan,
    target: &Target,
    snapshot: &Snapshot,
) -> VecDeque<Step> {
    let Some(Service { state, description, .. }) = target.services.get(name) else {
        return [Step::Stop(part.obsolete.clone())].into();
    };
    let overview = &snapshot.overview;
    // An old replica goes first if it does not serve, or if it may hold data or ports.
    let (first, mut serving): (Vec<String>, Vec<String>) = part.obsolete.iter().cloned().partition(|unit| {
        let old = &snapshot.descriptions[unit];
        // The new replica may take over a file that the old one has changed.
        let gains_local_data = description.written("1").any(|store| {
            store.source().starts_with(DATA_DIRECTORY) && old.written("1").all(|other| other != store)
        });
        let is_in_the_way = gains_local_data
            || old.keeps_data()
            || old.is_one_per_machine
            || (old.is_in_place && old.shares_data());
        is_in_the_way || old.is_job || progress(overview, unit, None, true) != Progress::Done
    });
    serving.retain(|unit| !stays_until_the_end(name, &snapshot.descriptions[unit], target));
    let size = if state.parallelism == 0 { usize::MAX } else { state.parallelism as usize };
    let (replaced, others): (Vec<&Wanted>, Vec<&Wanted>) = part
        .replicas
        .iter()
        .partition(|wanted| !wanted.is_stored && overview.units.contains_key(&wanted.unit.name));
    let mut steps = vec![Step::Stop(first)];
    match replaced[..] {
        [Wanted { unit, .. }] if description.rules.global && overview.units[&unit.name].global => {
            steps.push(Step::Hold(unit.name.clone()));
            let nodes = overview.units[&unit.name].current().map(|(node, _)| node.clone());
            steps.extend(nodes.map(|node| Step::Advance { unit: unit.name.clone(), node }));
            steps.push(Step::Start(vec![unit.name.clone()]));
        }
        _ if serving.is_empty() || !replaced.is_empty() => {
            steps.push(Step::Start(names(others)));
            steps.extend(replaced.chunks(size).map(|chunk| Step::Start(names(chunk.iter().copied()))));
        }
        _ => {
            let mut missing = others.len();
            // The stable address of a replica has moved to its successor, so that replica is idle first.
            serving.sort_by_key(|unit| {
                UnitName::parse(unit).and_then(|name| name.replica()).map(|(_, number)| number)
            });
            for chunk in others.chunks(size) {
                missing -= chunk.len();
                steps.push(Step::Start(names(chunk.iter().copied())));
                // Ready replicas of both versions together never drop below the wanted number.
                steps.push(Step::Stop(serving.drain(..serving.len().saturating_sub(missing)).collect()));
            }
        }
    }
    steps.push(Step::Stop(serving));
    steps.retain(|step| !matches!(step, Step::Start(units) | Step::Stop(units) if units.is_empty()));
    steps.into()
}

/// The machines on which a plan replaces the replicas of a service with data.
pub(super) fn data_nodes(part: &ServicePlan, service: Option<&Service>) -> BTreeSet<String> {
    let is_affected =
        part.action == Action::Update && service.is_some_and(|one| one.description.keeps_data());
    part.replicas.iter().filter(|_| is_affected).filter_map(|wanted| wanted.node.clone()).collect()
}

/// The dependencies of a service, including those of its jobs. A rollback and a removal run no jobs, but a web
/// service that depends only on its migration still needs the database.
pub(in crate::model) fn dependencies(
    states: &BTreeMap<String, ServiceState>,
    service: &str,
) -> BTreeMap<String, Condition> {
    let mut found = BTreeMap::new();
    let mut pending = Vec::from_iter(states.get(service));
    while let Some(state) = pending.pop() {
        for (name, condition) in &state.depends_on {
            if !found.contains_key(name) {
                found.insert(name.clone(), *condition);
                pending.extend(states.get(name).filter(|other| other.is_job));
            }
        }
    }
    found
}

/// Whether a service that is being removed has data or a port that another service needs.
pub(super) fn is_in_the_way(part: &ServicePlan, target: &Target, snapshot: &Snapshot) -> bool {
    part.obsolete.iter().any(|unit| {
        let (old, instance) =
            (&snapshot.descriptions[unit], UnitName::parse(unit).map_or("", |name| name.instance));
        target.services.values().map(|service| &service.description).any(|new| {
            let mut pairs =
                old.exposures.iter().flat_map(|own| new.exposures.iter().map(move |other| (own, other)));
            pairs.any(|(own, other)| (own.is_host() || other.is_host()) && own.collides_with(other))
                || old.written(instance).any(|own| new.stores(instance).any(|other| own.overlaps(&other)))
                // Both may have the same fixed address.
                || old.colocations.intersection(&new.colocations).any(|name| name != TOGETHER)
                || (old.is_one_per_machine && new.is_one_per_machine)
                || (old.rules.exclusive && new.rules.exclusive)
        })
    })
}
