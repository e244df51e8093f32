//! Server tasks besides replication: autopilot, session expiry, the scheduler, disk monitoring and ACL maintenance.

pub(crate) mod acl_tasks;
pub(crate) mod cluster_report;
pub(crate) mod scheduler;
pub(crate) mod servers;
mod servers_log;
#[cfg(test)]
mod servers_tests;
pub(crate) mod sessions;
pub(crate) mod storage_check;
