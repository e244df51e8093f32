//! How an agent founds, finds and joins its cluster, and how it becomes a new machine again.

pub(crate) mod birth;
pub(crate) mod cluster_node;
pub(crate) mod copied_disk;
pub(crate) mod data_reset;
pub(crate) mod gossip_members;
pub(crate) mod members;
