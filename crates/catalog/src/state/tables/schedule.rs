//! Applies the scheduler's commands to its table.

use std::sync::Arc;

use super::{Applied, Holder, Table};
use crate::schedule::rows::Presence;
use crate::schedule::{EXTENDED_PROTOCOL, PROTOCOL, Schedule, ScheduleCommand};
use crate::state::Catalog;
use crate::state::change::Changes;
use crate::state::command::{CatalogError, Reply};

impl Table for Schedule {
    type Command = ScheduleCommand;

    // Unit files can contain secrets, so a client receives only those of its own machine.
    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = PROTOCOL;

    fn apply(
        &mut self,
        command: &ScheduleCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let applied = |changed| Ok(Applied { reply: Reply::Bool(changed), changed });
        let extended = self.extended || catalog.protocol() >= EXTENDED_PROTOCOL;
        match command {
            ScheduleCommand::Change(changes) => {
                let mut next = Self { extended, ..self.clone() };
                changes.iter().try_for_each(|change| next.change(change))?;
                next.remove_unused_attachments();
                if next == *self {
                    return applied(false);
                }
                *self = Self { unplanned: true, ..next };
            }
            ScheduleCommand::Attend { node, report } => {
                self.extended = extended;
                if self.cluster.is_empty() {
                    self.cluster = catalog.cluster().map_or_default(ToString::to_string);
                }
                // Global and pinned units must be assigned again before the machine gets a plan, or it would stop them.
                self.unplanned |= self.machines.get(node).is_none_or(|old| old.presence == Presence::Dead);
                let report = Arc::new(self.storable(report));
                let machine = self.machines.entry(node.clone()).or_default();
                (machine.presence, machine.report) = (Presence::Online, report);
            }
            ScheduleCommand::Report { node, report } => {
                let report = Arc::new(self.storable(report));
                let Some(machine) = self.machines.get_mut(node).filter(|machine| machine.report != report)
                else {
                    return applied(false);
                };
                // The epoch stays the same, or frequent reports could keep all decisions from taking effect.
                // New markers are the exception, because they can change the machine's plan.
                let earlier = std::mem::replace(&mut machine.report, report);
                if machine.report.has_new_blocked_start(&earlier) {
                    // Commands must not report the failure before the leader has looked for another machine.
                    self.unplanned = true;
                } else if earlier.markers == machine.report.markers {
                    return applied(true);
                }
            }
            ScheduleCommand::Leave { node } => {
                if self.machines.remove(node).is_none() {
                    return applied(false);
                }
                self.unplanned = true;
            }
            ScheduleCommand::Decide(decision) if decision.epoch == self.epoch => self.decide(decision),
            ScheduleCommand::Decide(_) => return applied(false),
        }
        self.epoch += 1;
        applied(true)
    }
}

impl Catalog {
    /// Prepares the table for the successor of a cluster that has lost its quorum.
    pub(in crate::state) fn recover_schedule(&mut self) {
        self.tables.schedule.rows.skip_lost_epochs();
    }
}
