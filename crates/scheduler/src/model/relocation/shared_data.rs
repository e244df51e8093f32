//! Finds the pinned units that must keep the same machine when one of them moves without its data.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::rows::Phase;

use super::Layout;
use crate::model::unit_data::Store;

#[derive(Default)]
pub struct SharedData {
    /// The unit for which they were searched comes first.
    pub units: Vec<String>,
    pub stores: Vec<Store>,
    /// The stores that a launched unit outside the group uses too, each with one such unit.
    pub still_used: BTreeMap<Store, String>,
}

impl Layout {
    /// The group is narrower than that of a move with data, because each member loses all its data.
    pub fn shared_data(&self, name: &str) -> SharedData {
        let mut units = vec![name.to_owned()];
        let Some(pin) = self.overview.pins.get(name).filter(|_| self.facts.contains_key(name)) else {
            return SharedData { units, ..SharedData::default() };
        };
        let is_there =
            |unit: &&String| self.overview.pins.get(*unit).is_some_and(|other| other.node == pin.node);
        let mut stores: BTreeSet<&Store> = self.owned(name).collect();
        while let Some(next) =
            self.facts.keys().filter(is_there).filter(|other| !units.contains(other)).find(|other| {
                units.iter().any(|unit| self.are_partners(unit, other)) || self.has_only(other, &stores)
            })
        {
            stores.extend(self.owned(next));
            units.push(next.clone());
        }
        let remaining_user = |store: &Store| {
            let mut others = self.facts.keys().filter(is_there).filter(|other| !units.contains(other));
            others.find(|other| {
                self.overview.units[*other].desired == Phase::Launched
                    && self.mounted(other).any(|own| store.contains(own))
            })
        };
        let still_used = stores
            .iter()
            .filter_map(|store| Some(((*store).clone(), remaining_user(store)?.clone())))
            .collect();
        SharedData { stores: stores.into_iter().cloned().collect(), still_used, units }
    }

    fn mounted(&self, name: &str) -> impl Iterator<Item = &Store> {
        let data = &self.facts[name].data;
        data.stores.iter().chain(&data.read_only)
    }

    /// Whether two units of one application, or two hand-written ones, work on the same data.
    fn are_partners(&self, one: &str, other: &str) -> bool {
        let uses =
            |reader: &str, owner: &str| self.owned(owner).any(|store| self.facts[reader].data.uses(store));
        match (UnitName::parse(one), UnitName::parse(other)) {
            (Some(first), Some(second)) => {
                first.application == second.application && (uses(one, other) || uses(other, one))
            }
            (None, None) => self.owned(one).any(|store| self.owned(other).any(|own| own == store)),
            _ => false,
        }
    }

    /// Whether a unit mounts one of the stores, and has no other data to lose.
    fn has_only(&self, name: &str, stores: &BTreeSet<&Store>) -> bool {
        self.mounted(name).any(|store| stores.contains(store))
            && self.owned(name).all(|store| stores.contains(store))
    }
}
