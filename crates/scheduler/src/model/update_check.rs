//! Predicts whether new versions fit on the machines of their units, and whether they can start first.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::board::{Board, Shortage};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::rows::{Phase, Role, SignedUnit};
use corediscover_catalog::schedule::validation::parse_unit;

use super::forecast::{replace, settle, settled_table, step};
use super::planner::data_holder;
use super::volumes::{is_decided, local_data};

#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The unit would stay on a machine that cannot run its new version.
    Shortage { node: String, shortage: Shortage },
    /// The field has the reason.
    CannotStartFirst(String),
}

/// The machine whose copy has to keep running until `next` is ready elsewhere; `None` for an update in place.
pub fn copy_to_keep<'a>(view: &'a UnitView, stored: &SignedUnit, next: &SignedUnit) -> Option<&'a String> {
    let parsed = parse_unit(&next.name, &next.text).ok().filter(|parsed| parsed.rules.start_first)?;
    let outgoing = view.copies.iter().find(|(_, copy)| copy.role == Role::Outgoing);
    let (node, copy) = outgoing.or_else(|| view.current().next())?;
    // A held copy remains from an interrupted update. The same file continues it, and the previous file cancels it.
    let is_outdated =
        if stored.text == next.text { copy.held } else { !copy.held || copy.state.hash != parsed.hash };
    (is_outdated && copy.state.health != Health::Failed).then_some(node)
}

/// Applies new versions to a copy of the table, one after another.
pub struct UpdateCheck<'a> {
    overview: &'a Overview,
    table: Schedule,
}

impl<'a> UpdateCheck<'a> {
    pub fn new(overview: &'a Overview, files: &BTreeMap<String, SignedUnit>) -> Self {
        Self { overview, table: settled_table(overview, files) }
    }

    fn nodes(&self, name: &str, role: Role) -> Vec<String> {
        let slots = self.table.placements.get(name).into_iter().flat_map(|placement| &placement.slots);
        slots.filter(|(_, slot)| slot.role == role).map(|(node, _)| node.clone()).collect()
    }

    pub fn in_place(&mut self, next: &SignedUnit) -> Result<(), Obstacle> {
        let name = next.name.as_str();
        let old = self.table.units.get(name).cloned().unwrap_or_default();
        if old.signed.text == next.text {
            return Ok(());
        }
        replace(&mut self.table, next, Phase::Inactive);
        settle(&mut self.table, self.overview);
        let (board, copies) = (Board::new(&self.table), self.nodes(name, Role::Current));
        let has_grown = self.table.units[name].parsed.rules.memory > old.parsed.rules.memory;
        let home = self.table.pin_of(name).map(|pin| &pin.node);
        for node in copies.iter().chain(home).filter(|node| self.table.machines.contains_key(*node)) {
            let software = board.missing_software(name, node).filter(|_| copies.contains(node));
            if let Some(shortage) = software.or(board.missing_memory(&[name], node).filter(|_| has_grown)) {
                return Err(Obstacle::Shortage { node: node.clone(), shortage });
            }
        }
        Ok(())
    }

    pub fn start_first(&mut self, next: &SignedUnit) -> Result<(), Obstacle> {
        let name = next.name.as_str();
        let refuse = |reason: &str| Err(Obstacle::CannotStartFirst(reason.to_owned()));
        let old = self.table.units.get(name).cloned().unwrap_or_default();
        if old.parsed.rules.exclusive || old.parsed.rules.global {
            return refuse("the running version is exclusive or global");
        }
        let view = self.overview.units.get(name);
        if view.is_some_and(|view| view.copies.values().any(|copy| copy.role == Role::Outgoing)) {
            // The unit already has its second machine.
            return self.in_place(next);
        }
        let homes = self.nodes(name, Role::Current);
        replace(&mut self.table, next, Phase::Inactive);
        let had_data = !is_decided(&next.text) && !local_data(name, &old.signed.text).is_empty();
        if let Some(holder) =
            data_holder(&self.table, &Board::new(&self.table), name).or(had_data.then_some(name))
        {
            return refuse(&format!("{holder} has a pin or a local volume on {}", homes.join(", ")));
        }
        Arc::make_mut(&mut self.table.units[name]).held = homes.iter().cloned().collect();
        step(&mut self.table, self.overview);
        if self.nodes(name, Role::Outgoing).is_empty() {
            let reasons = self.table.overview().units[name].exclusions();
            return refuse(reasons.as_deref().unwrap_or("its new rules would stop the old copy at once"));
        }
        let stays = |follower: &&str| self.nodes(follower, Role::Current) == homes;
        if let Some(follower) = Board::new(&self.table).followers(name).into_iter().find(stays) {
            return refuse(&format!("{follower} follows it, and cannot move with it"));
        }
        settle(&mut self.table, self.overview);
        Ok(())
    }
}
