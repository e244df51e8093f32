//! Decides on which machines a unit tries again after its image could not be pulled.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::rows::{Placement, Role, Unit};

/// After this many machines, the fault is probably in the image's name, the login or the registry.
const FAILED_MACHINES_MAX: usize = 3;
/// The limit for machines that report the image and still fail, as with `--pull=always`.
pub(super) const RETRIES_MAX: usize = 5;

/// The reason in the record of a move. It identifies the attempt, because the records outlive the failures that
/// machines report, and must not count against a new version or a restart.
pub(super) fn move_reason(unit: &Unit) -> String {
    let restart = if unit.restarts == 0 { String::new() } else { format!(", restart {}", unit.restarts) };
    format!("it cannot pull the image for version {}{restart}", unit.signed.version)
}

/// The machine whose current copy cannot start without its image. Executors list the failure only for a copy that has
/// never run there, because any other copy may have data that its unit file does not show.
pub(super) fn blocked_node<'a>(table: &Schedule, name: &str, placement: &'a Placement) -> Option<&'a String> {
    let node = placement.node(Role::Current)?;
    let report = &table.machines.get(node)?.report;
    let start = report.blocked_start(name).filter(|_| report.inventory.failed_pulls.contains_key(name))?;
    let unit = &table.units[name];
    (start == (placement.slots[node].token, unit.signed.version, unit.restarts)).then_some(node)
}

/// The failed pulls for the current version and restart count of one unit.
pub(super) struct PullFailures<'a> {
    name: &'a str,
    reported: BTreeSet<&'a str>,
    /// Includes the machines that no longer report their failure.
    tried: BTreeSet<&'a str>,
    retries: usize,
}

impl<'a> PullFailures<'a> {
    pub(super) fn of(table: &'a Schedule, name: &'a str, placement: &'a Placement) -> Self {
        let unit = &table.units[name];
        let failing = table.machines.iter().filter(|(_, machine)| {
            let failure = machine.report.inventory.failed_pulls.get(name);
            failure.is_some_and(|pull| (pull.version, pull.restarts) == (unit.signed.version, unit.restarts))
        });
        let reported: BTreeSet<&str> = failing.map(|(node, _)| node.as_str()).collect();
        let reason = move_reason(unit);
        let moves = placement.moves.iter().rev().take_while(|entry| entry.reason == reason);
        let tried = moves.clone().map(|entry| entry.from.as_str()).chain(reported.iter().copied()).collect();
        Self { name, reported, tried, retries: moves.count() }
    }

    pub(super) fn is_worth_trying(&self, board: &Board<'_>, node: &str) -> bool {
        let may_pull = self.tried.len() < FAILED_MACHINES_MAX && !self.tried.contains(node);
        self.retries < RETRIES_MAX
            && !self.reported.contains(node)
            && (may_pull || board.has_images(self.name, node))
    }
}
