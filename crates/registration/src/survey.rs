//! A combined view of a machine's containers and the services registered with its agent.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::Facts;

use crate::{DesiredService, Registered, Remark, Rules, naming};

/// The desired and the actual registrations of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// All containers, including stopped ones.
    pub containers: Vec<Facts>,
    /// The services that should be registered, by ID.
    pub wanted: BTreeMap<String, DesiredService>,
    /// Reasons why ports or settings are not registered, each with its container's short ID.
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
