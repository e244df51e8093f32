//! Bootstraps, discovers and joins a cluster.

pub(crate) mod bootstrap;
pub(crate) mod cluster_node;
pub(crate) mod copied_disk;
pub(crate) mod gossip_members;
pub(crate) mod members;
