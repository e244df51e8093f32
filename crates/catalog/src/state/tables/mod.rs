//! Additional catalog tables, each implemented in its own module.
//!
//! Each module implements [`Table`], which defines its rows, its log commands, which agents hold it, and the
//! first protocol version that includes it. To add a table to the log, to snapshots and to blocking queries,
//! add its `mod` line and an entry in the `tables!` list at the end of this file.

pub mod acl;
mod acme;
mod alerts;
mod applications;
mod backups;
pub mod cluster_ca;
pub mod config_entries;
pub mod coordinates;
pub mod datacenters;
mod network;
pub mod prepared_queries;
pub mod reboot_lock;
pub mod restoring;
mod schedule;
pub mod sessions;
mod volume_backups;

use std::fmt;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::acl::{
    AclAuthMethods, AclEnforcement, AclMachines, AclPolicies, AclReplication, AclRevisions, AclRoles,
    AclSecurity, AclTokens,
};
use self::cluster_ca::ClusterCa;
use self::config_entries::ConfigEntries;
use self::coordinates::Coordinates;
use self::datacenters::Datacenters;
use self::prepared_queries::PreparedQueries;
use self::reboot_lock::RebootLock;
use self::restoring::Restoring;
use self::sessions::Sessions;
use super::change::Changes;
use super::command::{CatalogError, Reply};
use super::{Catalog, Key};
use crate::acl::Permissions;
use crate::acme::Acme;
use crate::alerts::Alerts;
use crate::applications::Applications;
use crate::backups::Backups;
use crate::network::ContainerNetwork;
use crate::schedule::Schedule;
use crate::volume_backups::VolumeBackups;

/// Which agents hold a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// Servers and clients. Every agent reads the table from its own replica, even while no server can be reached.
    EveryAgent,
    /// Servers only. Clients query a server with a [`super::ServerQuery`].
    Servers,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The reply to the request.
    pub reply: Reply,
    /// Whether a row changed. Only then does the table's index increase and wake blocking queries.
    pub changed: bool,
}

/// The rows of one table.
pub trait Table: Clone + Default + PartialEq + fmt::Debug + Serialize + DeserializeOwned {
    /// A change to the table, as stored in the log.
    type Command: Clone + PartialEq + fmt::Debug + fmt::Display + Serialize + DeserializeOwned;

    /// The agents that hold the table.
    const HOLDER: Holder;
    /// The first protocol version with this table ([`corediscover_base::protocol`]).
    const PROTOCOL: u32;

    /// Applies a command. `catalog` is the rest of the catalog, at the command's log index. Any change to it must be
    /// the same on every server.
    ///
    /// # Errors
    /// Fails if the command is rejected, in which case nothing must have changed.
    fn apply(
        &mut self,
        command: &Self::Command,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError>;

    /// For [`Holder::EveryAgent`]: the table without the parts that only servers can keep up to date.
    #[must_use]
    fn of_every_agent(&self) -> Self {
        self.clone()
    }

    /// The part of the table that these permissions allow reading. The default implementation returns an
    /// empty table.
    #[must_use]
    fn visible(&self, _may: &Permissions) -> Self {
        Self::default()
    }

    /// Updates the visible part of `before` to that of `now`, and returns whether it changed. A table that can have
    /// many rows should visit only the changed ones, because DNS queries wait for this.
    fn follow(&mut self, _before: &Self, now: &Self, may: &Permissions) -> bool {
        let old = std::mem::replace(self, now.visible(may));
        old != *self
    }

    /// Called after a node was removed from the catalog. Returns whether a row changed.
    fn node_removed(&mut self, _node: &Key) -> bool {
        false
    }

    /// Resets the rows' log indexes, if they have any, when restoring a snapshot from another cluster.
    fn written_at(&mut self, _index: u64) {}
}

/// A table and the log index of its last change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, bound = "T: Table")]
pub struct Indexed<T> {
    pub rows: T,
    /// 0 before the first change.
    pub index: u64,
}

impl<T: Table> Indexed<T> {
    /// Whether snapshots leave the table out. The tables of protocol 4 and earlier are always written.
    fn is_omitted(&self) -> bool {
        T::PROTOCOL > 4 && *self == Self::default()
    }
}

/// A table that is registered in the `tables!` list at the end of this file.
pub trait Listed: Table {
    /// The name that blocking queries use to wait for this table.
    const NAME: TableName;

    /// This table in `catalog`.
    fn of(catalog: &Catalog) -> &Indexed<Self>;
}

macro_rules! tables {
    ($($field:ident: $table:ident),* $(,)?) => {
        /// All registered tables.
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub(super) struct Tables {
            $(#[serde(skip_serializing_if = "Indexed::is_omitted")] $field: Indexed<$table>,)*
        }

        /// Identifies a registered table.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum TableName {
            $(#[doc = concat!("`", stringify!($field), "`")] $table,)*
        }

        /// A change to one registered table.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum TableCommand {
            $(#[doc = concat!("A change to `", stringify!($field), "`.")] $table(<$table as Table>::Command),)*
        }

        impl TableCommand {
            /// The agents that apply the command.
            pub fn holder(&self) -> Holder {
                match *self {
                    $(Self::$table(_) => <$table as Table>::HOLDER,)*
                }
            }

            /// The protocol version that the command needs.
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

            /// Updates this ACL-filtered view with the changes between two states of the unfiltered tables.
            pub(super) fn follow(&mut self, before: &Self, now: &Self, may: &Permissions) {
                $(if now.$field.index != before.$field.index
                    && self.$field.rows.follow(&before.$field.rows, &now.$field.rows, may)
                {
                    self.$field.index = now.$field.index;
                })*
            }

            /// Only one table: the part of it that `may` allows, or all of it.
            pub(super) fn only(&self, name: TableName, may: Option<&Permissions>) -> Self {
                let mut part = Self::default();
                match name {
                    $(TableName::$table => {
                        let rows = &self.$field.rows;
                        part.$field.rows = may.map_or_else(|| rows.clone(), |may| rows.visible(may));
                    })*
                }
                part
            }

            /// Copies the indexes of all tables from `whole`.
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
                        // Move the rows out, so that the table's code can read and change the rest of the
                        // catalog.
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

            pub(super) fn notify_tables_of_removed_node(&mut self, node: &Key, changes: &mut Changes) {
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

/// The keys that were added, changed or removed, each with its new row.
fn changed_rows<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    now: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>)> {
    before.diff(now).map(|item| match item {
        DiffItem::Add(key, row) | DiffItem::Update { new: (key, row), .. } => (key, Some(row)),
        DiffItem::Remove(key, _) => (key, None),
    })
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
    acl_auth_methods: AclAuthMethods,
    acl_enforcement: AclEnforcement,
    acl_security: AclSecurity,
    acl_machines: AclMachines,
    acl_revisions: AclRevisions,
    schedule: Schedule,
    cluster_ca: ClusterCa,
    datacenters: Datacenters,
    acl_replication: AclReplication,
    container_network: ContainerNetwork,
    acme: Acme,
    backups: Backups,
    applications: Applications,
    alerts: Alerts,
    volume_backups: VolumeBackups,
}
