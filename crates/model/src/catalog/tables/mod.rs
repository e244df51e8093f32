//! Tables of the catalog that are one module each.
//!
//! Such a module implements [`Table`]: its rows, its log commands, which agents hold it, and the first protocol
//! number that includes it. Its `mod` line and one line in the list at the end of this file add it to the log, to
//! snapshots and to blocking queries.

pub mod acl;
pub mod config_entries;
pub mod coordinates;
pub mod prepared_queries;
pub mod reboot_lock;
pub mod restoring;
pub mod sessions;

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::acl::{AclEnforcement, AclPolicies, AclRoles, AclTokens};
use self::config_entries::ConfigEntries;
use self::coordinates::Coordinates;
use self::prepared_queries::PreparedQueries;
use self::reboot_lock::RebootLock;
use self::restoring::Restoring;
use self::sessions::Sessions;
use super::change::Changes;
use super::command::{CatalogError, Reply};
use super::{Catalog, Key};
use crate::acl::Permissions;

/// Which agents hold a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// Servers and clients. Every agent reads the table from its own replica, even while no server can be reached.
    EveryAgent,
    /// Servers only. Other agents ask a server, with a [`super::ServerQuery`].
    Servers,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The answer to the request.
    pub reply: Reply,
    /// Whether a row changed. Only then does the table's index rise, and only then are blocking queries woken.
    pub changed: bool,
}

/// The rows of one table.
pub trait Table: Clone + Default + PartialEq + fmt::Debug + Serialize + DeserializeOwned {
    /// A change of the table, as the log holds it.
    type Command: Clone + PartialEq + fmt::Debug + fmt::Display + Serialize + DeserializeOwned;

    /// Which agents hold it.
    const HOLDER: Holder;
    /// The first protocol number with this table ([`crate::protocol`]).
    const PROTOCOL: u32;

    /// Applies a command. `catalog` is the rest of the catalog, at the command's log index. Any change to it must be
    /// the same on every server.
    ///
    /// # Errors
    /// If the command is refused; nothing may have changed then.
    fn apply(
        &mut self,
        command: &Self::Command,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError>;

    /// The table without what only servers can keep up to date, for [`Holder::EveryAgent`].
    #[must_use]
    fn of_every_agent(&self) -> Self {
        self.clone()
    }

    /// The part of the table that these permissions let a token read. A table that does not say it shows nothing.
    #[must_use]
    fn visible(&self, _may: &Permissions) -> Self {
        Self::default()
    }

    /// Called after a node was removed from the catalog. Returns whether a row changed.
    fn node_removed(&mut self, _node: &Key) -> bool {
        false
    }

    /// Sets the log indexes in the rows, if they have any, because the rows come from a snapshot of another cluster.
    fn written_at(&mut self, _index: u64) {}
}

/// A table and the log index of its last change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, bound = "T: Table")]
pub struct Indexed<T> {
    /// The rows.
    pub rows: T,
    /// 0 before the first change.
    pub index: u64,
}

/// A table in the list at the end of this file.
pub trait Listed: Table {
    /// Its name, by which blocking queries wait for it.
    const NAME: TableName;

    /// This table in `catalog`.
    fn of(catalog: &Catalog) -> &Indexed<Self>;
}

macro_rules! tables {
    ($($field:ident: $table:ident),* $(,)?) => {
        /// All tables of the list.
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub(super) struct Tables {
            $($field: Indexed<$table>,)*
        }

        /// Names a table of the list.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum TableName {
            $(#[doc = concat!("`", stringify!($field), "`")] $table,)*
        }

        /// A change of one table of the list.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum TableCommand {
            $(#[doc = concat!("A change of `", stringify!($field), "`.")] $table(<$table as Table>::Command),)*
        }

        impl TableCommand {
            /// Which agents apply it.
            pub fn holder(&self) -> Holder {
                match *self {
                    $(Self::$table(_) => <$table as Table>::HOLDER,)*
                }
            }

            /// The protocol number that it needs.
            pub fn protocol(&self) -> u32 {
                match *self {
                    $(Self::$table(_) => <$table as Table>::PROTOCOL,)*
                }
            }
        }

        impl fmt::Display for TableCommand {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match *self {
                    $(Self::$table(ref command) => write!(f, "{}: {command}", stringify!($field)),)*
                }
            }
        }

        impl Tables {
            /// Whether no table has ever changed.
            pub(super) fn is_unused(&self) -> bool {
                *self == Self::default()
            }

            /// Sets all indexes, of tables and rows.
            fn written_at(&mut self, index: u64) {
                $(
                    self.$field.index = index;
                    self.$field.rows.written_at(index);
                )*
            }

            /// Carries over to this part of the tables what has changed between two states of the whole.
            pub(super) fn follow(&mut self, before: &Self, now: &Self, may: &Permissions) {
                $(if now.$field.index != before.$field.index {
                    let rows = now.$field.rows.visible(may);
                    if rows != self.$field.rows {
                        self.$field = Indexed { rows, index: now.$field.index };
                    }
                })*
            }

            /// Takes over the indexes of all tables.
            pub(super) fn take_indexes(&mut self, whole: &Self) {
                $(self.$field.index = whole.$field.index;)*
            }

            /// Only the tables that every agent holds.
            pub(super) fn of_every_agent(&self) -> Self {
                Self {
                    $($field: match <$table as Table>::HOLDER {
                        Holder::EveryAgent => {
                            Indexed { rows: self.$field.rows.of_every_agent(), index: self.$field.index }
                        }
                        Holder::Servers => Indexed::default(),
                    },)*
                }
            }
        }

        impl Catalog {
            pub(super) fn apply_table(
                &mut self,
                command: &TableCommand,
                changes: &mut Changes,
            ) -> Result<Reply, CatalogError> {
                match *command {
                    $(TableCommand::$table(ref command) => {
                        // Taken out, so that the table's code can read and change the rest of the catalog.
                        let mut rows = std::mem::take(&mut self.tables.$field.rows);
                        let applied = rows.apply(command, self, changes);
                        self.tables.$field.rows = rows;
                        let applied = applied?;
                        if applied.changed {
                            self.tables.$field.index = self.index;
                            changes.tables.insert(TableName::$table);
                        }
                        Ok(applied.reply)
                    })*
                }
            }

            pub(super) fn tell_tables_of_removed_node(&mut self, node: &Key, changes: &mut Changes) {
                $(if self.tables.$field.rows.node_removed(node) {
                    self.tables.$field.index = self.index;
                    changes.tables.insert(TableName::$table);
                })*
            }
        }

        $(impl Listed for $table {
            const NAME: TableName = TableName::$table;

            fn of(catalog: &Catalog) -> &Indexed<Self> {
                &catalog.tables.$field
            }
        })*
    };
}

impl Catalog {
    /// The rows of a table. On a client, tables that only servers hold are empty.
    pub fn table<T: Listed>(&self) -> &T {
        &T::of(self).rows
    }

    /// The index that a blocking query of this table waits on.
    pub fn table_index<T: Listed>(&self) -> u64 {
        T::of(self).index.max(1)
    }
}

/// Stores rows as a list of pairs, for `#[serde(with = "…")]`, because persistent maps have no stored form of their
/// own.
pub(super) mod pairs {
    use imbl::OrdMap;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(in super::super) fn serialize<K, V, S>(rows: &OrdMap<K, V>, serializer: S) -> Result<S::Ok, S::Error>
    where
        K: Ord + Serialize,
        V: Serialize,
        S: Serializer,
    {
        serializer.collect_seq(rows)
    }

    pub(in super::super) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<OrdMap<K, V>, D::Error>
    where
        K: Ord + Clone + Deserialize<'de>,
        V: Clone + Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}

tables! {
    coordinates: Coordinates,
    reboot_lock: RebootLock,
    sessions: Sessions,
    prepared_queries: PreparedQueries,
    restoring: Restoring,
    config_entries: ConfigEntries,
    acl_policies: AclPolicies,
    acl_roles: AclRoles,
    acl_tokens: AclTokens,
    acl_enforcement: AclEnforcement,
}
