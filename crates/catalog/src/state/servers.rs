//! The replicated state about servers, apart from Raft's own configuration: the target count, the machine
//! nominated as the next server, and past replacements. A new leader resumes from this state, and every agent
//! derives its own role from it.

use std::fmt;
use std::sync::Arc;

use corediscover_base::names::ClusterId;
use serde::{Deserialize, Serialize};

use super::{Catalog, Changes};

/// Maximum number of retired Raft ids to keep. They take 8 bytes each, and this many cover years of
/// replacements.
pub(super) const RETIRED_MAX: usize = 256;
/// Maximum number of predecessors to keep. They take 36 bytes each, and no cluster is recovered that often.
const PREDECESSORS_MAX: usize = 64;
/// Maximum number of server changes to keep, for display and for the replacement rate limit. Exceeds the
/// number that the limit allows in an hour.
pub(super) const HISTORY_MAX: usize = 16;

/// The replicated state about servers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerTable {
    /// The number of servers at bootstrap; 0 until the leader has recorded it.
    pub born: u32,
    /// The target number of servers, if an operator has set one.
    pub wanted: Option<u32>,
    /// The machine currently nominated to become a server. Only one nomination is open at a time.
    pub nomination: Option<Nomination>,
    /// Raft ids of former servers, oldest first.
    pub retired: Vec<u64>,
    /// Successful nominations, oldest first.
    pub history: Vec<Swap>,
    /// Why the last nomination failed; cleared when one succeeds.
    pub failure: Option<String>,
    /// Consul's autopilot settings.
    pub autopilot: Autopilot,
    /// The number of times the cluster was recovered from a permanent loss of quorum.
    pub epoch: u64,
    /// The ids of the clusters that this one was recovered from, oldest first.
    pub predecessors: Vec<ClusterId>,
}

/// A request for a machine to become a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nomination {
    /// The log index of the nomination, which serves as its unique id.
    pub serial: u64,
    /// The machine's node name.
    pub node: String,
    /// The machine's incarnation: the UUID of its data directory.
    pub incarnation: String,
    /// The reason for the nomination.
    pub purpose: Purpose,
}

/// The reason for a nomination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// The cluster needs one more server.
    Grow,
    /// The machine replaces another server.
    Replace {
        /// Raft id of that server.
        id: u64,
        /// Its node name.
        node: String,
        /// Why that server is being replaced.
        why: Departure,
    },
}

/// Why a server is being replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// It failed and did not come back.
    Dead,
    /// It announced that it is about to leave.
    Leaving,
    /// An operator requested the replacement.
    Ordered,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dead => "it is dead",
            Self::Leaving => "it is leaving",
            Self::Ordered => "an operator requested it",
        })
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grow => f.write_str("one more server"),
            Self::Replace { node, why, .. } => write!(f, "in place of {node}: {why}"),
        }
    }
}

/// A nomination that succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// The new server's node name.
    pub node: String,
    /// Why it became a server.
    pub purpose: Purpose,
    /// The time of the change on the leader's clock, in seconds since 1970.
    pub at: u64,
}

/// Consul's autopilot settings. Those marked "stored only" have no effect, and are kept so that clients can
/// read them back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autopilot {
    /// Whether dead servers are replaced. Otherwise replacements are only proposed.
    pub cleanup_dead_servers: bool,
    /// A server that has not responded to the leader for longer than this many milliseconds is unhealthy.
    pub last_contact_threshold_ms: u64,
    /// A server that trails the leader by more log entries than this is unhealthy.
    pub max_trailing_logs: u64,
    /// Surplus servers are not removed below this number.
    pub min_quorum: u64,
    /// Stored only; in milliseconds.
    pub server_stabilization_time_ms: u64,
    /// Stored only.
    pub redundancy_zone_tag: String,
    /// Stored only.
    pub disable_upgrade_migration: bool,
    /// Stored only.
    pub upgrade_version_tag: String,
    /// Log index of the first change of the settings.
    pub create_index: u64,
    /// Log index of their last change.
    pub modify_index: u64,
}

impl Default for Autopilot {
    /// Consul's defaults.
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold_ms: 200,
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time_ms: 10_000,
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// A change to the [`ServerTable`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServersCommand {
    /// Records the number of servers at bootstrap. Only the first such command takes effect.
    Born { servers: u32 },
    /// Sets the operator's target number of servers.
    Want { servers: u32 },
    /// Nominates a machine to become a server; ignored while another nomination is open.
    Nominate {
        /// Its node name.
        node: String,
        /// The machine's incarnation: the UUID of its data directory.
        incarnation: String,
        /// The reason for the nomination.
        purpose: Purpose,
    },
    /// Closes a nomination; ignored if it is not the open one.
    Settle {
        /// Serial of the nomination.
        serial: u64,
        /// Raft ids of the servers to retire.
        retire: Vec<u64>,
        /// How the nomination ended.
        outcome: Settlement,
    },
    /// Marks a server for removal and prevents it from being added again.
    Retire {
        /// The server's Raft id.
        id: u64,
    },
    /// Changes the autopilot settings. The catalog sets their create and modify indexes.
    Configure {
        autopilot: Autopilot,
        /// If set, the change applies only if the settings have this modify index.
        if_index: Option<u64>,
    },
}

/// How a nomination ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    /// The machine was promoted to voter.
    Fulfilled {
        /// The time of the promotion, in seconds since 1970.
        at: u64,
    },
    /// The machine did not become a server, or is no longer needed as one.
    Withdrawn { why: String },
}

impl fmt::Display for ServersCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Born { servers } => write!(f, "bootstrapped with {servers} servers"),
            Self::Want { servers } => write!(f, "want {servers} servers"),
            Self::Nominate { node, purpose, .. } => write!(f, "nominate {node}, {purpose}"),
            Self::Settle { serial, .. } => write!(f, "settle nomination {serial}"),
            Self::Retire { id } => write!(f, "retire server {id:016x}"),
            Self::Configure { .. } => f.write_str("autopilot settings"),
        }
    }
}

impl Catalog {
    /// The replicated state about servers.
    pub fn servers(&self) -> &ServerTable {
        &self.servers
    }

    /// Builds the initial state of a successor: a new cluster that takes over after this one has permanently
    /// lost quorum.
    ///
    /// `voters` is this cluster's last number of voters. It becomes the successor's server count if the count
    /// at bootstrap was never recorded, or was 1. All sessions are invalidated, because their holders may
    /// have lost their locks in log entries that the successor does not have.
    #[must_use]
    pub fn succeeded_by(&self, cluster: ClusterId, voters: u32) -> Self {
        let mut table = ServerTable::clone(&self.servers);
        if table.born <= 1 {
            // This also covers a cluster that was bootstrapped with one server and grew as others joined.
            table.born = table.born.max(voters);
        }
        table.epoch += 1;
        table.predecessors.extend(self.cluster.clone());
        let surplus = table.predecessors.len().saturating_sub(PREDECESSORS_MAX);
        table.predecessors.drain(..surplus);
        table.nomination = None;
        let mut successor = Self { cluster: Some(cluster), servers: Arc::new(table), ..self.clone() };
        successor.end_all_sessions();
        successor.recover_schedule();
        successor
    }

    /// Applies a command, and returns whether it took effect.
    pub(super) fn apply_servers(
        &mut self,
        index: u64,
        command: &ServersCommand,
        changes: &mut Changes,
    ) -> bool {
        let mut table = ServerTable::clone(&self.servers);
        let done = table.apply(index, command);
        if table != *self.servers {
            self.servers = Arc::new(table);
            changes.servers = true;
        }
        done
    }
}

impl ServerTable {
    fn apply(&mut self, index: u64, command: &ServersCommand) -> bool {
        match command {
            ServersCommand::Born { servers } => {
                let first = self.born == 0;
                if first {
                    self.born = *servers;
                }
                first
            }
            ServersCommand::Want { servers } => {
                self.wanted = Some(*servers);
                true
            }
            ServersCommand::Nominate { node, incarnation, purpose } => {
                let free = self.nomination.is_none();
                if free {
                    self.nomination = Some(Nomination {
                        serial: index,
                        node: node.clone(),
                        incarnation: incarnation.clone(),
                        purpose: purpose.clone(),
                    });
                }
                free
            }
            ServersCommand::Settle { serial, retire, outcome } => self.settle(*serial, retire, outcome),
            ServersCommand::Retire { id } => {
                self.retire(*id);
                true
            }
            ServersCommand::Configure { autopilot, if_index } => {
                let now = self.autopilot.modify_index;
                if if_index.is_some_and(|wanted| wanted != now) {
                    return false;
                }
                let create_index = if now == 0 { index } else { self.autopilot.create_index };
                let settings = Autopilot { create_index, modify_index: now, ..autopilot.clone() };
                if settings != self.autopilot {
                    self.autopilot = Autopilot { modify_index: index, ..settings };
                }
                true
            }
        }
    }

    fn settle(&mut self, serial: u64, retire: &[u64], outcome: &Settlement) -> bool {
        let Some(nomination) = self.nomination.take_if(|nomination| nomination.serial == serial) else {
            return false;
        };
        for id in retire {
            self.retire(*id);
        }
        match outcome {
            Settlement::Fulfilled { at } => {
                self.history.push(Swap { node: nomination.node, purpose: nomination.purpose, at: *at });
                let surplus = self.history.len().saturating_sub(HISTORY_MAX);
                self.history.drain(..surplus);
                self.failure = None;
            }
            Settlement::Withdrawn { why } => {
                self.failure = Some(format!("{} did not become a server: {why}", nomination.node));
            }
        }
        true
    }

    fn retire(&mut self, id: u64) {
        if !self.retired.contains(&id) {
            self.retired.push(id);
            let surplus = self.retired.len().saturating_sub(RETIRED_MAX);
            self.retired.drain(..surplus);
        }
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::names::ClusterId;

    use super::{
        Autopilot, Departure, HISTORY_MAX, Purpose, RETIRED_MAX, ServerTable, ServersCommand, Settlement,
    };
    use crate::state::{Catalog, Command, Depth};

    fn nominate(node: &str) -> ServersCommand {
        let purpose = Purpose::Replace { id: 7, node: "old".into(), why: Departure::Dead };
        ServersCommand::Nominate { node: node.into(), incarnation: format!("i-{node}"), purpose }
    }

    #[test]
    fn only_one_nomination_is_open_and_settling_it_requires_its_serial() {
        let mut table = ServerTable::default();
        assert!(table.apply(5, &nominate("a")));
        assert!(!table.apply(6, &nominate("b")), "one at a time");
        let settle = |serial| ServersCommand::Settle {
            serial,
            retire: vec![7],
            outcome: Settlement::Fulfilled { at: 100 },
        };
        assert!(!table.apply(7, &settle(4)), "serial 4 is not the open nomination");
        assert!(table.apply(8, &settle(5)));
        assert_eq!((table.nomination, table.retired, table.history.len()), (None, vec![7], 1));
    }

    #[test]
    fn successor_uses_the_bootstrap_server_count_or_else_the_last_voter_count() {
        let successor = |catalog: &Catalog| catalog.succeeded_by(ClusterId::from_random(2), 3).servers().born;
        let mut catalog = Catalog::default();
        assert_eq!(successor(&catalog), 3, "quorum was lost before the count was recorded");
        let mut alone = Catalog::default();
        drop(alone.apply(1, &Command::Servers(ServersCommand::Born { servers: 1 })));
        assert_eq!(successor(&alone), 3, "bootstrapped with one server, then grew");
        drop(catalog.apply(1, &Command::Servers(ServersCommand::Born { servers: 5 })));
        assert_eq!(successor(&catalog), 5);
    }

    #[test]
    fn only_the_latest_retired_servers_and_replacements_are_kept() {
        let mut table = ServerTable::default();
        for number in 0..1000_u64 {
            table.apply(number * 2 + 1, &nominate("a"));
            table.apply(
                number * 2 + 2,
                &ServersCommand::Settle {
                    serial: number * 2 + 1,
                    retire: vec![number],
                    outcome: Settlement::Fulfilled { at: number },
                },
            );
        }
        assert_eq!((table.retired.len(), table.history.len()), (RETIRED_MAX, HISTORY_MAX));
        assert_eq!((table.retired.last(), table.history.last().map(|swap| swap.at)), (Some(&999), Some(999)));
    }

    #[test]
    fn autopilot_settings_use_compare_and_swap_and_equal_settings_change_nothing() {
        let mut catalog = Catalog::default();
        let set = |if_index| {
            let autopilot = Autopilot { cleanup_dead_servers: false, ..Autopilot::default() };
            Command::Servers(ServersCommand::Configure { autopilot, if_index })
        };
        assert!(!catalog.apply(1, &set(Some(9))).changes.servers);
        assert!(catalog.apply(2, &set(Some(0))).changes.servers);
        assert!(catalog.apply(3, &set(None)).changes.is_empty(), "equal settings change nothing (I7)");
        assert_eq!(catalog.servers().autopilot.modify_index, 2);
    }

    #[test]
    fn the_table_of_servers_is_in_snapshots_of_every_depth() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Servers(ServersCommand::Want { servers: 5 }));
        for depth in [Depth::Full, Depth::Discovery] {
            let back = Catalog::from_bytes(&catalog.to_bytes(depth).unwrap()).unwrap();
            assert_eq!(back.servers().wanted, Some(5));
        }
    }
}
