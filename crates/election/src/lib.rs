//! Cluster bootstrap: decides which machines may form a cluster, and when. This code performs no I/O; time,
//! random numbers and the store's content are passed in as values.
//!
//! * [`certificate`]: the bootstrap certificate and its transitions, such as freeze, bind, form and replace.
//! * [`birth`]: decides what one machine does next. `bootstrap` executes the decisions.
//! * [`gossip_birth`]: bootstrap without etcd, in which servers agree on one certificate over gossip.
//! * [`record`]: the state that a machine keeps on disk, and the plan for its agent.
//!
//! Terms:
//!
//! * A machine is *bound* to a list of initial servers, and to the cluster that the list would form, once it
//!   has promised to initialise Raft with that list and no other.
//! * A cluster has *formed* once it has committed a log entry.
//! * A list and its cluster id are *closed* when they are abandoned for good and replaced by another list.
//! * A server generation (`life` in the code) counts how often a machine has deliberately deleted its Raft
//!   log.
//!
//! The central invariant (I1): a list of initial servers is only closed if it can never commit a log entry.
//! So at most one list can form a cluster.

pub mod birth;
pub mod certificate;
pub mod claim;
pub mod gossip_birth;
pub mod record;
pub mod waiting;

#[cfg(test)]
mod tests;

pub use self::birth::{Action, Birth, Event, Machine, Refusal};
pub use self::certificate::{Certificate, InitialMember};
pub use self::claim::{Claim, ClaimDetails, ClusterTag, INCARNATION_FILE, Incarnation, Revision, View};
pub use self::gossip_birth::{BirthRecord, BirthReply, BirthRequest, GossipBirth, SeenServer};
pub use self::record::{LocalState, Plan, Record, Role};
pub use self::waiting::Waiting;
