//! The reboot lock: which machine may reboot now. There is one lock for the whole cluster.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Applied, Holder, Table};
use crate::catalog::{Catalog, CatalogError, Changes, Reply};

/// The lock, and who has it.
///
/// It stays when the machine's node is removed from the catalog: clients leave the cluster whenever they are stopped, so also while
/// they reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebootLock {
    /// `None` if the lock is free.
    pub grant: Option<Grant>,
}

/// The permission to reboot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// How the client that asked for it names itself. Only this client gives it back.
    pub id: String,
    /// The machine's node name.
    pub node: String,
    /// When it was granted, in seconds since 1970, by the clock of the agent that was asked.
    pub at: u64,
    /// Services that the machine takes away for the time of its reboot, and their healthy instances in the whole cluster before.
    pub services: BTreeMap<String, usize>,
}

/// A change of the lock. The answer is whether it was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebootLockCommand {
    /// Takes the lock.
    Take {
        /// For whom.
        grant: Grant,
        /// The table's index when it was decided that the machine may reboot. If another machine had the lock since, the
        /// decision is out of date.
        seen: u64,
    },
    /// Frees the lock, if this client has it.
    Free {
        /// See [`Grant::id`].
        id: String,
    },
}

impl fmt::Display for RebootLockCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Take { grant, .. } => write!(f, "take for {}", grant.node),
            Self::Free { id } => write!(f, "free from {id}"),
        }
    }
}

impl Table for RebootLock {
    type Command = RebootLockCommand;

    // Every agent shows who reboots, also while no server can be reached.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 2;

    fn apply(
        &mut self,
        command: &RebootLockCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let changed = match command {
            RebootLockCommand::Take { grant, seen } => {
                let is_free = self.grant.is_none() && catalog.table_index::<Self>() == *seen;
                if is_free {
                    self.grant = Some(grant.clone());
                }
                is_free
            }
            RebootLockCommand::Free { id } => self.grant.take_if(|grant| grant.id == *id).is_some(),
        };
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }
}

#[cfg(test)]
mod tests {
    use super::{Grant, RebootLock, RebootLockCommand};
    use crate::catalog::{Catalog, Command, Depth, Reply, TableCommand};

    fn apply(catalog: &mut Catalog, command: RebootLockCommand) -> bool {
        let outcome = catalog.apply(catalog.index() + 1, &Command::Table(TableCommand::RebootLock(command)));
        let made = outcome.result.unwrap() == Reply::Bool(true);
        assert_eq!(made, !outcome.changes.tables.is_empty(), "only a change wakes readers");
        made
    }

    fn take(id: &str, seen: u64) -> RebootLockCommand {
        let services = [("web".to_owned(), 2)].into();
        RebootLockCommand::Take {
            grant: Grant { id: id.to_owned(), node: id.to_owned(), at: 7, services },
            seen,
        }
    }

    fn free(id: &str) -> RebootLockCommand {
        RebootLockCommand::Free { id: id.to_owned() }
    }

    #[test]
    fn one_client_has_the_lock_and_only_it_gives_it_back() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        let seen = catalog.table_index::<RebootLock>();
        assert!(apply(&mut catalog, take("a", seen)));
        assert!(!apply(&mut catalog, take("b", seen)), "a has it");
        assert!(!apply(&mut catalog, free("b")), "b does not have it");
        for depth in [Depth::Full, Depth::Discovery] {
            let read = Catalog::from_bytes(&catalog.to_bytes(depth).unwrap()).unwrap();
            assert_eq!(read.table::<RebootLock>(), catalog.table::<RebootLock>(), "{depth:?}");
        }
        assert!(apply(&mut catalog, free("a")));
        assert!(!apply(&mut catalog, take("b", seen)), "b was judged before a had it");
        let seen = catalog.table_index::<RebootLock>();
        assert!(apply(&mut catalog, take("b", seen)));
    }
}
