//! What servers do besides replication: they replace each other, end sessions, watch their disks and keep ACLs up to date.

pub(crate) mod acl_tasks;
pub(crate) mod cluster_report;
pub(crate) mod servers;
#[cfg(test)]
mod servers_tests;
pub(crate) mod sessions;
pub(crate) mod storage_check;
