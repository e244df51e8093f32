//! Keeps the containers of a machine whose agent has left the catalog.
//!
//! A client's services leave the catalog whenever its agent stops, although its containers keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_registration::directory::{Condition, Container, Directory};

/// The time that a returning agent has to register its containers again.
const REGISTRATION_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The time at which each machine with remembered containers was first seen again.
    returned: BTreeMap<String, Duration>,
}

impl Memory {
    /// Adds to `next` the containers of `before` that may still be running.
    pub(crate) fn complete(&mut self, next: &mut Directory, before: &Directory, now: Duration) {
        let addresses: BTreeSet<_> = next.containers.iter().map(|container| container.address).collect();
        let mut returned = BTreeMap::new();
        let mut remembered = Vec::new();
        for container in before.containers.iter().filter(|one| !addresses.contains(&one.address)) {
            let may_run = match (container.condition, next.agents_alive.get(&container.node)) {
                (Condition::Withdrawn, _) | (_, None) => false,
                (_, Some(false)) => true,
                (Condition::Unconfirmed, Some(true)) => {
                    let since = self.returned.get(&container.node).copied().unwrap_or(now);
                    returned.insert(container.node.clone(), since);
                    now < since + REGISTRATION_TIME
                }
                (_, Some(true)) => false,
            };
            if may_run && is_needed(container, next) {
                remembered.push(Container { condition: Condition::Unconfirmed, ..container.clone() });
            }
        }
        self.returned = returned;
        next.containers.extend(remembered);
    }
}

/// Whether the container's service still exists, and its replica has no successor.
fn is_needed(container: &Container, directory: &Directory) -> bool {
    let Some(name) = container.service() else { return false };
    let is_successor = |other: &Container| {
        other.network == container.network
            && other.service() == Some(name)
            && other.number() == container.number()
    };
    directory.services.get(name.application).is_some_and(|services| services.contains_key(name.service))
        && !directory.containers.iter().any(is_successor)
}
