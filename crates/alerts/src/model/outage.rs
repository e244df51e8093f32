//! An outage is a time in which a server cannot write to the log, so that no alert can be queued.
//!
//! Each server judges that alone. Of the voters that reach each other through gossip, the one with the first name sends
//! the alert. In a partition, each side without a leader therefore sends one.

use corediscover_catalog::alerts::{AlertCommand, Event, Kind, Transition};
use corediscover_catalog::schedule::overview::Alarm;
use serde::{Deserialize, Serialize};

use super::survey::problem;

/// A server's view of the voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Voters {
    pub alive: Vec<String>,
    /// The voters that are not alive in gossip.
    pub absent: Vec<String>,
}

/// The reason for an outage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    NoLeader,
    /// This server leads, and its disk is full. The string is the server's own message.
    FullDisk(String),
}

/// An outage that has lasted for the delay. It is kept in a file, so that a restart neither repeats nor forgets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The table's count of outages when this one began.
    pub number: u64,
    pub start: Event,
    /// Whether the receiver has accepted this server's alert.
    pub is_sent: bool,
}

impl Obstacle {
    pub fn is_sent_by(&self, node: &str, voters: &Voters) -> bool {
        match self {
            Self::NoLeader => voters.alive.iter().min().is_some_and(|first| first == node),
            Self::FullDisk(_) => true,
        }
    }

    fn alarm(&self, node: &str, Voters { alive, absent }: &Voters) -> Alarm {
        let fix = format!("corediscover doctor # on {node}");
        let total = alive.len() + absent.len();
        let (message, cause) = match self {
            Self::FullDisk(cause) => ("the cluster cannot write".to_owned(), cause.clone()),
            Self::NoLeader if alive.len() > total / 2 => (
                format!("{node} has no contact with a leader"),
                "a majority of the servers is alive, so port 8300 may be blocked between them".to_owned(),
            ),
            Self::NoLeader => (
                format!("the quorum is lost, as seen from {node}"),
                format!(
                    "it reaches {} of {total} servers, and not {}. Without a quorum, writes fail, units do not move, \
                     and no other alert is sent",
                    alive.len(),
                    absent.join(", ")
                ),
            ),
        };
        Alarm { message, cause, fix }
    }

    /// The event for an outage that began at `since`.
    pub fn event(&self, node: &str, voters: &Voters, since: i64, now: i64) -> Event {
        let problem = problem(Kind::Quorum, "quorum", &self.alarm(node, voters), since);
        Event { transition: Transition::Started, time: now, problem }
    }
}

impl Outage {
    pub fn end(&self, now: i64) -> AlertCommand {
        let event =
            Event { transition: Transition::Resolved, time: now, problem: self.start.problem.clone() };
        AlertCommand::EndOutage { outages: self.number, event: Box::new(event) }
    }
}
