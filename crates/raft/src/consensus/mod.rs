//! Raft consensus among the servers: openraft on a custom log, with writes, fresh reads and membership changes.
//!
//! Only this module uses openraft. Other agents reach it over RPC, and this agent through
//! [`corediscover_agent_core::handle::Consensus`]. Which machines should be servers is decided elsewhere.

#[cfg(test)]
mod backlog_tests;
mod candidacy;
mod clock;
mod commit_notices;
#[cfg(test)]
mod crash_tests;
mod data;
mod directory;
mod feed;
mod follow;
#[cfg(test)]
mod format_tests;
mod full_disk;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod handle;
mod lease;
mod log;
mod membership;
mod network;
mod quota;
mod read;
#[cfg(test)]
mod recorded;
mod run;
#[cfg(any(test, feature = "testing"))]
mod runtime;
mod schedule_reads;
mod service;
#[cfg(any(test, feature = "testing"))]
mod simulated;
mod snapshot;
mod start;
mod state;
mod state_machine;
mod status;
mod succession;
#[cfg(test)]
mod tests;
mod timing;
mod to_leader;
mod types;
mod wire;
mod write;

pub use self::directory::{FOLDER, owner_of, refuse_copy};
#[cfg(any(test, feature = "testing"))]
pub use self::simulated::RaftView;
pub use self::start::Settings;
pub use self::state::{Leader, Server};
pub use self::status::{LogEnd, LogState};
pub use self::succession::{NEXT_FOLDER, prepare_successor, prepare_successor_of_replica};
pub use self::types::{NodeId, Peer};
