//! The rows of the scheduler's table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::messages::{Report, UnitState};
use super::requirements::Requirements;

/// A unit file with an operator's signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SignedUnit {
    pub name: String,
    pub text: String,
    /// Increases with each signature. Machines refuse versions below the highest one that they have accepted.
    pub version: u64,
    /// The output of `ssh-keygen -Y sign` for [`SignedUnit::message`].
    pub signature: String,
    /// Set if the signer took the text from the table, as for an instance of a submitted template. The table is
    /// not trusted, so machines then require this earlier signature too.
    pub origin: Option<Origin>,
}

/// The first signature of a text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Origin {
    pub name: String,
    pub version: u64,
    pub signature: String,
}

impl SignedUnit {
    /// The bytes that the signature covers. Valid names and cluster ids contain no whitespace.
    pub fn message(&self, cluster: &str) -> String {
        let Self { name, version, text, .. } = self;
        let origin =
            self.origin.as_ref().map_or("none".to_owned(), |from| format!("{} {}", from.name, from.version));
        format!(
            "corediscover unit 1\ncluster {cluster}\nname {name}\nversion {version}\norigin {origin}\n\n{text}"
        )
    }

    /// An unsigned unit that takes its text from this one.
    #[must_use]
    pub fn derive(&self, name: &str, version: u64) -> Self {
        let own =
            || Origin { name: self.name.clone(), version: self.version, signature: self.signature.clone() };
        let origin = Some(self.origin.clone().unwrap_or_else(own));
        Self { name: name.to_owned(), text: self.text.clone(), version, signature: String::new(), origin }
    }

    /// The unit from which this one was derived.
    pub fn original(&self) -> Option<Self> {
        let Origin { name, version, signature } = self.origin.clone()?;
        Some(Self { name, text: self.text.clone(), version, signature, origin: None })
    }
}

/// fleet's states of a unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Submitted only.
    #[default]
    Inactive,
    /// Installed on a machine.
    Loaded,
    /// Installed and started.
    Launched,
}

impl Phase {
    pub fn word(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Loaded => "loaded",
            Self::Launched => "launched",
        }
    }
}

/// The results of parsing a unit. They are stored, so that a changed parser does not change how the log replays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ParsedUnit {
    pub rules: Requirements,
    /// fleet's hash of the options.
    pub hash: String,
    /// The service names that the text mentions.
    pub services: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Unit {
    pub signed: Arc<SignedUnit>,
    pub parsed: ParsedUnit,
    pub desired: Phase,
    /// The number of restarts that operators have requested.
    pub restarts: u64,
    /// The nodes that keep their installed version for now, during the rolling update of a global unit.
    /// With `StartFirst=true`, such a copy runs until its successor on another machine is ready.
    pub held: BTreeSet<String>,
}

/// The leader's assessment of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Presence {
    #[default]
    Online,
    /// The agent is alive, but no heartbeats arrive.
    ExecutorStopped,
    /// The kernel responds, but the agent does not run.
    AgentStopped,
    /// Nothing responds, and the machine holds the reboot lock.
    Rebooting,
    /// Nothing responds, and the machine's units have not moved yet.
    Unreachable,
    Dead,
}

impl Presence {
    pub fn word(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::ExecutorStopped => "executor-stopped",
            Self::AgentStopped => "agent-stopped",
            Self::Rebooting => "rebooting",
            Self::Unreachable => "unreachable",
            Self::Dead => "dead",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Drain {
    #[default]
    Off,
    /// Units move away if they fit elsewhere. Global units stay.
    Move,
    /// All units stop here.
    Force,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Machine {
    pub presence: Presence,
    pub drain: Drain,
    pub report: Arc<Report>,
}

impl Machine {
    /// The reported state of a unit, unless it is from an earlier assignment to this machine.
    pub fn state_of(&self, unit: &str, slot: &Slot) -> Option<&UnitState> {
        self.report.units.get(unit).filter(|state| state.token == slot.token)
    }
}

/// The place of one copy of a unit on a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Slot {
    pub role: Role,
    /// The table's epoch at the assignment. It is the fencing token of an exclusive unit.
    pub token: u64,
    /// The table's epoch at which the role became [`Role::Released`].
    pub released: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[default]
    Current,
    /// The copy runs until its successor on another machine is ready.
    Outgoing,
    /// The machine has to stop the copy, and has not confirmed that yet.
    Released,
}

/// Where a unit runs. It outlives a destroyed unit until all copies have stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Placement {
    /// By node name.
    pub slots: BTreeMap<String, Slot>,
    /// Whether the copies belong to an exclusive unit.
    pub exclusive: bool,
    /// The latest moves, the oldest first.
    pub moves: Vec<Move>,
}

impl Placement {
    /// The first node with a copy in this role.
    pub fn node(&self, role: Role) -> Option<&String> {
        self.slots.iter().find(|(_, slot)| slot.role == role).map(|(node, _)| node)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Move {
    /// Seconds since 1970, on the leader's clock.
    pub time: u64,
    pub from: String,
    /// `None` until another machine is found.
    pub to: Option<String>,
    /// Why the unit could not stay on `from`.
    pub reason: String,
}

impl std::fmt::Display for Move {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { from, reason, .. } = self;
        match &self.to {
            Some(to) if to == from => write!(f, "left {from} and returned ({from}: {reason})"),
            Some(to) => write!(f, "moved from {from} to {to} ({from}: {reason})"),
            None => write!(f, "left {from} ({reason})"),
        }
    }
}
