//! Decides when to kill the exclusive units that may start on another machine.
//!
//! systemd's timeouts are not enough. A service can extend them with `EXTEND_TIMEOUT_USEC=`, and a drop-in can
//! change them, or let processes outlive their unit.
//!
//! The leader waits 45 s before a move. That covers the lease of 10 s, the watchdog that kills a hanging
//! executor, and 10 s each for `ExecStop=` and SIGTERM. While the lease holds, as in a drain, the move waits
//! for the unit to stop instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::{KILL_AFTER, STOP_TIMEOUT};

use super::{Executor, Inputs, Observed};

#[derive(Debug, Default)]
pub struct Fence {
    /// For each unit that must end, the time of the next kill; `None` once nothing is left of it.
    due: BTreeMap<String, Option<Duration>>,
}

impl Fence {
    /// Returns the units to kill now. `executor` is the state before its step with these inputs, and `lease_end` is
    /// on the clock of `inputs.now`.
    pub fn step(
        &mut self,
        executor: &Executor,
        inputs: &Inputs<'_>,
        lease_end: Option<Duration>,
    ) -> Vec<Arc<SignedUnit>> {
        let (earlier, mut units) = (std::mem::take(&mut self.due), Vec::new());
        for (name, entry) in executor.entries.iter().filter(|(_, entry)| entry.rules.exclusive) {
            let is_down = inputs.systemd.get(name).is_some_and(Observed::is_down);
            let is_released = inputs.assignments.is_some_and(|assignments| !assignments.contains_key(name));
            // While the lease holds, the leader waits for a released unit to stop, so a database can shut down cleanly.
            if inputs.has_lease && !(is_released && is_down) {
                continue;
            }
            let first = lease_end.map_or(inputs.now, |end| end + KILL_AFTER);
            let due = earlier.get(name).copied().flatten().unwrap_or(first);
            let (kills, next) = if is_down {
                (earlier.get(name) != Some(&None), None)
            } else if inputs.now >= due {
                // The delay before the next attempt lets `ExecStopPost=` clean up.
                (true, Some(inputs.now + STOP_TIMEOUT))
            } else {
                (false, Some(due))
            };
            units.extend(kills.then(|| entry.installed.assignment.unit.clone()));
            self.due.insert(name.clone(), next);
        }
        units
    }

    /// The time by which the next step must run.
    pub fn deadline(&self) -> Option<Duration> {
        self.due.values().flatten().min().copied()
    }
}
