//! The table of configuration entries (`/v1/config`), which tools write for a service mesh. No mesh is
//! implemented, so entries are stored and returned but have no effect.

use std::fmt;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Applied, Holder, Table};
use crate::acl::{Access, Permissions, Resource};
use crate::encoding::pairs;
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// All entries by kind and name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConfigEntries {
    #[serde(with = "pairs")]
    rows: OrdMap<(String, String), ConfigEntry>,
}

/// An entry, keyed by kind and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigEntry {
    /// Its fields as a JSON object, kind and name included.
    pub content: String,
    /// Raft index at which it was created.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// A change to the table. The reply indicates whether it was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigEntryCommand {
    /// Creates or replaces an entry.
    Set {
        kind: String,
        name: String,
        /// See [`ConfigEntry::content`].
        content: String,
        /// If set, applies only if the entry has this modify index; 0 means that it must not exist.
        if_index: Option<u64>,
    },
    /// Removes an entry.
    Delete {
        kind: String,
        name: String,
        /// If set, applies only if the entry has this modify index.
        if_index: Option<u64>,
    },
}

impl fmt::Display for ConfigEntryCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { kind, name, .. } => write!(f, "set {kind}/{name}"),
            Self::Delete { kind, name, .. } => write!(f, "delete {kind}/{name}"),
        }
    }
}

/// The resource on which a token needs read access to see an entry; `None` if any token may read the entry.
pub fn needed_to_read<'a>(kind: &str, name: &'a str) -> Option<Resource<'a>> {
    match kind {
        "proxy-defaults" | "mesh" => None,
        "control-plane-request-limit" => Some(Resource::Operator),
        "exported-services" | "inline-certificate" | "jwt-provider" => Some(Resource::Mesh),
        _ => Some(Resource::Service(name)),
    }
}

fn is_readable((kind, name): &(String, String), may: &Permissions) -> bool {
    needed_to_read(kind, name).is_none_or(|resource| may.allows(resource, Access::Read))
}

/// The resource on which a token needs write access to change an entry.
pub fn needed_to_write<'a>(kind: &str, name: &'a str) -> Resource<'a> {
    match kind {
        "service-defaults" | "service-intentions" | "service-resolver" | "service-router"
        | "service-splitter" => Resource::Service(name),
        "control-plane-request-limit" => Resource::Operator,
        _ => Resource::Mesh,
    }
}

impl ConfigEntries {
    /// The entry with this kind and name.
    pub fn get(&self, kind: &str, name: &str) -> Option<&ConfigEntry> {
        self.rows.get(&(kind.to_owned(), name.to_owned()))
    }

    /// The entries of a kind, or all of them, sorted by kind and name.
    pub fn list<'a>(&'a self, kind: Option<&'a str>) -> impl Iterator<Item = &'a ConfigEntry> {
        let wanted = move |of: &str| kind.is_none_or(|kind| kind == of);
        self.rows.iter().filter(move |((of, _), _)| wanted(of)).map(|(_, entry)| entry)
    }

    /// All entries with their kinds and names.
    pub fn named(&self) -> impl Iterator<Item = (&str, &str, &ConfigEntry)> {
        self.rows.iter().map(|((kind, name), entry)| (kind.as_str(), name.as_str(), entry))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

impl Table for ConfigEntries {
    type Command = ConfigEntryCommand;

    // Entries are few, and replicating them lets every agent list them without querying a server.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 2;

    fn apply(
        &mut self,
        command: &ConfigEntryCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let (ConfigEntryCommand::Set { kind, name, if_index, .. }
        | ConfigEntryCommand::Delete { kind, name, if_index }) = command;
        let key = (kind.clone(), name.clone());
        let known = self.rows.get(&key);
        // As in Consul, writing identical content succeeds regardless of the expected index.
        if let (ConfigEntryCommand::Set { content, .. }, Some(entry)) = (command, known)
            && entry.content == *content
        {
            return Ok(Applied { reply: Reply::Bool(true), changed: false });
        }
        let index = known.map_or(0, |entry| entry.modify_index);
        if if_index.is_some_and(|wanted| wanted != index) {
            return Ok(Applied { reply: Reply::Bool(false), changed: false });
        }
        let changed = match command {
            ConfigEntryCommand::Set { content, .. } => {
                let create_index = known.map_or(catalog.index(), |entry| entry.create_index);
                let modify_index = catalog.index();
                let entry = ConfigEntry { content: content.clone(), create_index, modify_index };
                self.rows.insert(key, entry);
                true
            }
            ConfigEntryCommand::Delete { .. } => self.rows.remove(&key).is_some(),
        };
        Ok(Applied { reply: Reply::Bool(true), changed })
    }

    fn visible(&self, may: &Permissions) -> Self {
        if self.rows.keys().all(|key| is_readable(key, may)) {
            return self.clone();
        }
        let rows = self.rows.iter().filter(|(key, _)| is_readable(key, may));
        Self { rows: rows.map(|(key, entry)| (key.clone(), entry.clone())).collect() }
    }

    fn follow(&mut self, before: &Self, now: &Self, may: &Permissions) -> bool {
        if before.rows.is_empty() {
            *self = now.visible(may);
            return !self.rows.is_empty();
        }
        let mut changed = false;
        for (key, entry) in
            super::changed_rows(&before.rows, &now.rows).filter(|(key, _)| is_readable(key, may))
        {
            match entry {
                Some(entry) => self.rows.insert(key.clone(), entry.clone()),
                None => self.rows.remove(key),
            };
            changed = true;
        }
        changed
    }

    fn written_at(&mut self, index: u64) {
        let written = |entry: &ConfigEntry| ConfigEntry {
            content: entry.content.clone(),
            create_index: index,
            modify_index: index,
        };
        self.rows = self.rows.iter().map(|(key, entry)| (key.clone(), written(entry))).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigEntries, ConfigEntryCommand};
    use crate::state::{Catalog, Command, Depth, Reply, TableCommand};

    /// Returns whether the command succeeded, and whether it changed anything.
    fn apply(catalog: &mut Catalog, command: ConfigEntryCommand) -> (bool, bool) {
        let command = Command::Table(TableCommand::ConfigEntries(command));
        let outcome = catalog.apply(catalog.index() + 1, &command);
        (outcome.result.unwrap() == Reply::Bool(true), !outcome.changes.tables.is_empty())
    }

    fn set(content: &str, if_index: Option<u64>) -> ConfigEntryCommand {
        let (kind, name) = ("service-defaults".to_owned(), "web".to_owned());
        ConfigEntryCommand::Set { kind, name, content: content.to_owned(), if_index }
    }

    fn delete(if_index: Option<u64>) -> ConfigEntryCommand {
        let (kind, name) = ("service-defaults".to_owned(), "web".to_owned());
        ConfigEntryCommand::Delete { kind, name, if_index }
    }

    #[test]
    fn entry_writes_honor_cas_and_keep_the_create_index() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        assert_eq!(apply(&mut catalog, set("{}", Some(7))), (false, false), "the entry does not exist");
        assert_eq!(apply(&mut catalog, set("{}", Some(0))), (true, true));
        assert_eq!(apply(&mut catalog, set("{}", Some(7))), (true, false), "nothing changed");
        assert_eq!(apply(&mut catalog, set("[]", Some(0))), (false, false), "the entry already exists");
        assert_eq!(apply(&mut catalog, set("[]", Some(3))), (true, true));
        let entry = catalog.table::<ConfigEntries>().get("service-defaults", "web").unwrap();
        assert_eq!((entry.content.as_str(), entry.create_index, entry.modify_index), ("[]", 3, 6));
        for depth in [Depth::Full, Depth::Discovery] {
            let read = Catalog::from_bytes(&catalog.to_bytes(depth).unwrap()).unwrap();
            assert_eq!(read.table::<ConfigEntries>(), catalog.table::<ConfigEntries>(), "{depth:?}");
        }
        assert_eq!(apply(&mut catalog, delete(Some(3))), (false, false));
        assert_eq!(apply(&mut catalog, delete(None)), (true, true));
        assert_eq!(apply(&mut catalog, delete(None)), (true, false));
        assert!(catalog.table::<ConfigEntries>().is_empty());
    }
}
