//! A lasting problem, and the events of its start and its end.

use serde::{Deserialize, Serialize};

/// The part of the cluster that has a problem. Messages list the problems in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Quorum,
    Machine,
    Disk,
    /// Any alarm of the scheduler.
    Unit,
    Service,
    Snapshot,
    /// A problem of the backups of a volume.
    Backup,
    Certificate,
    /// Any problem of the federation.
    Datacenter,
    Heartbeat,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// Stays the same while the problem lasts, although ages and counts in the message change.
    #[serde(rename = "ID")]
    pub id: String,
    pub kind: Kind,
    pub message: String,
    pub cause: String,
    /// A shell command that fixes the problem or shows more.
    pub fix: String,
    /// The time at which the problem was first seen.
    pub since: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transition {
    Started,
    Resolved,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Event {
    pub transition: Transition,
    /// The time at which the problem had lasted long enough, or at which it ended.
    pub time: i64,
    pub problem: Problem,
}

/// A file system that is nearly full.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiskUsage {
    pub mount_point: String,
    pub space_percent: u8,
    pub inode_percent: u8,
}

impl DiskUsage {
    /// The usage of the resource that runs out first.
    pub fn percent(&self) -> u8 {
        self.space_percent.max(self.inode_percent)
    }

    /// The message and the cause of the problem.
    pub fn describe(&self, node: &str) -> [String; 2] {
        let resource = if self.inode_percent > self.space_percent { "inodes are" } else { "space is" };
        [
            format!("the disk {} of {node} is filling up", self.mount_point),
            format!("{}% of its {resource} used", self.percent()),
        ]
    }
}
