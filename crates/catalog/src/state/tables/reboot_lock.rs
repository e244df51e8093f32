//! The cluster-wide reboot lock, which lets only one machine reboot at a time.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// The lock and its holder.
///
/// The lock survives the removal of the holder's node from the catalog, because clients leave the cluster
/// whenever they stop, including during a reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebootLock {
    /// `None` if the lock is free.
    pub grant: Option<Grant>,
}

/// The permission to reboot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The id that the requesting client gave. Only this client can release the lock.
    pub id: String,
    /// The machine's node name.
    pub node: String,
    /// The time of the grant on the clock of the agent that received the request, in seconds since 1970.
    pub at: u64,
    /// The services that lose instances during the reboot, each with its cluster-wide count of healthy
    /// instances before the reboot.
    pub services: BTreeMap<String, usize>,
}

/// A change to the lock. The reply indicates whether it was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebootLockCommand {
    /// Takes the lock.
    Take {
        /// The new holder.
        grant: Grant,
        /// The table's index at the time the reboot was approved. If another machine has held the lock since,
        /// the approval is stale.
        seen: u64,
    },
    /// Releases the lock, if this client holds it.
    Free {
        /// See [`Grant::id`].
        id: String,
    },
}

impl fmt::Display for RebootLockCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Take { grant, .. } => write!(f, "take for {}", grant.node),
            Self::Free { id } => write!(f, "release by {id}"),
        }
    }
}

impl Table for RebootLock {
    type Command = RebootLockCommand;

    // Every agent can show which machine is rebooting, even while no server is reachable.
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
    use crate::state::{Catalog, Command, Depth, Reply, TableCommand};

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
    fn lock_is_exclusive_and_only_its_holder_releases_it() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        let seen = catalog.table_index::<RebootLock>();
        assert!(apply(&mut catalog, take("a", seen)));
        assert!(!apply(&mut catalog, take("b", seen)), "machine a holds the lock");
        assert!(!apply(&mut catalog, free("b")), "only the holder can release the lock");
        for depth in [Depth::Full, Depth::Discovery] {
            let read = Catalog::from_bytes(&catalog.to_bytes(depth).unwrap()).unwrap();
            assert_eq!(read.table::<RebootLock>(), catalog.table::<RebootLock>(), "{depth:?}");
        }
        assert!(apply(&mut catalog, free("a")));
        assert!(!apply(&mut catalog, take("b", seen)), "machine a has held the lock since b was approved");
        let seen = catalog.table_index::<RebootLock>();
        assert!(apply(&mut catalog, take("b", seen)));
    }
}
