//! Plans the commands that keep the catalog in sync: every agent syncs the rows of its own node, and the
//! leader syncs the catalog with gossip membership.

mod acl;
mod full_sync_interval;
mod gossip_port;
mod members;
mod one_check;
mod plan;
mod registration;
mod rows;
pub mod servers;
mod sessions;
mod storage;
#[cfg(test)]
mod tests;

pub use self::acl::{management_token, next_expiry, plan_acl};
pub use self::full_sync_interval::full_sync_interval;
pub use self::gossip_port::{Blocked, GOSSIP_PORT_CHECK, GossipPort, plan_gossip_port};
pub use self::members::{LeaderView, UNHEARD_GRACE, dead_nodes, plan_members};
pub use self::plan::{BATCH_COMMANDS_MAX, Owned, Scope, overridden_tags, plan};
pub use self::registration::{CheckRegistration, ServiceRegistration};
pub(crate) use self::rows::agent_meta;
pub use self::rows::{agent_node, check_row};
pub use self::sessions::{NotTimerOwner, Timekeeper};
pub use self::storage::{STORAGE_CHECK, plan_storage};
