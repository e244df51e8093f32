//! Cluster membership and failure detection: SWIM gossip with Lifeguard, as a pure state machine.
//!
//! [`Swim`] takes events with their time and returns what to send. The agent owns the sockets. The rules follow
//! the papers (SWIM, Das et al. 2002; Lifeguard, arXiv 1707.00788), names and statuses are those of Consul. The wire
//! format is our own: format 1 in `codec`, format 2 in `format_2`, encrypted packets in `sealed`.
//!
//! Four additions to the papers find a dead machine sooner without declaring slow ones dead:
//!
//! - Each member is also probed by a fixed neighbour (its predecessor on a ring of name hashes), so the time
//!   until the next probe is not random.
//! - Neighbours that learn of a suspicion probe the suspect immediately.
//! - The result of a TCP connection (refused, accepted without a reply, no connection) selects the suspicion
//!   timeout.
//! - A member whose own timers run late extends all deadlines by that delay.
//!
//! In a large cluster, members probe less often while no member is suspected, and joins go through the servers (`mass_join`).
//!
//! # Design decisions
//!
//! The implementation is our own. It has no sockets, clock or random source, so tests can simulate 1,000 members
//! deterministically. The memberlist and serf crates run as async tasks and would add about 100 crates. foca has
//! neither Lifeguard nor full state exchange over TCP.
//!
//! In a large cluster, every change costs work on every agent. No code may therefore iterate over all members for
//! each datagram; `roster` caches the derived lists. Work that must visit all members is followed by a delay that
//! grows with the cluster ([`corediscover_base::pace`]). A member that is short of CPU time slows down its gossip
//! and failure detection (`awareness`).

mod awareness;
mod broadcast;
mod clusters;
mod codec;
mod config;
mod format_2;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod identify;
mod interface;
#[cfg(test)]
mod key_tests;
mod member;
mod member_list;
mod message;
pub mod other_cluster;
mod record;
#[cfg(test)]
mod recorded;
mod roster;
mod round_trip;
#[cfg(test)]
mod scenario;
mod sealed;
#[cfg(test)]
mod simulator;
mod suspicion;
mod swim;
mod tags;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod thousand;
mod user_event;

pub use self::clusters::{Locked, OtherCluster, TAG_BOUND, TAG_CLUSTER, TAG_EPOCH, TAG_ORIGIN};
pub use self::codec::{DATAGRAM_BYTES_MAX, FRAME_BYTES_MAX, PROTOCOL_VERSION};
pub use self::config::{Config, TICK};
pub use self::identify::{is_refusal, who_answered, who_are_you};
pub use self::interface::{Change, Event, Input, JoinFailure, Output, Refusal, Secrets, StreamFailure};
pub use self::member::{Member, MemberStatus, NAME_BYTES_MAX, ROLE_SERVER, TAG_KEYS, TAG_NODE_ID, TAG_ROLE};
pub use self::member_list::MemberList;
pub use self::round_trip::{NOTE_BYTES_MAX, Note, NoteTooLong, RoundTrip};
pub use self::sealed::{Opened, Sealer, open};
pub use self::swim::Swim;
pub use self::tags::{TAGS_BYTES_MAX, Tags, TagsTooLong};
pub use self::user_event::{USER_EVENT_BYTES_MAX, UserEvent, UserEventId};
