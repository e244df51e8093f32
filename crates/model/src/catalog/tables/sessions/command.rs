//! Changes of the table of sessions, as the log holds them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Session;

/// A change of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCommand {
    /// Creates a session; its indexes are ignored.
    Create(Box<Session>),
    /// Ends a session, if there is one with this id.
    Destroy {
        /// In lower case.
        id: String,
    },
    /// A leader begins to count the time of all sessions and lock delays from zero. From now on only its times count: a
    /// former leader does not know which sessions were renewed since.
    Count {
        /// A number that it has chosen at random.
        timekeeper: u64,
    },
    /// The time of these sessions and lock delays is over.
    TimeOver {
        /// The number of the leader that has counted. The command has no effect when another one counts.
        timekeeper: u64,
        /// Ids of sessions.
        sessions: Vec<String>,
        /// Keys with the index at which their delay began.
        delays: Vec<(String, u64)>,
    },
}

impl fmt::Display for SessionCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(session) => write!(f, "create {}", session.id),
            Self::Destroy { id } => write!(f, "destroy {id}"),
            Self::Count { .. } => f.write_str("a leader begins to count"),
            Self::TimeOver { sessions, delays, .. } => {
                write!(f, "the time of {} sessions and {} lock delays is over", sessions.len(), delays.len())
            }
        }
    }
}
