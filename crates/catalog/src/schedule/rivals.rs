//! Resolves `Conflicts=` and `Replaces=` for all units at once, so that comparing two units costs the same
//! however many patterns they have.

use std::collections::BTreeMap;

use corediscover_base::glob::names::{NameSet, Names};

use super::requirements::Requirements;

/// Units are identified by their positions in the list that [`Rivals::new`] received.
pub(super) struct Rivals {
    conflicts: Vec<NameSet>,
    replaces: Vec<NameSet>,
}

impl Rivals {
    /// `units` must be sorted by name.
    pub(super) fn new(units: &[(&str, &Requirements)]) -> Self {
        let names: Vec<&str> = units.iter().map(|(name, _)| *name).collect();
        let empty = vec![NameSet::default(); units.len()];
        let mut rivals = Self { conflicts: empty.clone(), replaces: empty };
        // The instances of a template share their patterns, and each pattern is matched only once.
        let mut owners: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        let mut replacers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, (_, rules)) in units.iter().enumerate() {
            for pattern in &rules.conflicts {
                owners.entry(pattern).or_default().push(number);
            }
            for pattern in rules.replaces.iter().filter(|word| word.contains(['*', '?', '[', '\\'])) {
                replacers.entry(pattern).or_default().push(number);
            }
            for other in rules.replaces.iter().filter_map(|name| names.binary_search(&name.as_str()).ok()) {
                rivals.replaces[number].insert(other);
            }
        }
        let index = Names::new(&names);
        for (patterns, sets) in [(owners, &mut rivals.conflicts), (replacers, &mut rivals.replaces)] {
            for (pattern, numbers) in patterns {
                let matching = index.matching(pattern);
                for number in numbers {
                    sets[number].add_all(&matching);
                }
            }
        }
        rivals
    }

    /// Whether either unit conflicts with the other.
    pub(super) fn conflict(&self, one: usize, other: usize) -> bool {
        self.conflicts[one].contains(other) || self.conflicts[other].contains(one)
    }

    pub(super) fn replaces(&self, one: usize, other: usize) -> bool {
        self.replaces[one].contains(other)
    }
}
