//! Decides which machines run which units. A unit moves only if it cannot stay where it is, or to spread the replicas
//! of an application ([`super::respread`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::messages::{Health, Report, UnitState};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::{Drain, Move, Phase, Placement, Presence, Role, Slot};
use corediscover_catalog::schedule::{Decision, Schedule};

use super::liveness::Assessment;
use super::pull_failures::{self, PullFailures};
use super::respread::{self, Candidate, Handover, Steady};
use super::unhealthy::copies_to_restart;
use super::volumes::{is_decided, local_data, unprotected};

/// The number of moves that are kept for each unit.
const MOVES_MAX: usize = 5;
const _: () = assert!(MOVES_MAX >= pull_failures::RETRIES_MAX, "retries are counted in the kept moves");
/// Each pass resolves one more level of `MachineOf=` and `Replaces=`. Deeper chains continue in the next decision.
const PASSES_MAX: usize = 8;

/// Returns the next decision, or `None` if nothing has to change. `is_member` reports whether a node is in the
/// catalog, and `time` is in seconds since 1970.
pub fn decide(
    stored: &Schedule,
    assessment: &Assessment,
    is_member: impl Fn(&str) -> bool,
    time: u64,
) -> Option<Decision> {
    decide_and_respread(stored, assessment, &Steady::default(), is_member, time)
}

/// Like [`decide`]. If nothing else has to change, it may also move one replica to a machine in `steady`.
pub fn decide_and_respread(
    stored: &Schedule,
    assessment: &Assessment,
    steady: &Steady,
    is_member: impl Fn(&str) -> bool,
    time: u64,
) -> Option<Decision> {
    let mut decision = Decision { epoch: stored.epoch, ..Decision::default() };
    let mut table = stored.clone();
    for (node, presence) in &assessment.presence {
        let Some(machine) = table.machines.get_mut(node) else { continue };
        if std::mem::replace(&mut machine.presence, *presence) != *presence {
            decision.machines.insert(node.clone(), Some(*presence));
        }
        let is_lost = *presence == Presence::Dead && assessment.fenced.contains(node);
        // A drained machine keeps its row, so that it is still drained after its maintenance.
        if is_lost && machine.drain == Drain::Off && !is_member(node) {
            decision.machines.insert(node.clone(), None);
        }
    }
    // A running unit that has gained `Pinned=true` is pinned before any rule can move it.
    decision.pins.extend(table.update_pins(|_, _, _| false));
    for (name, placement) in Planner::new(&table, time).run(&assessment.fenced) {
        let has_history = table.units.contains_key(name) && !placement.moves.is_empty();
        let placement = (has_history || !placement.slots.is_empty()).then_some(placement);
        if placement.as_ref() != stored.placements.get(name) {
            decision.placements.insert(name.to_owned(), placement);
        }
    }
    // A unit gets its pin in the same log entry as its first machine.
    table.placements.extend(
        decision.placements.iter().map(|(name, row)| (name.clone(), row.clone().unwrap_or_default())),
    );
    // Parsing all units is too slow for every report. A machine is silent for a while before it is declared dead.
    let is_eventful = stored.unplanned || !decision.placements.is_empty() || !decision.machines.is_empty();
    decision.pins.extend(table.update_pins(|table, name, report| {
        has_only_changed_copy(table, name, report)
            || (is_eventful && !unprotected(name, &table.units[name].signed.text).is_empty())
    }));
    let is_empty = decision.machines.is_empty() && decision.placements.is_empty() && decision.pins.is_empty();
    if stored.unplanned || !is_empty {
        return Some(decision);
    }
    if steady.applications.is_empty() {
        return None;
    }
    let (name, placement) = Planner::new(stored, time).respread(steady)?;
    decision.placements.insert(name.to_owned(), Some(placement));
    Some(decision)
}

/// Whether the only replica of a service has changed a sent file. The changes of several replicas cannot be the service's data.
fn has_only_changed_copy(table: &Schedule, name: &str, report: &Report) -> bool {
    let has_changes = report.units.get(name).is_some_and(|state| state.has_changed_files);
    let Some(own) = UnitName::parse(name).filter(|_| has_changes) else { return false };
    let units = table.units.iter().filter(|(other, unit)| *other != name && unit.desired > Phase::Inactive);
    let mut others =
        units.filter_map(|(other, _)| UnitName::parse(other)).filter(|other| other.replica().is_some());
    others.all(|other| (other.application, other.service) != (own.application, own.service))
}

/// The unit or one of its followers, if it has a pin, or a local volume without `Pinned=false`.
pub(super) fn data_holder<'a>(table: &Schedule, board: &Board<'a>, name: &'a str) -> Option<&'a str> {
    std::iter::once(name).chain(board.followers(name)).find(|name| {
        let text = &table.units[*name].signed.text;
        table.pin_of(name).is_some()
            || board.is_pinned(name)
            || !(is_decided(text) || local_data(name, text).is_empty())
    })
}

struct Planner<'a> {
    table: &'a Schedule,
    board: Board<'a>,
    placements: BTreeMap<&'a str, Arc<Placement>>,
    /// The units that need a machine, by name.
    wanted: BTreeMap<&'a str, &'a Requirements>,
    /// For each unit, the units that name it in `MachineOf=`.
    followers: BTreeMap<&'a str, Vec<&'a str>>,
    /// The machines whose copies have to be checked against the rules again.
    touched: BTreeSet<String>,
    /// The exclusive units that have had a released copy during this decision.
    in_transit: BTreeSet<&'a str>,
    time: u64,
}

impl<'a> Planner<'a> {
    fn new(table: &'a Schedule, time: u64) -> Self {
        let mut planner = Self {
            table,
            board: Board::new(table),
            placements: table.placements.iter().map(|(name, row)| (name.as_str(), row.clone())).collect(),
            wanted: BTreeMap::new(),
            followers: BTreeMap::new(),
            touched: table.machines.keys().cloned().collect(),
            in_transit: BTreeSet::new(),
            time,
        };
        for (name, unit) in table.units.iter().filter(|(_, unit)| unit.desired > Phase::Inactive) {
            let rules = &unit.parsed.rules;
            planner.wanted.insert(name, rules);
            if planner.placements.entry(name).or_default().exclusive != rules.exclusive {
                planner.placement_mut(name).exclusive = rules.exclusive;
            }
            if rules.exclusive && planner.placements[name.as_str()].node(Role::Released).is_some() {
                planner.in_transit.insert(name);
            }
            for peer in &rules.machine_of {
                planner.followers.entry(peer).or_default().push(name);
            }
        }
        planner
    }

    fn run(mut self, fenced: &BTreeSet<String>) -> BTreeMap<&'a str, Arc<Placement>> {
        let table = self.table;
        for (name, placement) in &table.placements {
            for (node, slot) in &placement.slots {
                self.remove_if_gone(name, node, slot, fenced.contains(node));
            }
        }
        // Units that are tied to a machine choose first.
        let mut by_need: Vec<&str> = self.wanted.keys().copied().collect();
        by_need.sort_by_cached_key(|name| {
            let rules = self.wanted[name];
            let reserves_everywhere = rules.global && rules.memory.is_some();
            (
                table.pin_of(name).is_none(),
                !reserves_everywhere,
                rules.machine_id.is_none(),
                rules.metadata.is_empty(),
            )
        });
        // If two units conflict, the one that changed last has to move, unless only that one is pinned.
        let mut newest_first = by_need.clone();
        newest_first.sort_by_cached_key(|name| {
            (self.board.is_pinned(name), Reverse(table.units[*name].signed.version))
        });
        for _ in 0..PASSES_MAX {
            let touched = std::mem::take(&mut self.touched);
            for name in &newest_first {
                self.enforce_rules(name, &touched);
            }
            for name in &by_need {
                if self.wanted[name].global { self.spread(name) } else { self.settle(name) }
            }
            if self.touched.is_empty() {
                break;
            }
        }
        for copy in copies_to_restart(table) {
            let slot = self.placement_mut(copy.unit).slots.get_mut(copy.node);
            if let Some(slot) = slot.filter(|slot| slot.role == Role::Current) {
                slot.token = table.epoch + 1;
            }
        }
        self.placements
    }

    /// Begins to move one replica, and returns its placement.
    fn respread(mut self, steady: &'a Steady) -> Option<(&'a str, Arc<Placement>)> {
        let candidates = respread::candidates(self.table, &self.board, steady, self.time);
        let (Candidate { unit, from, .. }, next) = candidates.into_iter().find_map(|candidate| {
            let next = self.choose_among(candidate.unit, |node| candidate.targets.contains(node))?;
            Some((candidate, next))
        })?;
        self.record_move(unit, from, Move::RESPREAD.to_owned());
        self.set_role(unit, from, Role::Outgoing);
        self.assign(unit, next);
        self.placements.remove_entry(unit)
    }

    /// Forgets a copy that has stopped or whose machine is lost, and releases one that is no longer wanted.
    fn remove_if_gone(&mut self, name: &'a str, node: &str, slot: &Slot, is_fenced: bool) {
        let reason = match self.table.machines.get(node) {
            None => "it left the cluster",
            Some(machine) => {
                let is_dead = machine.presence == Presence::Dead;
                let is_lost = if self.placements[name].exclusive { is_fenced } else { is_dead };
                let has_stopped = slot.role == Role::Released
                    && machine.report.epoch >= slot.released
                    && !machine.report.units.contains_key(name);
                if !is_lost && !has_stopped {
                    if slot.role != Role::Released && !self.wanted.contains_key(name) {
                        self.set_role(name, node, Role::Released);
                    }
                    return;
                }
                if is_dead { "it stopped responding" } else { "its lease expired" }
            }
        };
        if slot.role == Role::Current {
            self.record_move(name, node, reason.to_owned());
        }
        self.board.set(name, node, Role::Released);
        self.placement_mut(name).slots.remove(node);
    }

    fn enforce_rules(&mut self, name: &'a str, nodes: &BTreeSet<String>) {
        let (rules, placement) = (self.wanted[name], self.placements[name].clone());
        for (node, slot) in
            placement.slots.iter().filter(|(node, slot)| slot.role != Role::Released && nodes.contains(*node))
        {
            // A new version may allow fewer copies than the previous one.
            let is_surplus = match slot.role {
                Role::Current => !rules.global && self.placements[name].node(Role::Current) != Some(node),
                _ => rules.global || rules.exclusive,
            };
            if is_surplus {
                self.set_role(name, node, Role::Released);
            } else if let Some(reason) = self.board.violation(name, rules, node) {
                self.set_role(name, node, Role::Released);
                if slot.role == Role::Current {
                    self.record_move(name, node, reason);
                }
            }
        }
    }

    /// Puts a global unit on every machine that fits.
    fn spread(&mut self, name: &'a str) {
        for node in self.table.machines.keys() {
            if self.board.role(name, node).is_none()
                && self.board.objection(name, self.wanted[name], node).is_none()
            {
                self.assign(name, node);
            }
        }
    }

    /// Takes one step towards a single copy on a machine where it can stay.
    fn settle(&mut self, name: &'a str) {
        let handover = respread::handover(self.table, name, &self.placements[name], self.time);
        if handover.is_none() {
            self.retry_pull_elsewhere(name);
        }
        let (rules, placement) = (self.wanted[name], self.placements[name].clone());
        match (placement.node(Role::Current), placement.node(Role::Outgoing)) {
            // The previous copy may still be running.
            (None, None)
                if (rules.exclusive || self.board.is_pinned(name)) && !placement.slots.is_empty() => {}
            (None, None) => {
                if let Some(node) = self.choose(name) {
                    self.assign(name, node);
                }
            }
            (None, Some(old)) => self.make_current(name, old),
            (Some(node), None) => {
                let Some(reason) = self.board.pressure(name, rules, node) else { return };
                if self.board.is_superseded(name, node) && self.keeps_data(name) {
                    return;
                }
                let Some(next) = self.choose(name).filter(|_| !self.has_rival_in_transit(name)) else {
                    return;
                };
                self.record_move(name, node, reason);
                if rules.exclusive {
                    self.set_role(name, node, Role::Released);
                } else {
                    self.set_role(name, node, Role::Outgoing);
                    self.assign(name, next);
                }
            }
            (Some(new), Some(old)) => {
                match handover.unwrap_or_else(|| self.forced_handover(name, new, old)) {
                    Handover::Waiting => {}
                    Handover::Complete => self.set_role(name, old, Role::Released),
                    Handover::Cancelled(reason) => {
                        self.set_role(name, new, Role::Released);
                        self.record_move(name, new, reason.to_owned());
                        self.make_current(name, old);
                    }
                }
            }
        }
    }

    /// The state of a move that began because the unit could not stay on `old`.
    fn forced_handover(&self, name: &str, new: &str, old: &str) -> Handover {
        let has_pressure = |node| self.board.pressure(name, self.wanted[name], node).is_some();
        if self.may_stop_outgoing(name, old) {
            Handover::Complete
        } else if !has_pressure(old) || has_pressure(new) {
            Handover::Cancelled("the move was cancelled")
        } else {
            Handover::Waiting
        }
    }

    fn state(&self, name: &str, role: Role) -> Option<&UnitState> {
        let placement = self.placements.get(name)?;
        let node = placement.node(role)?;
        self.table.machines[node].state_of(name, &placement.slots[node])
    }

    fn may_stop_outgoing(&self, name: &str, old: &str) -> bool {
        let has = |name, role, health| self.state(name, role).is_some_and(|state| state.health == health);
        let is_ready = |name| has(name, Role::Current, Health::Ready);
        if has(name, Role::Outgoing, Health::Failed) {
            return true;
        }
        if !self.board.is_superseded(name, old) {
            // In an update, a follower's old copy stays as long as the unit that it follows, in case the update fails.
            return is_ready(name) && self.table.machines[old].drain != Drain::Off;
        }
        let version = self.state(name, Role::Current).map(|state| state.version);
        let has_arrived = |follower| is_ready(follower) || !has(follower, Role::Outgoing, Health::Ready);
        is_ready(name)
            && version == Some(self.table.units[name].signed.version)
            && self.board.followers(name).into_iter().all(has_arrived)
    }

    fn keeps_data(&self, name: &'a str) -> bool {
        data_holder(self.table, &self.board, name).is_some()
    }

    /// Moves a copy that cannot start without its image. A unit with data stays, because the machine may have that
    /// data from an earlier assignment.
    fn retry_pull_elsewhere(&mut self, name: &'a str) {
        let placement = self.placements[name].clone();
        let Some(node) = pull_failures::blocked_node(self.table, name, &placement) else { return };
        let failures = PullFailures::of(self.table, name, &placement);
        let is_candidate = |other: &str| {
            self.board.role(name, other).is_none()
                && failures.is_worth_trying(&self.board, other)
                && !self.board.has_replaced(name, other)
        };
        let Some(next) = self.choose_among(name, is_candidate).filter(|_| !self.keeps_data(name)) else {
            return;
        };
        self.record_move(name, node, pull_failures::move_reason(&self.table.units[name]));
        self.set_role(name, node, Role::Released);
        if !placement.exclusive {
            self.assign(name, next);
        }
    }

    /// Whether a conflicting exclusive unit is stopping in order to move. It may need the only spare machine.
    fn has_rival_in_transit(&self, name: &str) -> bool {
        self.in_transit.iter().any(|other| {
            self.placements[other].node(Role::Released).is_some() && self.board.conflict(name, other)
        })
    }

    /// Whether a follower could run on this machine, next to its peers that are staying where they are.
    fn suits(&self, follower: &str, leader: &str, node: &str) -> bool {
        let rules = self.wanted[follower];
        let stays_elsewhere = |peer: &String| {
            let home = self.placements.get(peer.as_str()).and_then(|placement| placement.node(Role::Current));
            home.is_some_and(|home| {
                home != node && self.board.pressure(peer, self.wanted[peer.as_str()], home).is_none()
            }) && self.board.role(peer, node).is_none()
        };
        self.board.exclusion(follower, rules, node).is_none()
            && !rules.machine_of.iter().filter(|peer| *peer != leader).any(stays_elsewhere)
    }

    /// Whether the machine has the memory, the images and the executor for the units that follow this one.
    fn supplies_followers(&self, name: &'a str, node: &str) -> bool {
        let mut group = self.board.followers(name);
        group.retain(|other| self.wanted.contains_key(other));
        group.push(name);
        group.iter().all(|other| self.board.missing_software(other, node).is_none())
            && self.board.missing_memory(&group, node).is_none()
    }

    fn choose(&self, name: &'a str) -> Option<&'a str> {
        self.choose_among(name, |_| true)
    }

    /// Among the machines that fit, the one with the fewest replicas of the same service, and then with the fewest
    /// units. As over SSH, ties go to the lowest machine-id.
    fn choose_among(&self, name: &'a str, is_candidate: impl Fn(&str) -> bool) -> Option<&'a str> {
        let (rules, placement) = (self.wanted[name], &self.placements[name]);
        let followers = self.followers.get(name).map_or(&[][..], Vec::as_slice);
        let fits = |node: &str| is_candidate(node) && self.board.objection(name, rules, node).is_none();
        // A unit that fits nowhere comes here in every decision, so it must not cause any parsing below.
        let mut machines: Vec<_> = self.table.machines.iter().skip_while(|(node, _)| !fits(node)).collect();
        // A unit with data gets no second machine after a failed pull.
        let prefers_image =
            machines.iter().any(|(node, _)| self.board.has_images(name, node)) && self.keeps_data(name);
        let failures = PullFailures::of(self.table, name, placement);
        machines.sort_by_cached_key(|&(node, machine)| {
            // A unit takes the place of those that it replaces once, and avoids them when it moves later.
            let replaces = !rules.replaces.is_empty() && self.board.has_replaced(name, node);
            (
                !failures.is_worth_trying(&self.board, node),
                replaces != placement.moves.is_empty(),
                prefers_image && !self.board.has_images(name, node),
                self.board.siblings(name, node),
                self.board.load(node),
                &machine.report.machine_id,
            )
        });
        let mut fitting =
            machines.into_iter().map(|(node, _)| node.as_str()).filter(|node| fits(node)).peekable();
        // A unit that is running does not leave its followers behind.
        let fallback = fitting.peek().copied().filter(|_| {
            let here = placement.node(Role::Current);
            here.is_none_or(|node| followers.iter().all(|other| self.board.role(other, node).is_none()))
        });
        let suits_all = |node: &&str| {
            followers.iter().all(|follower| self.suits(follower, name, node))
                && self.supplies_followers(name, node)
        };
        fitting.find(suits_all).or(fallback)
    }

    fn placement_mut(&mut self, name: &'a str) -> &mut Placement {
        Arc::make_mut(self.placements.entry(name).or_default())
    }

    fn assign(&mut self, name: &'a str, node: &str) {
        let slot = Slot { token: self.table.epoch + 1, ..Slot::default() };
        self.placement_mut(name).slots.insert(node.to_owned(), slot);
        self.make_current(name, node);
    }

    /// Makes an existing copy the current one, which ends a move.
    fn make_current(&mut self, name: &'a str, node: &str) {
        self.set_role(name, node, Role::Current);
        if let Some(last) = self.placement_mut(name).moves.last_mut() {
            last.to.get_or_insert_with(|| node.to_owned());
        }
    }

    fn set_role(&mut self, name: &'a str, node: &str, role: Role) {
        let released = if role == Role::Released { self.table.epoch + 1 } else { 0 };
        if let Some(slot) = self.placement_mut(name).slots.get_mut(node) {
            (slot.role, slot.released) = (role, released);
        }
        if role == Role::Released && self.placements[name].exclusive {
            self.in_transit.insert(name);
        }
        self.board.set(name, node, role);
        self.touched.insert(node.to_owned());
    }

    fn record_move(&mut self, name: &'a str, from: &str, reason: String) {
        if self.wanted.get(name).is_some_and(|rules| !rules.global) {
            let entry = Move { time: self.time, from: from.to_owned(), to: None, reason };
            let moves = &mut self.placement_mut(name).moves;
            moves.push(entry);
            moves.drain(..moves.len().saturating_sub(MOVES_MAX));
        }
    }
}
