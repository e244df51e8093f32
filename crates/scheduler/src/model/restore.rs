//! Decides which units of a snapshot can be submitted again to a cluster that has units of its own.
//!
//! A unit is assigned to the machine that ran it, where its data is. The table rejects such a submission while an
//! earlier copy may still run, so an exclusive unit cannot start twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::application::ANCHOR_PREFIX;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::rows::{Drain, Phase, Placement, Presence, Role, Unit};

use super::writers::Writer;
use crate::model::liveness::Assessment;
use crate::model::planner::decide;
use crate::model::volumes::unprotected;

/// Whether a restore itself brings a snapshot's units into a cluster with this table.
pub fn are_restored_into(current: &Schedule) -> bool {
    current.units.is_empty() && current.placements.is_empty()
}

/// The units with a local volume and no pin whose machine is unavailable, each with the reason. If a restore brings
/// them back, they start elsewhere.
pub fn without_their_data<'a>(current: &Schedule, saved: &'a Schedule) -> Vec<(&'a str, String)> {
    let problem = |name: &str, unit: &Unit| {
        let node = saved.placements.get(name)?.node(Role::Current)?;
        let is_at_risk = saved.pin_of(name).is_none() && !unprotected(name, &unit.signed.text).is_empty();
        check_machine(current, saved, node).err().filter(|_| is_at_risk)
    };
    saved.units.iter().filter_map(|(name, unit)| Some((name.as_str(), problem(name, unit)?))).collect()
}

/// The units of a snapshot that the cluster does not have with the same text.
#[derive(Debug, Default)]
pub struct UnitRestore {
    /// Each unit comes after those that it names in `MachineOf=`.
    pub submissions: Vec<Submission>,
    /// The reason for each unit that cannot be submitted.
    pub skipped: BTreeMap<String, String>,
}

impl UnitRestore {
    pub fn new(current: &Schedule, saved: &Schedule) -> Self {
        let mut plan = Self::default();
        for (name, unit) in &saved.units {
            if current.units.get(name).is_none_or(|own| own.signed.text != unit.signed.text) {
                match submission(current, saved, unit) {
                    Ok(submission) => plan.submissions.push(submission),
                    Err(reason) => drop(plan.skipped.insert(name.clone(), reason)),
                }
            }
        }
        plan.sort_by_dependencies();
        while plan.skip_causes_of_moves(current, saved) {}
        plan
    }

    fn sort_by_dependencies(&mut self) {
        let mut rest = std::mem::take(&mut self.submissions);
        loop {
            let names: BTreeSet<String> = rest.iter().map(|new| new.unit.name.clone()).collect();
            let count = rest.len();
            let is_ready =
                |new: &mut Submission| !new.parsed.rules.machine_of.iter().any(|peer| names.contains(peer));
            self.submissions.extend(rest.extract_if(.., is_ready));
            if rest.len() == count {
                break;
            }
        }
        let reason = "its MachineOf= rules form a cycle; submit it from its file";
        self.skipped.extend(rest.iter().map(|new| (new.unit.name.clone(), reason.to_owned())));
    }

    /// Runs the planner on a copy of the table, and skips the units that would move, or else those that would displace
    /// another unit. Returns whether any was skipped.
    fn skip_causes_of_moves(&mut self, current: &Schedule, saved: &Schedule) -> bool {
        if self.submissions.is_empty() {
            return false;
        }
        let mut trial = current.clone();
        self.skip(|new| {
            let result = changes_for(saved, new.clone()).iter().try_for_each(|change| trial.change(change));
            result.err().map(|error| error.to_string())
        });
        let (mut moves, anyway) = (moves(&trial), moves(current));
        moves.retain(|name, _| !anyway.contains_key(name));
        self.skip(|new| {
            let node = moves.get(&new.unit.name)?;
            Some(format!("its rules no longer let it run on {node}, which may have its data"))
        }) || self.skip(|new| {
            let is_spread = new.adopt.is_empty() && new.desired > Phase::Inactive;
            let (other, node) = moves.iter().find(|(_, node)| is_spread || new.adopt.contains(*node))?;
            Some(format!("the restored units would displace {other} from {node}"))
        })
    }

    /// Skips the submissions for which there is a reason, and returns whether there were any.
    fn skip(&mut self, mut reason: impl FnMut(&Submission) -> Option<String>) -> bool {
        let count = self.submissions.len();
        self.submissions.retain(|new| {
            let Some(reason) = reason(new) else { return true };
            self.skipped.insert(new.unit.name.clone(), reason);
            false
        });
        self.submissions.len() < count
    }
}

/// The changes that submit a saved unit together with its attachments. They must be sent in one request.
pub fn changes_for(saved: &Schedule, submission: Submission) -> Vec<Change> {
    let attach = saved.attachments_of(&submission.unit.name).cloned().map(Change::Attach);
    attach.into_iter().chain([Change::Put(Box::new(submission))]).collect()
}

/// The units that the leader would take from a machine, each with that machine.
fn moves(table: &Schedule) -> BTreeMap<String, String> {
    let is_on = |placement: &Placement, node: &str| {
        placement.slots.get(node).is_some_and(|slot| slot.role == Role::Current)
    };
    let changed = decide(table, &Assessment::default(), |_| true, 0).unwrap_or_default().placements;
    let moved = changed.into_iter().filter_map(|(name, next)| {
        let (before, next) = (table.placements.get(&name)?, next.unwrap_or_default());
        Some((name, before.slots.keys().find(|node| is_on(before, node) && !is_on(&next, node))?.clone()))
    });
    moved.collect()
}

fn submission(current: &Schedule, saved: &Schedule, unit: &Unit) -> Result<Submission, String> {
    let name = &unit.signed.name;
    if current.units.contains_key(name) {
        return Err(
            "the cluster has another version; replace it with `corediscover fleet start --replace FILE`"
                .to_owned(),
        );
    }
    if current.cluster != saved.cluster {
        return Err("it is signed for another cluster; submit it from its file".to_owned());
    }
    if current.placements.contains_key(name) {
        return Err("its earlier copy has not stopped yet; try again later with --only-units".to_owned());
    }
    if let Some((_, transfer)) = saved.transfer_of(name) {
        return Err(format!(
            "it was moving from {} to {}; submit it from its file, for the machine with its data",
            transfer.from, transfer.to
        ));
    }
    let placement = saved.placements.get(name).cloned().unwrap_or_default();
    // During a move, the data is still on the old machine.
    let home = placement
        .node(Role::Outgoing)
        .or(placement.node(Role::Current))
        .filter(|_| !unit.parsed.rules.global);
    check_data(current, saved, unit, home.or(saved.pin_of(name).map(|pin| &pin.node)))?;
    if let Some(node) = home {
        check_machine(current, saved, node)?;
    } else if !unit.parsed.rules.global && *placement != Placement::default() {
        return Err(
            "the snapshot assigns it to no machine; submit it from its file, for the machine with its data"
                .to_owned(),
        );
    }
    Ok(Submission {
        unit: unit.signed.clone(),
        desired: unit.desired,
        adopt: home.cloned().into_iter().collect(),
        parsed: unit.parsed.clone(),
        ..Submission::default()
    })
}

/// Fails if the unit would start on an old copy of its data, or next to the writer that has replaced it.
fn check_data(
    current: &Schedule,
    saved: &Schedule,
    unit: &Unit,
    node: Option<&String>,
) -> Result<(), String> {
    let (SignedUnit { name, text, .. }, Some(node)) = (&*unit.signed, node) else { return Ok(()) };
    let writer = Writer::of(name, text);
    // The pin of an anchor outlives its application, and even its data.
    let anchors = saved.units.iter().filter(|(other, _)| other.starts_with(ANCHOR_PREFIX));
    for (other, anchor) in anchors.filter(|_| !injected!(OldCopyTrusted)) {
        let was_here = saved.pin_of(other).is_some_and(|pin| pin.node == *node);
        let Some(pin) = current.pin_of(other).filter(|_| was_here) else { continue };
        if !writer.overlaps(&Writer::of(other, &anchor.signed.text)) {
            continue;
        }
        if !current.units.contains_key(other) {
            return Err("its application was removed with --volumes; run `corediscover deploy`".to_owned());
        }
        if pin.node != *node {
            return Err(format!("its data has moved to {}; `corediscover deploy` starts it there", pin.node));
        }
    }
    let is_successor = |(other, theirs): &(&String, &Arc<Unit>)| {
        let is_here = current.pin_of(other).is_some_and(|pin| pin.node == *node);
        let ran_together =
            saved.units.get(*other).is_some_and(|old| writer.overlaps(&Writer::of(other, &old.signed.text)));
        is_here
            && theirs.desired == Phase::Launched
            && !ran_together
            && writer.overlaps(&Writer::of(other, &theirs.signed.text))
    };
    match current.units.iter().find(is_successor).filter(|_| unit.desired == Phase::Launched) {
        Some((other, _)) if !injected!(WriterNotAwaited) => Err(format!("{other} now writes to its data")),
        _ => Ok(()),
    }
}

fn check_machine(current: &Schedule, saved: &Schedule, node: &str) -> Result<(), String> {
    let problem = match (current.machines.get(node), saved.machines.get(node)) {
        (Some(now), Some(then)) if now.report.machine_id != then.report.machine_id => "has been replaced",
        (Some(now), Some(_)) if now.presence != Presence::Online => "is not online",
        (Some(now), Some(_)) if now.drain != Drain::Off => "is drained",
        (Some(_), Some(_)) => return Ok(()),
        _ => "has left the cluster",
    };
    Err(format!("its machine {node}, which may have its data, {problem}"))
}
