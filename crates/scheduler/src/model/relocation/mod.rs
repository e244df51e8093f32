//! Plans a move: the units that go together, their data, and whether another machine can take them.

mod checks;
mod shared_data;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::overview::{CopyView, Overview, UnitView};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::{Phase, Role, SignedUnit};
use corediscover_catalog::schedule::transfers::Transfer;

pub use self::shared_data::SharedData;
use super::unit_data::{Store, UnitData};
use super::volumes::{is_decided, local_data, unprotected};

#[derive(Debug)]
pub struct Refusal {
    pub reason: String,
    pub advice: &'static str,
}

fn refuse<T>(reason: String, advice: &'static str) -> Result<T, Refusal> {
    Err(Refusal { reason, advice })
}

/// The data that the operator names in addition to what the unit files show.
#[derive(Debug, Clone, Default)]
pub struct NamedData {
    pub volumes: BTreeSet<String>,
    pub paths: BTreeSet<String>,
}

#[derive(Debug, Clone, Default)]
pub struct MovePlan {
    /// The unit by which commands refer to the move.
    pub name: String,
    pub transfer: Transfer,
    /// The id of the unfinished attempt that this one continues.
    pub continues: Option<String>,
    /// The units of the transfer, and those that follow them without data.
    pub units: BTreeMap<String, SignedUnit>,
    pub stores: Vec<Store>,
    /// The stores that the operator has named, which must exist.
    pub named: Vec<Store>,
    /// The `--volume` and `--path` flags of the unfinished attempt that this one lacks.
    pub missing_flags: Vec<String>,
    /// The mounts that the units need, but that are not copied.
    pub read_only: BTreeSet<Store>,
    /// The reasons why `stores` may be incomplete.
    pub doubts: Vec<String>,
    pub warnings: Vec<String>,
    /// The name of each container of the units, if it is known.
    pub containers: Vec<Option<String>>,
}

impl MovePlan {
    /// Changes an overview to the state after the move.
    pub fn apply(&self, overview: &mut Overview) {
        self.place(overview, &self.transfer.to);
    }

    fn place(&self, overview: &mut Overview, node: &str) {
        overview.transfers.retain(|_, transfer| !transfer.units.contains_key(&self.name));
        for name in self.transfer.units.keys() {
            overview.pins.entry(name.clone()).or_default().node.clone_from(&self.transfer.to);
        }
        for (_, unit) in overview.units.iter_mut().filter(|(name, _)| self.units.contains_key(*name)) {
            unit.copies.clear();
            if unit.desired > Phase::Inactive {
                unit.copies.insert(node.to_owned(), CopyView { role: Role::Current, ..CopyView::default() });
            }
        }
    }
}

/// The machine that has a unit's data.
pub fn home<'a>(overview: &'a Overview, name: &str) -> Option<&'a String> {
    let unit = overview.units.get(name).filter(|unit| !unit.global)?;
    let outgoing = unit.copies.iter().find(|(_, copy)| copy.role == Role::Outgoing);
    overview.pins.get(name).map(|pin| &pin.node).or_else(|| Some(outgoing.or(unit.current().next())?.0))
}

pub fn transfer_of<'a>(overview: &'a Overview, name: &str) -> Option<(&'a String, &'a Transfer)> {
    overview.transfers.iter().find(|(_, transfer)| transfer.units.contains_key(name))
}

struct UnitFacts {
    rules: Requirements,
    data: UnitData,
    /// `Pinned=false` declares that the data is shared or not needed.
    is_disposable: bool,
}

/// The units of a cluster with their data.
pub struct Layout {
    pub overview: Overview,
    pub files: BTreeMap<String, SignedUnit>,
    facts: BTreeMap<String, UnitFacts>,
}

impl Layout {
    pub fn new(mut overview: Overview, files: BTreeMap<String, SignedUnit>) -> Self {
        overview.units.retain(|name, _| files.contains_key(name));
        let read = |name: &String| {
            let text = &files[name].text;
            let rules = Requirements::read(name, text).unwrap_or_default();
            let is_disposable = !rules.pinned && is_decided(text);
            (name.clone(), UnitFacts { rules, data: UnitData::read(name, text), is_disposable })
        };
        Self { facts: overview.units.keys().map(read).collect(), overview, files }
    }

    /// A unit that cannot leave these machines without its data.
    pub fn next_with_data(&self, nodes: &[String]) -> Option<&String> {
        self.facts.keys().find(|name| {
            home(&self.overview, name).is_some_and(|node| nodes.contains(node))
                && (self.overview.pins.contains_key(*name)
                    || !unprotected(name, &self.files[*name].text).is_empty())
        })
    }

    fn has_data(&self, name: &str) -> bool {
        let facts = &self.facts[name];
        !facts.is_disposable && (facts.rules.pinned || !local_data(name, &self.files[name].text).is_empty())
    }

    fn owned(&self, name: &str) -> impl Iterator<Item = &Store> {
        let facts = &self.facts[name];
        facts.data.stores.iter().filter(|_| !facts.is_disposable)
    }

    /// Adds the units on the machine that are linked to the group by `MachineOf=` or by data.
    fn complete(&self, mut pending: Vec<String>, from: &String, named: &[Store]) -> BTreeSet<String> {
        let needs = |one: &String, other: &String| {
            let facts = &self.facts[one];
            facts.rules.machine_of.contains(other) || self.owned(other).any(|store| facts.data.uses(store))
        };
        let mut group = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if !self.facts.contains_key(&name) || !group.insert(name.clone()) {
                continue;
            }
            for (other, facts) in &self.facts {
                let is_linked = match home(&self.overview, other) {
                    Some(node) => {
                        node == from
                            && (needs(&name, other)
                                || needs(other, &name)
                                || named.iter().any(|store| facts.data.uses(store)))
                    }
                    // A follower has no machine while the unit that it follows has none.
                    None => {
                        !facts.rules.global
                            && self.overview.units[other].desired > Phase::Inactive
                            && facts.rules.machine_of.contains(&name)
                    }
                };
                pending.extend(is_linked.then(|| other.clone()));
            }
        }
        group
    }

    /// Finds everything that moves with a unit. The target is set only if the move has already begun.
    pub fn plan(&self, name: &str, named: &NamedData) -> Result<MovePlan, Refusal> {
        let Some(from) = home(&self.overview, name) else {
            if !self.overview.units.contains_key(name) {
                return refuse(
                    format!("the cluster has no unit {name}"),
                    "`corediscover fleet list-unit-files` lists all units",
                );
            }
            return refuse(
                format!("{name} is not a unit with a single machine or a pin"),
                "`corediscover fleet list-unit-files` shows the units and their machines. A global unit cannot move",
            );
        };
        if self.overview.units.get(name).is_some_and(UnitView::has_changed_files) {
            return refuse(
                format!(
                    "{name} has changed a file that was sent with it, and a move would not copy that file"
                ),
                "run `corediscover deploy`, which can make the file data",
            );
        }
        let mut plan = MovePlan { name: name.to_owned(), ..MovePlan::default() };
        if let Some((id, transfer)) = transfer_of(&self.overview, name) {
            (plan.continues, plan.transfer) = (Some(id.clone()), transfer.clone());
        }
        plan.transfer.from.clone_from(from);
        let volumes =
            plan.transfer.volumes.difference(&named.volumes).map(|name| format!("--volume {}", quote(name)));
        let paths =
            plan.transfer.paths.difference(&named.paths).map(|path| format!("--path {}", quote(path)));
        plan.missing_flags = volumes.chain(paths).collect();
        plan.transfer.volumes.extend(named.volumes.iter().cloned());
        plan.transfer.paths.extend(named.paths.iter().cloned());
        let mut first: Vec<String> = std::mem::take(&mut plan.transfer.units).into_keys().collect();
        first.push(name.to_owned());
        plan.named = self.named_stores(&self.complete(first.clone(), from, &[]), &plan.transfer)?;
        let group = self.complete(first, from, &plan.named);
        let all: BTreeSet<&Store> =
            group.iter().flat_map(|unit| self.owned(unit)).chain(&plan.named).collect();
        let is_outermost = |store: &&Store| !all.iter().any(|other| other != store && other.contains(store));
        plan.stores = all.iter().copied().filter(is_outermost).cloned().collect();
        for unit in &group {
            self.add_unit(&mut plan, unit, &group);
        }
        Ok(plan)
    }

    fn named_stores(&self, group: &BTreeSet<String>, transfer: &Transfer) -> Result<Vec<Store>, Refusal> {
        let engines = group.iter().flat_map(|name| &self.facts[name].data.engines);
        let usual = engines.min().map_or("docker", String::as_str);
        let volumes = transfer.volumes.iter().map(|text| match text.split_once(':') {
            Some((engine @ ("docker" | "podman"), name)) => (text, Store::volume(engine, name)),
            _ => (text, Store::volume(usual, text)),
        });
        let check = |(text, store): (&String, Option<Store>)| match store {
            Some(store) if !store.is_system() => Ok(store),
            Some(_) => refuse(format!("{text} belongs to the machine"), "name the unit's own directory"),
            None => refuse(
                format!("`{text}` is not a valid volume or path"),
                "--volume takes the name of a volume, and --path an absolute path without `..`",
            ),
        };
        volumes.chain(transfer.paths.iter().map(|text| (text, Store::path(text)))).map(check).collect()
    }

    fn add_unit(&self, plan: &mut MovePlan, name: &String, group: &BTreeSet<String>) {
        let (UnitFacts { rules, data, is_disposable }, file) = (&self.facts[name], &self.files[name]);
        let is_copied = |store: &Store| plan.stores.iter().any(|other| other.contains(store));
        plan.units.insert(name.clone(), file.clone());
        plan.containers.extend(data.containers.iter().cloned());
        plan.read_only.extend(data.read_only.iter().filter(|store| !is_copied(store)).cloned());
        for store in &data.system {
            plan.warnings.push(format!("{store} belongs to the machine, so it does not move with {name}"));
        }
        for store in data.stores.iter().filter(|store| !is_copied(store)) {
            plan.warnings.push(format!("{store} is not copied, because {name} has Pinned=false"));
        }
        let uses_stores = plan.stores.iter().any(|store| data.uses(store));
        let is_stateful = *name == plan.name || self.has_data(name) || self.overview.pins.contains_key(name);
        if is_stateful && !is_disposable {
            plan.doubts.extend(data.doubts.iter().map(|doubt| format!("{name}: {doubt}")));
            if rules.pinned && !uses_stores && data.doubts.is_empty() && !data.containers.is_empty() {
                plan.doubts.push(format!("{name}: it has Pinned=true, but its file shows no data"));
            }
        }
        if !is_stateful && !is_disposable {
            plan.warnings.extend(data.doubts.iter().map(|doubt| format!("{name} moves too, and {doubt}")));
        }
        // The planner moves a follower by itself, but never the unit that is followed.
        let follows = rules.machine_of.iter().any(|peer| group.contains(peer));
        if (is_stateful || uses_stores || !follows) && home(&self.overview, name).is_some() {
            plan.transfer.units.insert(name.clone(), file.version);
        }
    }
}
