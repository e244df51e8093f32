//! Access to the cluster's state: the replicated log, this agent's replica of the catalog, and operator commands.
//!
//! Other crates import these items from [`crate::handle`].

mod autopilot;
mod consensus;
mod replica;

pub use self::autopilot::{AutopilotHandle, Order, OrderError, OrderReply, ServerSelector};
pub use self::consensus::{
    Blocking, Consensus, ConsensusState, ConsensusStatus, Freshness, NoLeader, Peer, ProposeError, ReadError,
    ReadMode, ServerRead,
};
pub use self::replica::{Replica, Topic, Watch, blocking};
