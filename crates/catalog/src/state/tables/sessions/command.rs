//! The log commands for the session table.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Session;

/// A change to the session table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCommand {
    /// Creates a session; its indexes are ignored.
    Create(Box<Session>),
    /// Destroys the session with this id, if it exists.
    Destroy {
        /// The session id, in lower case.
        id: String,
    },
    /// Written by a leader when it restarts the timers of all sessions and lock delays. From then on, only
    /// this leader may expire them, because a former leader has not seen the renewals that came later.
    Count {
        /// A random number that identifies this leader's timers.
        timekeeper: u64,
    },
    /// Expires these sessions and lock delays.
    TimeOver {
        /// The number from the leader's `Count` command. The command is ignored if another leader has taken
        /// over the timers.
        timekeeper: u64,
        /// Ids of sessions.
        sessions: Vec<String>,
        /// The lock delays, each as its key and the Raft index at which it began.
        delays: Vec<(String, u64)>,
    },
}

impl fmt::Display for SessionCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(session) => write!(f, "create {}", session.id),
            Self::Destroy { id } => write!(f, "destroy {id}"),
            Self::Count { .. } => f.write_str("restart timers"),
            Self::TimeOver { sessions, delays, .. } => {
                write!(f, "expire {} sessions and {} lock delays", sessions.len(), delays.len())
            }
        }
    }
}
