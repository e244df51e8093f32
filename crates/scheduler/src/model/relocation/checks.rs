//! Checks a planned move against the scheduler's table.

use corediscover_base::size;
use corediscover_catalog::schedule::rows::{Phase, Presence};

use super::{Layout, MovePlan, Refusal, home, refuse, transfer_of};
use crate::model::forecast::unmovable;

/// The number of volumes and paths in one move.
const STORES_MAX: usize = 64;

impl Layout {
    /// Checks that all data is known, and that the source can give it up.
    pub fn check_source(&self, plan: &MovePlan) -> Result<(), Refusal> {
        const NAME_DATA: &str = "name all of the data with `corediscover fleet move UNIT HOST --volume NAME --path \
            DIR`, or pass --without-data to that command if there is none";
        // No signature covers these names, so only the operator may choose what root copies.
        if !plan.missing_flags.is_empty() {
            return refuse(
                format!(
                    "the unfinished move of {} also copies `{}`",
                    plan.name,
                    plan.missing_flags.join(" ")
                ),
                "add these flags to `corediscover fleet move`",
            );
        }
        let from = &plan.transfer.from;
        for name in plan.transfer.units.keys() {
            if let Some(problem) = self.overview.pins.get(name).and_then(|pin| pin.problem.as_ref()) {
                return refuse(
                    format!("the data of {name} is on {from}, but {problem}"),
                    "bring that machine back, or restore a backup and run `corediscover fleet move UNIT HOST --without-data`",
                );
            }
        }
        self.check_machine(from)?;
        if plan.named.is_empty() && !plan.doubts.is_empty() {
            return refuse(
                format!("some data cannot be located:\n  {}", plan.doubts.join("\n  ")),
                NAME_DATA,
            );
        }
        if plan.stores.is_empty() {
            let lines =
                [&[format!("{} has no data that can be copied", plan.name)], &plan.warnings[..]].concat();
            return refuse(lines.join("\n  "), NAME_DATA);
        }
        if plan.stores.len().max(plan.named.len()) > STORES_MAX {
            return refuse(
                format!("a move is limited to {STORES_MAX} volumes and paths"),
                "name a common parent directory with --path",
            );
        }
        self.check_unshared(plan, from)
    }

    pub fn check_target(&self, plan: &MovePlan) -> Result<(), Refusal> {
        let to = &plan.transfer.to;
        self.check_machine(to)?;
        self.check_unshared(plan, to)?;
        self.check_memory(plan)?;
        let rules = || plan.units.keys().filter_map(|name| Some((name, &self.facts.get(name)?.rules)));
        for other in
            self.facts.keys().filter(|other| home(&self.overview, other) == Some(to) && self.has_data(other))
        {
            if let Some((name, _)) = rules().find(|(_, rules)| rules.takes_place_of(other)) {
                return refuse(
                    format!("{name} would replace {other}, which keeps data on {to}"),
                    "move that unit first, or choose another machine",
                );
            }
        }
        // The copies come from a machine that is not in the table, so that the forecast places no other unit anew.
        let mut after = self.overview.clone();
        for (_, unit) in after.units.iter_mut().filter(|(name, _)| plan.transfer.units.contains_key(*name)) {
            // An unloaded unit must be able to start later.
            if plan.units.len() == 1 && rules().all(|(_, rules)| rules.machine_of.is_empty()) {
                unit.desired = unit.desired.max(Phase::Loaded);
            }
        }
        plan.place(&mut after, "");
        let mut stuck = unmovable(&after, &self.files, &[String::new()]);
        stuck.retain(|name, _| home(&self.overview, name).is_some());
        if stuck.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = stuck.iter().map(|(name, reason)| format!("{name}: {reason}")).collect();
        refuse(
            format!("units would stay down after a move to {to}:\n  {}", lines.join("\n  ")),
            "remove that cause, or choose another machine",
        )
    }

    fn check_machine(&self, node: &String) -> Result<(), Refusal> {
        if self.overview.machines.get(node).is_none_or(|machine| machine.presence != Presence::Online) {
            return refuse(
                format!("{node} sends no heartbeats"),
                "`corediscover fleet doctor` shows the cause",
            );
        }
        if !self.overview.pinnable.contains(node) {
            return refuse(
                format!("{node} reports no disk marker"),
                "read `journalctl -u corediscover-scheduler` on that machine",
            );
        }
        Ok(())
    }

    /// The planner assumes that a pinned unit already has its reservation, which is not true of a new machine.
    fn check_memory(&self, plan: &MovePlan) -> Result<(), Refusal> {
        let to = &plan.transfer.to;
        let mut free = self.overview.inventories.get(to).and_then(|inventory| inventory.memory).unwrap_or(0);
        let mut needed = 0_u64;
        for (name, bytes) in &self.overview.reservations {
            if plan.units.contains_key(name) {
                needed = needed.saturating_add(*bytes);
            } else if self.is_on(name, to) {
                free = free.saturating_sub(*bytes);
            }
        }
        if needed <= free {
            return Ok(());
        }
        refuse(
            format!(
                "{to} has {} of unreserved memory, and the move needs {} (ReserveMemory)",
                size::format(free),
                size::format(needed)
            ),
            "move other units away from it, or choose another machine",
        )
    }

    /// Whether the unit is placed on the machine, pinned to it, or being moved to it.
    fn is_on(&self, name: &str, node: &String) -> bool {
        home(&self.overview, name) == Some(node)
            || self.overview.units.get(name).is_some_and(|unit| unit.copies.contains_key(node))
            || transfer_of(&self.overview, name).is_some_and(|(_, transfer)| transfer.to == *node)
    }

    fn check_unshared(&self, plan: &MovePlan, node: &String) -> Result<(), Refusal> {
        for (name, facts) in self.facts.iter().filter(|(name, _)| !plan.units.contains_key(*name)) {
            let is_there = self.is_on(name, node);
            if let Some(store) = plan.stores.iter().find(|store| is_there && facts.data.uses(store)) {
                return refuse(
                    format!("{name} also uses {store} on {node}"),
                    "move that unit away first, or give it a volume or directory of its own",
                );
            }
        }
        Ok(())
    }
}
