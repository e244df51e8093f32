//! Chooses the machine of each pinned unit. Data that exists decides, and only then the load.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, UnitName};
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_scheduler::model::trial::Trial;
use corediscover_scheduler::model::unit_data::Store;

use super::Problem;
use super::snapshot::Snapshot;
use super::unit::{Description, application_of};

/// The copies of each store, by node name.
pub type Findings = BTreeMap<Store, BTreeMap<String, FoundCopy>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundCopy {
    /// A running container of no application that uses the copy.
    pub user: Option<String>,
    /// Whether a move has left the copy behind.
    pub is_outdated: bool,
}

/// Pinned units that need the same machine.
#[derive(Debug, Clone, Default)]
pub struct Group {
    pub members: Vec<(SignedUnit, Description)>,
    /// The stores that hold data.
    pub stores: BTreeSet<Store>,
    /// The paths that the members only read.
    pub inputs: BTreeSet<Store>,
}

fn name_of(unit: &SignedUnit) -> UnitName<'_> {
    UnitName::parse(&unit.name).unwrap_or(UnitName { application: "", service: "", instance: "" })
}

/// Merges the units that share data or a network namespace.
pub fn groups(units: impl Iterator<Item = (SignedUnit, Description)>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for (unit, description) in units {
        let mut group = Group::default();
        for (store, is_writable) in description.stores(name_of(&unit).instance) {
            let is_data = is_writable || matches!(store, Store::Volume { .. });
            if is_data { &mut group.stores } else { &mut group.inputs }.insert(store);
        }
        group.members.push((unit, description));
        while let Some(at) = groups.iter().position(|other| group.needs(other) || other.needs(&group)) {
            let mut other = groups.remove(at);
            group.members.append(&mut other.members);
            group.stores.append(&mut other.stores);
            group.inputs.append(&mut other.inputs);
        }
        groups.push(group);
    }
    groups
}

impl Group {
    fn needs(&self, other: &Self) -> bool {
        let is_leader =
            |service: &str| other.members.iter().any(|(unit, _)| name_of(unit).service == service);
        self.stores.union(&self.inputs).any(|own| other.stores.iter().any(|theirs| own.overlaps(theirs)))
            || self
                .members
                .iter()
                .any(|(_, description)| description.follows.as_deref().is_some_and(is_leader))
    }

    fn first(&self) -> UnitName<'_> {
        name_of(&self.members[0].0)
    }

    pub fn problem(&self, reason: impl std::fmt::Display, fix: impl std::fmt::Display) -> Problem {
        Problem::in_service(self.first().service, "volumes", reason, fix)
    }

    pub fn is_external(&self, store: &Store) -> bool {
        let Store::Volume { name, .. } = store else { return false };
        self.members.iter().any(|(_, description)| description.external.contains(name))
    }

    pub fn meets_constraints(&self, snapshot: &Snapshot, node: &str) -> bool {
        self.members.iter().all(|(_, description)| snapshot.meets_constraints(description, node))
    }

    /// The units whose pins show where a store is. An operator can change the pin of a replica, so it comes first, unless
    /// the replica waits for its data.
    fn witnesses<'a>(&self, snapshot: &'a Snapshot, store: &Store) -> Vec<&'a String> {
        let mut found: BTreeMap<(bool, bool), Vec<&String>> = BTreeMap::new();
        for (name, description) in &snapshot.descriptions {
            let Some(pin) = snapshot.overview.pins.get(name) else { continue };
            let instance = UnitName::parse(name).map_or("", |name| name.instance);
            let holds = |(other, is_writable): (Store, bool)| {
                other == *store || (is_writable && other.overlaps(store))
            };
            let is_foreign = application_of(name) != Some(self.first().application);
            if description.stores(instance).any(holds)
                && !snapshot.waits_for_data(name)
                && (!is_foreign || self.meets_constraints(snapshot, &pin.node))
            {
                found.entry((is_foreign, name.starts_with(ANCHOR_PREFIX))).or_default().push(name);
            }
        }
        found.into_values().next().unwrap_or_default()
    }

    /// The machine that the pins in the table select.
    pub fn recorded_home(&self, snapshot: &Snapshot) -> Result<Option<String>, Problem> {
        let pins = &snapshot.overview.pins;
        let mut witnesses: Vec<&String> =
            self.stores.iter().flat_map(|store| self.witnesses(snapshot, store)).collect();
        if witnesses.is_empty() {
            let names = self.members.iter().map(|(unit, _)| &unit.name);
            witnesses
                .extend(names.filter(|name| pins.contains_key(*name) && snapshot.files.contains_key(*name)));
        }
        let application = self.first().application;
        for name in &witnesses {
            let (node, Some(problem)) = (&pins[*name].node, &pins[*name].problem) else { continue };
            let last_resort = match UnitName::parse(name) {
                Some(name) => format!(
                    "`corediscover app -p {} move --without-data {} HOST`",
                    name.application, name.service
                ),
                None => format!("`corediscover fleet unpin {name}`"),
            };
            let fix = format!(
                "bring the machine back. If the data is lost, or restored elsewhere, run {last_resort}"
            );
            return Err(self.problem(format!("its data is on {node}, but {problem}"), fix));
        }
        let nodes: BTreeSet<&str> = witnesses.iter().map(|name| pins[*name].node.as_str()).collect();
        if nodes.len() > 1 {
            let reason =
                format!("it needs one machine, but its data is on {}", Vec::from_iter(nodes).join(" and "));
            let fix = format!(
                "first bring the data together with `corediscover app -p {application} move SERVICE HOST`"
            );
            return Err(self.problem(reason, fix));
        }
        Ok(nodes.first().map(|node| (*node).to_owned()))
    }

    /// The stores that the machines have to be asked about.
    pub fn unrecorded<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Store> {
        self.stores.iter().filter(|store| self.witnesses(snapshot, store).is_empty())
    }

    /// The machine with data that no pin records, such as that of `docker compose up`. `home` is the recorded one.
    fn found_home(
        &self,
        snapshot: &Snapshot,
        findings: &Findings,
        mut home: Option<String>,
    ) -> Result<Option<String>, Problem> {
        for store in self.unrecorded(snapshot) {
            let mut holders = findings.get(store).cloned().unwrap_or_default();
            holders.retain(|_, copy| !copy.is_outdated);
            // Another machine may use the same path for other data, so a constraint settles the matter for a path.
            let is_unique = matches!(store, Store::Volume { .. })
                || holders.keys().any(|node| self.meets_constraints(snapshot, node));
            let elsewhere = holders.keys().map(String::as_str).collect::<Vec<_>>().join(" and ");
            holders.retain(|node, _| {
                self.meets_constraints(snapshot, node) && home.as_ref().is_none_or(|home| home == node)
            });
            match Vec::from_iter(holders).as_slice() {
                [] if !elsewhere.is_empty() && is_unique => {
                    let reason = format!("{store} is on {elsewhere}, where the service cannot run");
                    let fix = "copy it to the machine with the service's other data, or delete it, or use another name. \
                               If it is unrelated, select the machine with `deploy.placement.constraints`";
                    return Err(self.problem(reason, fix));
                }
                [] if self.is_external(store) => {
                    let reason = format!("no machine has the external {store}");
                    return Err(self.problem(
                        reason,
                        "run `docker volume create NAME` on one machine, or remove `external`",
                    ));
                }
                [] => {}
                [(node, FoundCopy { user: Some(container), .. })] if !self.is_external(store) => {
                    let reason = format!("the container {container} on {node} uses the {store}");
                    return Err(self.problem(reason, "stop it first, for example with `docker compose down`"));
                }
                [(node, _)] => home = Some(node.clone()),
                _ => {
                    let fix = "select one with `deploy.placement.constraints: [node.hostname == NAME]`. \
                               If all machines share that storage, add `x-pinned: false`";
                    return Err(self.problem(format!("{store} exists on {elsewhere}"), fix));
                }
            }
        }
        Ok(home)
    }

    /// The machine that the data selects, if there is any.
    pub fn home(&self, snapshot: &Snapshot, findings: &Findings) -> Result<Option<String>, Problem> {
        self.found_home(snapshot, findings, self.recorded_home(snapshot)?)
    }

    fn outdated_copy<'a>(&'a self, findings: &Findings, node: &str) -> Option<&'a Store> {
        let is_outdated = |store: &&Store| {
            findings.get(*store).and_then(|copies| copies.get(node)).is_some_and(|copy| copy.is_outdated)
        };
        self.stores.iter().find(is_outdated)
    }

    /// Fails if one of these machines has an outdated copy of the group's data.
    pub fn refuse_outdated<'a>(
        &self,
        findings: &Findings,
        mut nodes: impl Iterator<Item = &'a String>,
    ) -> Result<(), Problem> {
        let Some((node, store)) = nodes.find_map(|node| Some((node, self.outdated_copy(findings, node)?)))
        else {
            return Ok(());
        };
        let fix = format!(
            "delete it there. To start with that copy, pass `--without-data {}`",
            self.first().service
        );
        Err(self.problem(
            format!("{node} has only the outdated copy of {store} that a move has left behind"),
            fix,
        ))
    }

    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|(unit, _)| name_of(unit).service)
    }

    /// A machine on which the whole group fits. It prefers those that have the inputs, and then the least loaded one.
    pub fn new_home(&self, snapshot: &Snapshot, findings: &Findings, trial: &Trial<'_>) -> Option<String> {
        let lacks = |store: &Store, node: &String| {
            findings.get(store).is_none_or(|holders| !holders.contains_key(node))
        };
        let machines = snapshot.overview.machines.keys();
        let mut nodes: Vec<&String> =
            machines.filter(|node| self.outdated_copy(findings, node).is_none()).collect();
        nodes.sort_by_cached_key(|node| {
            (self.inputs.iter().filter(|store| lacks(store, node)).count(), trial.load(node))
        });
        let names: Vec<&str> = self.members.iter().map(|(unit, _)| unit.name.as_str()).collect();
        let fits = |node: &&String| {
            let mut trial = trial.clone();
            self.members.iter().for_each(|(unit, _)| trial.launch(unit, Some(node)));
            trial.misfit(&names).is_none()
        };
        nodes.into_iter().find(fits).cloned()
    }
}
