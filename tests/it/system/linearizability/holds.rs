//! Records which sessions held a lock or a semaphore slot, and checks that there were never too many holders
//! at once.

use super::history::Value;

/// The interval during which a client could rely on holding the lock or slot, in nanoseconds since the start
/// of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hold {
    pub(super) session: String,
    pub(super) from: u64,
    pub(super) until: u64,
    /// The `LockIndex` of the lock's key during the hold; 0 for a semaphore.
    pub(super) lock_index: u64,
}

/// The records of a lock or a semaphore.
#[derive(Debug, Default)]
pub(super) struct Holds {
    pub(super) holds: Vec<Hold>,
    /// `ModifyIndex` and value of each write under the lock. The value is the writer's `LockIndex`.
    pub(super) writes: Vec<(u64, Value)>,
}

impl Holds {
    /// Adds a hold, unless it expired before the client learned that it had acquired it.
    pub(super) fn add(&mut self, hold: Hold) {
        if hold.from <= hold.until {
            self.holds.push(hold);
        }
    }

    /// Checks that there were at most `places` holders at any time, that each holder of a lock had a greater
    /// `LockIndex` than its predecessors, and that no holder wrote after a later holder had written.
    ///
    /// # Errors
    /// Describes the violation.
    pub(super) fn check(&self, places: usize) -> Result<(), String> {
        let mut holds = self.holds.clone();
        holds.sort_by_key(|hold| hold.from);
        for (position, hold) in holds.iter().enumerate() {
            let still: Vec<&Hold> =
                holds[..position].iter().filter(|other| other.until > hold.from).collect();
            if still.len() >= places {
                return Err(format!("more than {places} concurrent holders: {still:?} and {hold:?}"));
            }
        }
        if places == 1
            && let Some(pair) = holds.windows(2).find(|pair| pair[0].lock_index >= pair[1].lock_index)
        {
            return Err(format!("the LockIndex did not increase: {pair:?}"));
        }
        let mut writes = self.writes.clone();
        writes.sort_unstable();
        match writes.windows(2).find(|pair| pair[0].1 > pair[1].1) {
            Some(pair) => {
                Err(format!("a former holder wrote after its successor (ModifyIndex, LockIndex): {pair:?}"))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Hold, Holds};

    /// Checks holds given as `(from, until, lock_index)`.
    fn check(places: usize, holds: &[(u64, u64, u64)], writes: &[(u64, u64)]) -> Result<(), String> {
        let hold = |(from, until, lock_index): &(u64, u64, u64)| Hold {
            session: format!("session {from}"),
            from: *from,
            until: *until,
            lock_index: *lock_index,
        };
        Holds { holds: holds.iter().map(hold).collect(), writes: writes.to_vec() }.check(places)
    }

    #[test]
    fn accepts_sequential_holders() {
        let writes = [(14, 2), (11, 1), (11, 1), (12, 1)];
        assert_eq!(check(1, &[(5, 9, 2), (0, 5, 1), (20, 21, 3)], &writes), Ok(()));
        assert_eq!(check(2, &[(0, 9, 0), (2, 5, 0), (5, 8, 0)], &[]), Ok(()));
    }

    #[test]
    fn rejects_too_many_holders_and_late_writes() {
        let refused = |places, holds: &[(u64, u64, u64)], writes: &[(u64, u64)], why: &str| {
            let found = check(places, holds, writes).unwrap_err();
            assert!(found.contains(why), "{found}");
        };
        refused(1, &[(0, 9, 1), (8, 12, 2)], &[], "more than 1 concurrent");
        refused(1, &[(0, 30, 1), (8, 9, 2), (20, 21, 3)], &[], "more than 1 concurrent");
        refused(2, &[(0, 9, 0), (2, 8, 0), (7, 8, 0)], &[], "more than 2 concurrent");
        refused(1, &[(0, 5, 2), (6, 9, 2)], &[], "did not increase");
        refused(1, &[], &[(11, 1), (13, 1), (12, 2)], "a former holder");
    }
}
