//! A combined view of a machine's containers and the services registered with its agent.

use std::collections::{BTreeMap, BTreeSet};

use super::{Facts, Registered, Remark, Rules, Wanted, naming};

/// The desired and the actual registrations of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// All containers, including stopped ones.
    pub containers: Vec<Facts>,
    /// The services that they should have, by id.
    pub wanted: BTreeMap<String, Wanted>,
    /// Why something is not registered, with the short id of its container.
    pub remarks: BTreeSet<(String, Remark)>,
    /// The services and checks that are registered with the agent.
    pub registered: Registered,
}

impl Survey {
    /// Derives the desired services of `containers` under `rules`.
    pub fn of(containers: Vec<Facts>, rules: &Rules, registered: Registered) -> Self {
        let (wanted, remarks) = naming::wanted(&containers, rules);
        Self { containers, wanted, remarks, registered }
    }
}
