//! Bootstraps, discovers and joins a cluster, and resets an agent to a new machine.

pub(crate) mod birth;
pub(crate) mod cluster_node;
pub(crate) mod copied_disk;
pub(crate) mod data_reset;
pub(crate) mod gossip_members;
pub(crate) mod members;
