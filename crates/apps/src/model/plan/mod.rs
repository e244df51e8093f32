//! Compares a target with the scheduler's table.

mod placement;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::inventory::REPLICA_RULES;
use corediscover_catalog::schedule::jobs;
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use serde::Serialize;

use super::Problem;
use super::pinning::Group;
use super::record::Revision;
use super::snapshot::Snapshot;
use super::stopping::is_stopped;
use super::target::{Service, Target};
use super::unit::{Description, ReplicaRules, Settings};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Create,
    Update,
    Scale,
    /// The replicas stay, and those that are stopped start again.
    Start,
    /// A job runs.
    Run,
    Remove,
    Keep,
}

/// A unit that has to be in the table.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    pub unit: SignedUnit,
    /// The machine of a pinned unit.
    pub node: Option<String>,
    /// Whether the table already has it in this form. It may be stopped.
    pub is_stored: bool,
}

#[derive(Debug, Clone)]
pub struct ServicePlan {
    pub action: Action,
    pub replicas: Vec<Wanted>,
    /// The units to destroy.
    pub obsolete: Vec<String>,
    rules: ReplicaRules,
}

#[derive(Debug, Clone)]
pub struct PinnedGroup {
    pub node: String,
    pub group: Group,
}

#[derive(Debug, Clone, Default)]
pub struct Plan {
    pub services: BTreeMap<String, ServicePlan>,
    /// The versions and anchors that the table lacks. They never run.
    pub inactive: Vec<Wanted>,
    /// The replicas that keep running, and only get other [`Settings`].
    pub amended: Vec<Wanted>,
    pub pinned: Vec<PinnedGroup>,
    /// The services that the plan leaves alone because the machine with their data is lost.
    pub unavailable: BTreeMap<String, Problem>,
    /// The paths, devices and addresses that services will not find.
    pub warnings: Vec<String>,
}

fn unsigned(name: String, text: String) -> SignedUnit {
    SignedUnit { name, text, ..SignedUnit::default() }
}

impl Plan {
    /// Plans the services that `is_selected` accepts. [`Plan::place`] completes the result.
    pub fn new(
        target: &Target,
        revision: &Revision,
        snapshot: &Snapshot,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Problem> {
        let mut plan = Self::default();
        for (name, service) in target.services.iter().filter(|(name, _)| is_selected(name)) {
            let holder = target.unit(name, &service.state.version).unit();
            let settings = service.description.settings();
            let stored = settings.apply_to(&service.text);
            if snapshot.trusted_text(&holder).is_none() || snapshot.files[&holder].text != stored {
                plan.inactive.push(Wanted { unit: unsigned(holder, stored), ..Wanted::default() });
            }
            let rules = ReplicaRules {
                conflicts: conflicts(target, name, snapshot),
                shares_data_with: co_writers(target, name),
                nodes: BTreeSet::new(),
                settings: settings.clone(),
            };
            let text = rules.append_to(&service.text);
            let replicas = instances(name, service, revision).into_iter().map(|instance| {
                let name = target.unit(name, &instance).unit();
                let is_placed = snapshot.overview.units.get(&name).is_some_and(|unit| {
                    unit.desired > Phase::Inactive && unit.copies.values().all(|copy| !copy.held)
                });
                let mut is_stored = is_placed && snapshot.trusted_text(&name) == Some(&service.text);
                if is_stored && let Some(amended) = amendment(&name, &settings, snapshot) {
                    is_stored = can_amend(&amended, snapshot);
                    plan.amended.extend(is_stored.then_some(amended));
                }
                Wanted { unit: unsigned(name, text.clone()), node: None, is_stored }
            });
            let replicas = replicas.collect();
            plan.services.insert(
                name.clone(),
                ServicePlan { action: Action::Keep, replicas, obsolete: Vec::new(), rules },
            );
        }
        for (name, _) in snapshot.units(&target.application).filter(|(name, _)| is_selected(name.service)) {
            plan.compare(&name, snapshot)?;
        }
        for (name, part) in &mut plan.services {
            part.action = action(target, name, part, snapshot);
        }
        Ok(plan)
    }

    /// Marks a stored unit as obsolete, unless it is wanted.
    fn compare(&mut self, name: &UnitName<'_>, snapshot: &Snapshot) -> Result<(), Problem> {
        let (unit, place) = (name.unit(), format!("services.{}", name.service));
        if let Some(transfer) = snapshot.overview.transfer_of(&unit) {
            let fix =
                format!("wait for the move, or repeat it, or run `corediscover fleet move {unit} --cancel`");
            return Err(Problem::new(place, format!("it is being moved to {}", transfer.to), fix));
        }
        let is_job = name.instance.starts_with(JOB_PREFIX);
        let is_wanted = self.wanted().any(|wanted| wanted.unit.name == unit);
        if is_wanted || (name.replica().is_none() && !is_job) {
            return Ok(());
        }
        let mut copies = snapshot.overview.units[&unit].current();
        if is_job
            && copies
                .any(|(_, copy)| copy.state.active == "activating" && copy.state.health == Health::Pending)
        {
            let fix = format!("wait for it, or stop it with `corediscover fleet destroy {unit}`");
            return Err(Problem::new(place, "the job of an earlier deployment is still running", fix));
        }
        let removed = || ServicePlan {
            action: Action::Remove,
            replicas: Vec::new(),
            obsolete: Vec::new(),
            rules: ReplicaRules::default(),
        };
        self.services.entry(name.service.to_owned()).or_insert_with(removed).obsolete.push(unit);
        Ok(())
    }

    pub fn wanted(&self) -> impl Iterator<Item = &Wanted> {
        self.services.values().flat_map(|service| &service.replicas)
    }

    pub fn changes_nothing(&self) -> bool {
        self.inactive.is_empty()
            && self.amended.is_empty()
            && self
                .services
                .values()
                .all(|service| service.action == Action::Keep && service.obsolete.is_empty())
    }
}

/// The stored unit with these settings, unless it has them already.
fn amendment(unit: &str, settings: &Settings, snapshot: &Snapshot) -> Option<Wanted> {
    let stored = &snapshot.files[unit].text;
    let (text, node) =
        (settings.apply_to(stored), snapshot.overview.pins.get(unit).map(|pin| pin.node.clone()));
    (text != *stored).then(|| Wanted { unit: unsigned(unit.to_owned(), text), node, is_stored: false })
}

/// A machine with release 0.5 restarts the unit, which the plan must then show and wait for.
fn can_amend(amended: &Wanted, Snapshot { overview, .. }: &Snapshot) -> bool {
    let copies = overview.units[&amended.unit.name].copies.keys();
    let mut nodes = copies.chain(&amended.node).filter(|node| is_online(overview, node));
    nodes.all(|node| {
        overview.inventories.get(node).is_none_or(|found| found.abilities.contains(REPLICA_RULES))
    })
}

fn instances(name: &str, Service { state, description, .. }: &Service, revision: &Revision) -> Vec<String> {
    if description.is_job {
        let is_due = state.replicas > 0 && !revision.finished_jobs.contains(name);
        return is_due.then(|| format!("{JOB_PREFIX}{}", revision.number)).into_iter().collect();
    }
    if description.schedule.is_some() {
        return (state.replicas > 0).then(|| jobs::INSTANCE.to_owned()).into_iter().collect();
    }
    let prefix = if description.is_in_place { String::new() } else { format!("{}-", state.version) };
    (1..=state.replicas).map(|number| format!("{prefix}{number}")).collect()
}

/// The patterns of the replicas that cannot share a machine with this service's.
fn conflicts(target: &Target, service: &str, snapshot: &Snapshot) -> BTreeSet<String> {
    let own = &target.services[service].description;
    let siblings = target.services.iter().map(|(name, other)| (target.unit(name, ""), &other.description));
    let foreign = snapshot
        .all_units()
        .filter(|(name, _)| name.application != target.application && name.replica().is_some());
    let collides = |(name, other): &(UnitName<'_>, &Description)| {
        if *name == target.unit(service, "") {
            return own.is_one_per_machine && !own.rules.global;
        }
        let mut ports = own.exposures.iter().filter(|exposure| exposure.is_host());
        ports.any(|port| other.exposures.iter().any(|theirs| port.collides_with(theirs)))
    };
    siblings
        .chain(foreign)
        .filter(collides)
        .map(|(name, _)| UnitName { instance: "[0-9]*", ..name }.unit())
        .collect()
}

/// The other services that write to a service's data. The machine starts no other writer of the application.
fn co_writers(target: &Target, service: &str) -> BTreeSet<String> {
    let own = &target.services[service].description;
    let others = target.services.iter().filter(|(name, other)| {
        *name != service
            && own
                .written("1")
                .any(|store| other.description.written("1").any(|theirs| store.overlaps(&theirs)))
    });
    others.map(|(name, _)| name.clone()).collect()
}

fn action(target: &Target, name: &str, part: &ServicePlan, snapshot: &Snapshot) -> Action {
    let Some(service) = target.services.get(name) else { return Action::Remove };
    let running = snapshot.replicas(&target.application).filter(|(unit, _)| unit.service == name);
    let versions: BTreeSet<Option<String>> = running.map(|(unit, _)| snapshot.version_of(&unit)).collect();
    let is_replaced = |wanted: &Wanted| !wanted.is_stored && snapshot.files.contains_key(&wanted.unit.name);
    if service.description.is_job && versions.is_empty() {
        if part.replicas.is_empty() { Action::Keep } else { Action::Run }
    } else if part.obsolete.is_empty() && part.replicas.iter().all(|wanted| wanted.is_stored) {
        let has_stopped =
            part.replicas.iter().any(|wanted| is_stopped(&snapshot.overview, &wanted.unit.name));
        if has_stopped { Action::Start } else { Action::Keep }
    } else if versions.is_empty() {
        Action::Create
    } else if versions == [Some(service.state.version.clone())].into()
        && !part.replicas.iter().any(is_replaced)
    {
        Action::Scale
    } else {
        Action::Update
    }
}
