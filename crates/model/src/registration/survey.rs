//! The containers of a machine beside the services that its agent has.

use std::collections::{BTreeMap, BTreeSet};

use super::{Facts, Registered, Remark, Rules, Wanted, naming};

/// What the registrator wants and what there is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// All containers, also stopped ones.
    pub containers: Vec<Facts>,
    /// The services that they should have, by id.
    pub wanted: BTreeMap<String, Wanted>,
    /// Why something is not registered, with the short id of its container.
    pub remarks: BTreeSet<(String, Remark)>,
    /// What the agent has.
    pub registered: Registered,
}

impl Survey {
    /// Judges the containers by these rules.
    pub fn of(containers: Vec<Facts>, rules: &Rules, registered: Registered) -> Self {
        let (wanted, remarks) = naming::wanted(&containers, rules);
        Self { containers, wanted, remarks, registered }
    }
}
