//! The table of the datacenters that this cluster is federated with.
//!
//! The list is in the log, so that a new server needs no join address. Whether a datacenter is reachable is not,
//! because each server has its own connections.

mod record;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::record::{DATACENTERS_MAX, Record, Refusal, SERVERS_MAX, WanServer};
use super::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// Whether the servers open the WAN port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The cluster was formed by an earlier release, or without credentials.
    #[default]
    Closed,
    /// A new cluster accepts other datacenters, but nobody has requested federation.
    Listening,
    /// A join flag or an operator has requested federation.
    Enabled,
    /// An operator has ended federation. This takes precedence over join flags.
    Disabled,
}

impl Mode {
    pub fn is_open(self) -> bool {
        matches!(self, Self::Listening | Self::Enabled)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Datacenters {
    pub mode: Mode,
    /// The datacenter that owns the ACLs; `None` if this one owns them.
    pub primary: Option<Arc<str>>,
    /// This cluster's servers by node name.
    pub servers: Arc<BTreeMap<String, WanServer>>,
    /// The log index of the last change to `primary` or `servers`.
    pub version: u64,
    /// The other datacenters by name.
    pub others: Arc<BTreeMap<String, Record>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DatacentersCommand {
    /// Changes the mode if it is still `from`, so that a delayed server cannot undo an operator's command.
    SetMode {
        from: Mode,
        to: Mode,
    },
    SetPrimary(Option<String>),
    /// Adds, updates or removes a server of this cluster.
    SetServer(String, Option<WanServer>),
    /// Stores another datacenter's record, unless it is outdated or belongs to a second cluster of that name.
    Learn(Box<Record>),
    /// Removes one server of another datacenter, or all of them. A datacenter without servers is removed.
    Forget {
        datacenter: String,
        node: Option<String>,
    },
}

impl fmt::Display for DatacentersCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetMode { to, .. } => write!(f, "set mode {to:?}"),
            Self::SetPrimary(primary) => write!(f, "set primary {primary:?}"),
            Self::SetServer(node, _) => write!(f, "set server {node}"),
            Self::Learn(record) => write!(f, "learn {}", record.name),
            Self::Forget { datacenter, .. } => write!(f, "forget {datacenter}"),
        }
    }
}

impl Datacenters {
    /// Whether federation was requested, by this datacenter or by another one.
    pub fn is_federated(&self) -> bool {
        self.mode == Mode::Enabled || !self.others.is_empty()
    }

    /// Whether storing this record would change the table.
    pub fn is_news(&self, record: &Record) -> bool {
        self.mode.is_open()
            && !record.servers.is_empty()
            && self.others.get(record.name.as_str()).is_none_or(|known| record.supersedes(known))
    }
}

impl Table for Datacenters {
    type Command = DatacentersCommand;
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 8;

    fn apply(
        &mut self,
        command: &DatacentersCommand,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let before = self.clone();
        match command {
            DatacentersCommand::SetMode { from, .. } if self.mode != *from => {}
            DatacentersCommand::SetMode { to, .. } if to.is_open() => self.mode = *to,
            DatacentersCommand::SetMode { to, .. } => {
                *self = Self { mode: *to, version: self.version, ..Self::default() }
            }
            _ if !self.mode.is_open() => {}
            DatacentersCommand::SetPrimary(primary) => self.primary = primary.as_deref().map(Arc::from),
            DatacentersCommand::SetServer(node, Some(server)) => {
                Arc::make_mut(&mut self.servers).insert(node.clone(), server.clone());
            }
            DatacentersCommand::SetServer(node, None) => _ = Arc::make_mut(&mut self.servers).remove(node),
            DatacentersCommand::Learn(record) => {
                if self.is_news(record) {
                    Arc::make_mut(&mut self.others).insert(record.name.to_string(), Record::clone(record));
                }
            }
            DatacentersCommand::Forget { datacenter, node } => {
                let others = Arc::make_mut(&mut self.others);
                if let Some(record) = others.get_mut(datacenter) {
                    record.servers.retain(|name, _| node.as_ref().is_some_and(|node| node != name));
                }
                others.retain(|_, record| !record.servers.is_empty());
            }
        }
        if self.servers != before.servers || self.primary != before.primary {
            self.version = catalog.index();
        }
        Ok(Applied { reply: Reply::Done, changed: *self != before })
    }
}
