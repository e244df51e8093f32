//! Decides whether a lease can be renewed while the leader has no current plan to send with it.

use super::Schedule;
use super::messages::Heartbeat;

impl Schedule {
    /// Whether the executor may go on with the plan that it has, because no exclusive unit in that plan can have
    /// been given to another machine. `lease_epoch` is the table's epoch at the beginning of the machine's lease.
    pub fn may_keep_plan(&self, node: &str, heartbeat: &Heartbeat, lease_epoch: u64) -> bool {
        let Heartbeat { epoch, report } = heartbeat;
        if !(1..=self.epoch).contains(epoch) {
            return false;
        }
        // During a lease, an exclusive unit moves only after the machine has confirmed that it has stopped.
        if *epoch >= lease_epoch {
            return true;
        }
        // The plan is from an earlier lease, as after an election. The report lists the units in it.
        let has_stayed = |name: &String| {
            self.placements.get(name).is_some_and(|placement| {
                !placement.exclusive || placement.slots.get(node).is_some_and(|slot| slot.token <= *epoch)
            })
        };
        report.epoch == *epoch && report.units.keys().all(has_stayed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Heartbeat, Schedule};
    use crate::schedule::messages::{Report, UnitState};
    use crate::schedule::rows::{Placement, Slot};

    /// A table in epoch 20, whose exclusive unit was assigned to `node` in the epoch `token`.
    fn table(node: &str, token: u64) -> Schedule {
        let slots = [(node.to_owned(), Slot { token, ..Slot::default() })].into();
        let mut table = Schedule { epoch: 20, unplanned: true, ..Schedule::default() };
        table
            .placements
            .insert("db".to_owned(), Placement { slots, exclusive: true, ..Placement::default() }.into());
        table
    }

    fn heartbeat(epoch: u64, reported: u64) -> Heartbeat {
        let units = [("db".to_owned(), UnitState::default())].into();
        Heartbeat { epoch, report: Report { epoch: reported, units, ..Report::default() } }
    }

    #[test]
    fn lease_continues_without_the_planner_even_after_an_election() {
        assert!(table("a", 5).may_keep_plan("a", &heartbeat(10, 9), 3));
        assert!(table("a", 5).may_keep_plan("a", &heartbeat(10, 10), 20));
    }

    #[test]
    fn plan_that_may_contain_a_moved_exclusive_unit_gets_no_lease() {
        for (case, table, heartbeat) in [
            ("moved", table("b", 15), heartbeat(10, 10)),
            ("moved and returned", table("a", 15), heartbeat(10, 10)),
            ("destroyed", Schedule { epoch: 20, ..Schedule::default() }, heartbeat(10, 10)),
            ("report of an older plan", table("a", 5), heartbeat(10, 9)),
            ("no plan", table("a", 0), heartbeat(0, 0)),
            ("plan of another cluster", table("a", 5), heartbeat(30, 30)),
        ] {
            assert!(!table.may_keep_plan("a", &heartbeat, 20), "{case}");
        }
    }
}
