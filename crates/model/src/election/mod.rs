//! Founding a cluster: which machines may do it, and when. This code only decides. Time, random numbers and the store's content
//! come in as values.
//!
//! * [`certificate`]: the birth certificate and its transitions, such as freeze, bind, form and replace.
//! * [`birth`]: decides what one machine does next. `bootstrap` carries it out.
//! * [`gossip_birth`]: the same without etcd: servers that see each other by gossip agree on one certificate.
//! * [`record`]: the state that a machine keeps on disk, and the plan for its agent.
//!
//! The central rule (I1): a list of first servers can either still commit, or is closed for good. It is never both.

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
