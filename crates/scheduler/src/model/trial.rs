//! Tries a series of changes on a copy of the table, to learn where the leader would place the units.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::pins::Pin;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};

use super::forecast::{replace, settle, settled_table};

#[derive(Clone)]
pub struct Trial<'a> {
    overview: &'a Overview,
    table: Schedule,
}

impl<'a> Trial<'a> {
    /// `files` has the files of all units that are loaded or pinned.
    pub fn new(overview: &'a Overview, files: &BTreeMap<String, SignedUnit>) -> Self {
        Self { overview, table: settled_table(overview, files) }
    }

    /// Adds or replaces a running unit, and pins it if `home` is set.
    pub fn launch(&mut self, unit: &SignedUnit, home: Option<&str>) {
        replace(&mut self.table, unit, Phase::Launched);
        let pin = home.and_then(|node| Some(Pin::new(node, &self.table.machines.get(node)?.report, 0)));
        self.table.set_pin(&unit.name, pin);
    }

    pub fn destroy(&mut self, name: &str) {
        self.table.units.remove(name);
        self.table.placements.remove(name);
    }

    /// Lets the leader place the units, and returns the first of `names` that does not fit, with the reasons.
    pub fn misfit<'n>(&mut self, names: &[&'n str]) -> Option<(&'n str, String)> {
        settle(&mut self.table, self.overview);
        let (after, board) = (self.table.overview(), Board::new(&self.table));
        names.iter().find_map(|name| {
            let unit = after.units.get(*name)?;
            let reason = match unit.current().next() {
                None => unit.exclusions()?,
                // The leader keeps a copy whose reservation has outgrown its machine.
                Some((node, _)) => format!("{node}: {}", board.missing_memory(&[*name], node)?),
            };
            Some((*name, reason))
        })
    }

    /// The number of units that a machine runs.
    pub fn load(&self, node: &str) -> usize {
        self.table.placements.values().filter(|placement| placement.slots.contains_key(node)).count()
    }
}
