//! Cluster bootstrap: decides which machines may form a cluster, and when.
//!
//! This crate is pure: it uses no async code, I/O, clock, environment, random source or log. Time, randomness and
//! the order of events are passed in as values.
//!
//! * [`certificate`]: the bootstrap certificate and its transitions, such as freeze, bind, form and replace.
//! * [`store_bootstrap`]: decides what one machine does next. `bootstrap` executes the decisions.
//! * [`gossip_bootstrap`]: bootstrap without etcd, in which servers agree on one certificate over gossip.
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
//!
//! # Flows
//!
//! * Through etcd: store events → [`Birth::step`] → one compare-and-swap for each of claim, freeze, bind and form →
//!   the [`Plan`] with which the agent starts.
//! * Through gossip: servers with `-bootstrap-expect` contact all their join addresses and see each other →
//!   [`GossipBirth::step`] → every listed server durably accepts the same certificate → each initialises Raft with
//!   the same list.

pub mod certificate;
pub mod claim;
pub mod gossip_bootstrap;
pub mod record;
pub mod store_bootstrap;
#[cfg(test)]
mod tests;
pub mod waiting;

pub use self::certificate::{Certificate, InitialMember, View};
pub use self::claim::{Claim, ClaimDetails, ClusterTag, INCARNATION_FILE, Incarnation, Revision};
pub use self::gossip_bootstrap::{BirthRecord, BirthReply, BirthRequest, GossipBirth, SeenServer};
pub use self::record::{LocalState, Plan, Record, Role};
pub use self::store_bootstrap::{Action, Birth, Event, Machine, Refusal};
pub use self::waiting::Waiting;
